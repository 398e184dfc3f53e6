"""The manual's off-site copies with restic and rclone. A second store is the cloud provider, and a third one gets the restore."""

import json
import shlex

from manual_machine import Machine, Network, Page, wait_until

RESTIC_BLOCKS = ("restic init", "restic backup", "restic restore")
RCLONE_BLOCKS = ("rclone config", "rclone sync", "rclone copy")
OFFSITE_BLOCKS = RESTIC_BLOCKS + RCLONE_BLOCKS
TWO_DAYS_SECS = "172800"
AWS = "aws --endpoint-url http://127.0.0.1:3900"
# Every release of rclone copies these. The two folders differ in their Unicode normalisation.
ODD_KEYS = ["F\u00eate/1.jpg", "Fe\u0302te/2.jpg", "a", "a/b", "space ", "#1", "tab\tand\nline", 'q?*:<>|"\\', "100%25+&="]
# Some or all releases of rclone skip these.
KEYS_BEYOND_RCLONE = ["2026//scan.jpg", "/root", "./here", "../up"]


def store_keys(machine: Machine, keys: list[str]) -> None:
    """Each object contains its own key."""
    for key in keys:
        machine.write("body", key)
        machine.run(f"{AWS} s3api put-object --bucket photos --key {shlex.quote(key)} --body body")


def assert_keys_stored(machine: Machine, keys: list[str]) -> None:
    for key in keys:
        machine.run(f"{AWS} s3api get-object --bucket photos --key {shlex.quote(key)} body")
        assert machine.read("body") == key, key


def follow_restic_copy(folder, programs):
    page = Page("backup.md")
    setup, script, restore = (page.take(part) for part in RESTIC_BLOCKS)
    setup = setup.replace("CLOUD_URL", "http://cloud.example.org:3900")
    keys = ODD_KEYS + KEYS_BEYOND_RCLONE
    with Network(folder, programs, ["home", "cloud", "new"]) as (home, cloud, new):
        cloud.start("mewsd quickstart --bucket family --access-key CLOUD_KEY --secret-key CLOUD_SECRET")
        for machine in (home, new):
            machine.start("mewsd quickstart")
            machine.run("mkdir -p /mnt/usb; export AWS_DEFAULT_REGION=mews")
        home.run("mews key create laptop --env > laptop.env; mews bucket create photos --key laptop; . ./laptop.env")
        store_keys(home, keys)
        home.run(setup)
        home.write("offsite.sh", home.translate(script))
        report = json.loads(home.run("sh offsite.sh > run.log && mews json-api ListBackups | jq 'map(select(.name == \"restic\"))[0]'"))
        assert report["objects"] == len(keys), report

        # A backup that lacks one object still takes the others off-site, but reports no success.
        home.run(f"{AWS} s3 cp body s3://photos/secret --sse-c --sse-c-key {'k' * 32}")
        store_keys(home, ["later"])
        home.run_refused("sh offsite.sh", "saved")
        assert report in home.query("ListBackups")

        new.write("restic.env", home.read("restic.env"))
        new.run_refused(restore, "1 object (secret)")
        new.write("laptop.env", home.read("laptop.env"))
        new.run(". ./laptop.env")
        assert_keys_stored(new, [*keys, "later"])


def follow_rclone_copy(folder, programs):
    page = Page("backup.md")
    setup, script, restore = (page.take(part) for part in RCLONE_BLOCKS)
    setup = setup.replace("CLOUD_URL", "http://cloud.example.org:3900")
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
        home.run(f"{AWS} s3 sync upload s3://photos; sh offsite.sh")
        # rclone notices a change of the same size by its date, which has whole seconds.
        home.run(f"sleep 2; printf new | {AWS} s3 cp - s3://photos/cat --content-type image/png")
        home.run(f"{AWS} s3 rm s3://photos/dog; sh offsite.sh")
        # A run without changes keeps no further copies.
        home.write("offsite.sh", script.replace(TWO_DAYS_SECS, "1"))
        home.run("sh offsite.sh")
        (report,) = home.query("ListBackups")
        assert (report["objects"], report["bytes"]) == (1, 3), report

        store_keys(home, ODD_KEYS + KEYS_BEYOND_RCLONE)
        home.run_refused("sh offsite.sh", "/up")
        missing = home.read("missing.txt").splitlines()
        assert 2 <= len(missing) <= len(KEYS_BEYOND_RCLONE), missing

        home.run("mews bucket deny photos --key offsite --read")
        home.run_refused("sh offsite.sh", "AccessDenied")
        assert home.query("ListBackups")[0]["lastSuccess"] == report["lastSuccess"]
        wait_until("the warning", lambda: "The backup rclone is overdue" in home.run("mews status"))

        new.run(restore, expect="/photos/dog")
        new.run(f"{AWS} s3api get-object --bucket photos --key cat cat", expect="image/png")
        assert new.read("cat") == "new"
        assert_keys_stored(new, ODD_KEYS)
        assert new.run("rclone cat --quiet offsite:deleted") in ("olddog", "dogold")

        # Unlike the restore, this command also replaces an object that looks unchanged.
        force = "rclone copyto --metadata --ignore-times"
        assert f"`{force}`" in page.text
        new.run("mews bucket allow photos --key offsite --write")
        new.run(f"{force} --verbose offsite:current/photos/cat home:photos/cat 2>&1", expect="replaced existing")
