"""Stages the case that each page follows through, and compares the page's samples with the real output. For manual.py."""

import re
import time
from datetime import UTC, datetime

from manual_machine import Network, Page, create_token, find_token, wait_until
from manual_offsite import OFFSITE_BLOCKS

AWS = "aws --endpoint-url http://127.0.0.1:3900 s3"
PHOTOS = ["2025/beach.jpg", "2025/dog.jpg", "2025/wedding.jpg", "2026/cat.jpg", "2026/garden.jpg"]
# Longer than the pause that ends a burst of deletions, and than the margin of its undo.
BURST_GAP_SECS = 65


def describe_photo(name):
    """Too large for the metadata, so it is stored in a block."""
    return f"{name}\n" * 5000


def store_photos(home):
    """Starts a store whose bucket `photos` belongs to the key `laptop`."""
    home.start("mewsd quickstart")
    for name in PHOTOS:
        home.write(f"Pictures/{name}", describe_photo(name))
    home.run("mews key create laptop --env > laptop.env; mews bucket create photos --key laptop")
    home.run(f". ./laptop.env; export AWS_DEFAULT_REGION=mews; {AWS} sync Pictures s3://photos")


def assert_stored(machine, names):
    machine.run(f"rm -rf stored; {AWS} sync s3://photos stored")
    folder = machine.folder / "stored"
    stored = {str(file.relative_to(folder)): file.read_text() for file in folder.rglob("*.jpg")}
    assert stored == {name: describe_photo(name) for name in names}, list(stored)


def follow_undo_example(folder, programs):
    page = Page("undo.md")
    with Network(folder, programs, ["home"]) as (home,):
        store_photos(home)
        # Otherwise, the order of the deletions would vary, and with it the example in the menu.
        home.run("aws configure set default.s3.max_concurrent_requests 1")
        home.run("mews key create phone --env > phone.env; mews bucket allow photos --key phone --write")
        home.run(f"(. ./phone.env; {AWS} rm s3://photos/2026/garden.jpg)")
        time.sleep(BURST_GAP_SECS)
        home.follow(page.take_sample("rm --recursive"))
        home.follow(page.take_sample("Undo which one?"))
        home.follow(page.take_sample("s3 ls"))
        assert_stored(home, set(PHOTOS) - {"2026/garden.jpg"})


def follow_backup_example(folder, programs):
    page = Page("backup.md")
    with Network(folder, programs, ["home"]) as (home,):
        store_photos(home)
        home.run("mkdir -p /mnt/usb")
        home.follow(page.take_sample("backup verify"))
        first_run_end = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        home.write("snow.jpg", describe_photo("2026/snow.jpg"))
        home.run(f"{AWS} cp snow.jpg s3://photos/2026/; {AWS} rm s3://photos/2026/cat.jpg")
        home.follow(page.take_sample("Run 2"))
        home.follow(page.take_sample("backup find"))
        home.follow(page.take_sample("--at"), {"2026-01-31T12:00:00Z": first_run_end})
        assert_stored(home, [*PHOTOS, "2026/snow.jpg"])

        home.run(page.take("token create"))
        home.run(page.take("photos-test"), expect="Copied 5 objects")
        garden = describe_photo("2026/garden.jpg")
        assert home.read("garden.jpg") == garden

        home.run(f"rm garden.jpg; {AWS} cp snow.jpg s3://photos/2026/garden.jpg")
        home.run(page.take("--overwrite --objects-only").replace("--at 12", "--at 2 --yes"))
        assert home.read("garden.jpg") == garden

        def take_table_command(part):
            command = re.search(rf"`(mews restore DIR [^`]*{part})`", page.text)[1]
            return command.replace("DIR", "/mnt/usb/mews") + " --yes"

        home.run("mews bucket delete photos --force --yes")
        home.run(take_table_command("--allow-access").replace("12", "2"))
        backed_up = {*PHOTOS, "2026/snow.jpg"} - {"2026/cat.jpg"}
        assert_stored(home, backed_up)

        home.stop()
        home.run("mv mews-data lost-data")
        home.start("mewsd quickstart")
        home.run(take_table_command("--keys"))
        assert_stored(home, backed_up)
    for part in OFFSITE_BLOCKS:
        page.take(part)
    page.assert_all_taken()


def follow_disaster_example(folder, programs):
    page = Page("disasters.md")
    with Network(folder, programs, ["home", "parents", "office", "new"]) as (home, parents, office, new):
        store_photos(home)
        token = create_token(home, "mews node invite --address home.example.org")
        for machine in (parents, office, new):
            # On loopback, a connection does not come from the address of its machine.
            machine.environment["MEWS_ADDRESS"] = machine.addresses["3901"]
        for machine in (parents, office):
            machine.start(f"mewsd join {token} --name {machine.name}")
        wait_until("three copies", lambda: home.query("GetClusterStatus")["completeCopies"] == 3)
        office.daemon.kill()

        home.wait_for_sample(page.take_sample("Start or reconnect"))
        # A node does not offer a loopback address by itself. The command fails because copies are missing until the new machine has joined.
        token = find_token(home.follow(page.take_sample("$ mews fix"), {"fix": "fix --address home.example.org"}, code=1))
        join = page.take_sample("$ mewsd join")
        new.start(join.join_commands().replace("TOKEN", token))
        join.compare(new.read_banner())
        home.wait_for_sample(page.take_sample("Everything is safe"))
        # The status shows the pause only after the node's next review of it.
        wait_until("the pause", lambda: "Deleted data is kept" in home.run("mews status"))
        Page("undo.md").take_sample("Deleted data is kept", "text").compare(home.run("mews status"))


def follow_disk_example(folder, programs):
    page = Page("disks.md")
    with Network(folder, programs, ["home"]) as (home,):
        store_photos(home)
        home.run("mkdir -p /mnt/disk2")
        home.wait_for_sample(page.take_sample("$ mews stats"))
        # Only root could mount a real disk, as manual_installed.py does.
        home.follow(page.take_sample("$ mews disk add"), {"disk add": "disk add --force"})
        home.stop()
        home.start("mewsd")
        home.follow(page.take_sample("$ mews node set"))
        home.wait_for_sample(page.take_sample("$ mews disk list"))
        assert_stored(home, PHOTOS)


def follow_short_examples(folder, programs):
    """The pages on the history, the trace and migration have one sample each."""
    with Network(folder, programs, ["home", "new"]) as (home, new):
        store_photos(home)
        home.run(f"{AWS} rm s3://photos/2026/cat.jpg")
        home.follow(Page("alerts.md").take_sample("$ mews history"))

        home.run("mews key create tablet --env > tablet.env; mews bucket allow photos --key tablet --read")
        home.run_refused(f"(. ./tablet.env; {AWS} cp Pictures/2026/cat.jpg s3://photos/)", "AccessDenied")
        home.follow(Page("trace.md").take_sample("$ mews trace"))

        home.run(f"{AWS} cp Pictures/2026/cat.jpg s3://photos/private.jpg --sse-c --sse-c-key {'k' * 32}")
        home.run("mews bucket allow photos --key laptop --owner")
        new.start("mewsd quickstart")
        new.write("laptop.env", home.read("laptop.env"))
        imported = new.attempt(". ./laptop.env; mews import s3 http://home.example.org:3900 --bucket photos --import-key --diff")
        Page("migration.md").take_sample("not copied", "text").compare(imported.stdout)


EXAMPLES = (follow_undo_example, follow_backup_example, follow_disaster_example, follow_disk_example, follow_short_examples)
