"""The manual's off-site copy with rclone. A second store is the cloud provider, and a third one gets the restore."""

from manual_machine import Network, Page, wait_until

OFFSITE_BLOCKS = ("rclone config", "ReportBackup", "rclone copy")
TWO_DAYS_SECS = "172800"


def follow_offsite_copy(folder, programs):
    page = Page("backup.md")
    setup, script, restore = (page.take(part) for part in OFFSITE_BLOCKS)
    setup = setup.replace("CLOUD_URL", "http://cloud.example.org:3900")
    aws = "aws --endpoint-url http://127.0.0.1:3900"
    with Network(folder, programs, ["home", "cloud", "new"]) as (home, cloud, new):
        cloud.start("mewsd quickstart --bucket family --access-key CLOUD_KEY --secret-key CLOUD_SECRET")
        for machine in (home, new):
            machine.start("mewsd quickstart --bucket photos")
            machine.run(setup)
            machine.open_terminal()
            machine.run("export AWS_SHARED_CREDENTIALS_FILE=mews-data/credentials AWS_DEFAULT_REGION=mews")

        home.write("offsite.sh", script)
        home.write("upload/cat", "old")
        home.write("upload/dog", "dog")
        home.run(f"{aws} s3 sync upload s3://photos; sh offsite.sh")
        # rclone notices a change of the same size by its date, which has whole seconds.
        home.run(f"sleep 2; printf new | {aws} s3 cp - s3://photos/cat --content-type image/png")
        home.run(f"{aws} s3 rm s3://photos/dog; sh offsite.sh")
        # A run without changes keeps no further copies.
        home.write("offsite.sh", script.replace(TWO_DAYS_SECS, "1"))
        home.run("sh offsite.sh")
        (report,) = home.query("ListBackups")
        assert (report["objects"], report["bytes"]) == (1, 3), report

        home.run("mews bucket deny photos --key offsite --read")
        home.run_refused("sh offsite.sh", "AccessDenied")
        assert home.query("ListBackups")[0]["lastSuccess"] == report["lastSuccess"]
        wait_until("the warning", lambda: "The backup rclone is overdue" in home.run("mews status"))

        new.run(restore, expect="/photos/dog")
        new.run(f"{aws} s3api get-object --bucket photos --key cat cat", expect="image/png")
        assert new.read("cat") == "new"
        assert new.run("rclone cat --quiet offsite:deleted") in ("olddog", "dogold")

        # Unlike the restore, this command also replaces an object that looks unchanged.
        force = "rclone copyto --metadata --ignore-times"
        assert f"`{force}`" in page.text
        new.run("mews bucket allow photos --key offsite --write")
        new.run(f"{force} --verbose offsite:current/photos/cat home:photos/cat 2>&1", expect="replaced existing")
