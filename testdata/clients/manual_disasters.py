"""Causes each disaster of the page "Bad days", and follows its steps: manual_disasters.py MEWSD MEWS EMPTY_FOLDER."""

import re
import shutil

from manual_machine import FLAGS, Network, Page, create_token, follow_all, start_without_invitations, wait_until

# Too large for the metadata, so it is stored in a block.
PHOTO = "a cat\n" * 5000
HOMES = ["home", "parents", "office"]
SERVE = "mewsd serve --config /etc/mews/mews.toml"
AWS = "aws --endpoint-url http://127.0.0.1:3900 s3"
PAGE = Page("disasters.md")


def take_steps(*parts):
    """Takes the blocks before any thread runs, and in the order of the page."""
    return [PAGE.take(part) for part in parts]


UNDO, EXPORT = map(Page("undo.md").take, ["--since 2h", "mewsd export"])
FIX, RESTORE_KEPT, LIST_LOST = take_steps("mews fix", "kept list", "mews lost")
REBUILD = take_steps("mewsd\n", "mewsd --adopt-data", "mewsd join")
# manual.py runs these, at the end of the life of its cluster.
take_steps("node ban", "node replace")
DRILL = take_steps("restore --dir drill", "--dir drill lost")
PAGE.assert_all_taken()
REBUILD_WITH_SECRET, ROLES, INVITE = map(Page("cluster.md").take, ["serve --config", "layout assign home", "node invite"])


def wait_for_health(machine):
    wait_until("the cluster is healthy", lambda: machine.query("GetClusterHealth")["status"] == "healthy")


def has_block(machine):
    return any(path.is_file() for path in (machine.folder / "mews-data/data/blocks").rglob("*"))


def create_cluster(machines, roles, bucket="photos"):
    """A cluster of configuration files with these roles, and a photo in a bucket. Each machine has the key in its terminal."""
    start_without_invitations(machines)
    machines[0].run(roles)
    store_photo(machines, bucket)


def store_photo(machines, bucket):
    home = machines[0]
    home.run(f"mews bucket create {bucket}; mews key create laptop --env > laptop.env; mews bucket allow {bucket} --key laptop --read --write")
    for machine in machines:
        use_key(machine, home)
    home.run(f"{AWS} cp cat.jpg s3://{bucket}/")
    # The third copy follows the acknowledgement, and the health is as old as the nodes' last reports.
    wait_until("each machine has the photo", lambda: all(has_block(machine) for machine in machines))
    wait_for_health(home)


def use_key(machine, home):
    machine.write("laptop.env", home.read("laptop.env"))
    machine.write("cat.jpg", PHOTO)
    machine.run(". ./laptop.env; export AWS_DEFAULT_REGION=mews")


def wait_for_photo(machine, name="photos/cat.jpg"):
    wait_until(f"{machine.name} serves {name}", lambda: machine.attempt(f"{AWS} cp s3://{name} -").stdout == PHOTO)


def assert_none_listed(machine, commands):
    """After a loss, `mews lost` also fails if it can name no object."""
    wait_until("no lost object is listed", lambda: re.search(r"No object is lost|[Nn]one of \d+ object", machine.attempt(commands).stdout))


def wait_for_daily_snapshot(machine):
    """The first one that has the photo. A later one replaces it only after a day."""
    for value in ("off", "on"):
        machine.run(f"mews worker set metadata-daily-snapshot {value} --yes")
    wait_until("a daily snapshot exists", lambda: list_daily_snapshots(machine))
    return list_daily_snapshots(machine)[-1]


def list_daily_snapshots(machine):
    folder = machine.folder / "mews-data/data/metadata-snapshots"
    return sorted(file.parent.name for file in folder.glob("*-daily/db.redb"))


def undelete_bucket(folder, programs):
    export, restore, read = EXPORT.splitlines()
    with Network(folder, programs, HOMES) as machines:
        home = machines[0]
        create_cluster(machines, ROLES)
        wait_for_health(home)
        wait_for_daily_snapshot(home)

        def read_undo():
            return home.query("GetClusterStatus")["undo"]

        wait_until("the status tells about the snapshot", lambda: (undo := read_undo())["since"] or undo["nearlyFullNodes"])
        # If this machine's disk is nearly full, the data still stays for 20 minutes.
        home.run("mews bucket delete photos --force --yes", expect="mews undo photos --since")
        # The snapshot is on another node.
        printed = machines[1].run(f"{UNDO.strip()} --yes", expect="Restored 1 object.")
        home.run("\n".join(line for line in printed.splitlines() if "mews bucket allow" in line))
        wait_for_photo(machines[2])

        home.run("mews bucket delete photos --force --yes")
        home.run(export.replace("/mnt/usb/rescue", "rescue").replace("2h", "0s") + " --config /etc/mews/mews.toml")
        home.run(restore.replace("/mnt/usb/rescue", "rescue") + " --yes")
        home.run(read, expect="cat.jpg")
        wait_for_photo(machines[2])
        home.run("mews lost")


def join_homes(machines, join):
    home, *others = machines
    for machine in others:
        machine.start(f"{join.replace('TOKEN', create_token(home, INVITE))} --name {machine.name}")
    wait_until("three copies", lambda: home.query("GetClusterStatus")["completeCopies"] == 3)


def rebuild_metadata_by_joins(folder, programs):
    start, restore, join = REBUILD
    *restore, adopt = restore.splitlines()
    restore_own, join = join.splitlines()
    with Network(folder, programs, HOMES) as machines:
        home = machines[0]
        home.start("mewsd quickstart")
        join_homes(machines, "mewsd join TOKEN")
        store_photo(machines, "photos")
        home.run(f"{AWS} cp --sse AES256 cat.jpg s3://photos/secret.jpg")
        snapshot = wait_for_daily_snapshot(home)
        wait_until("each node has a daily snapshot", lambda: all(map(list_daily_snapshots, machines)))
        key = home.read("mews-data/meta/encryption_key")
        for machine in machines:
            machine.stop()
        for machine in machines:
            shutil.rmtree(machine.folder / "mews-data/meta")
        home.write("encryption_key", key)
        ports = " ".join(f"{flag} 127.0.0.1:{port}" for port, flag in FLAGS.items())
        home.run_refused(f"{start.strip()} {ports}", snapshot)
        home.run("\n".join(restore).replace("SNAPSHOT", snapshot))
        home.start(adopt)
        for machine in machines[1:]:
            machine.run(restore_own.replace("OWN_SNAPSHOT", list_daily_snapshots(machine)[-1]))
        join_homes(machines, join)
        wait_for_photo(machines[2])
        wait_for_photo(machines[2], "photos/secret.jpg")
        assert_none_listed(home, LIST_LOST)


def rebuild_metadata(folder, programs):
    restore, adopt = REBUILD_WITH_SECRET.splitlines()
    with Network(folder, programs, HOMES) as machines:
        home = machines[0]
        create_cluster(machines, ROLES)
        snapshot = wait_for_daily_snapshot(home)
        restore = restore.replace("SNAPSHOT", snapshot)
        for is_restored_late in (False, True):
            for machine in machines:
                machine.stop()
            for machine in machines:
                shutil.rmtree(machine.folder / "var/lib/mews/meta")
            home.run_refused(SERVE, snapshot)
            if not is_restored_late:
                home.run(restore)
            for machine in machines:
                machine.start(adopt)
            home.wait_for_nodes(3)
            home.answer("grow")
            if is_restored_late:
                wait_for_health(home)
                home.stop()
                home.run_refused(restore, "--force")
                home.run(restore.replace("--from", "--force --from"))
                home.start(adopt)
                wait_until("the photo is held back", lambda: home.list_choices("restore"))
                home.run_refused("mews node confirm deletion", "photos/cat.jpg")
                assert "photos/cat.jpg" in home.answer("restore")
            wait_for_photo(machines[2])
            home.answer("acceptLoss")
            wait_for_health(home)
            home.run(LIST_LOST)


def recover_from_two_lost_homes(folder, programs):
    with Network(folder, programs, HOMES) as machines:
        home, parents, office = machines
        create_cluster(machines, ROLES)
        parents.stop()
        office.stop()
        home.wait_for_nodes(1)
        for _ in (parents, office):
            assert "mewsd join" in home.answer("replace", FIX, "--address home.example.org")
        wait_for_photo(home)
        assert_none_listed(home, LIST_LOST)
        home.run(f"{AWS} cp cat.jpg s3://photos/alone.jpg")
        home.stop()
        for machine in (parents, office, home):
            machine.start(SERVE)
        # The larger group is the first choice, once all its nodes are known.
        wait_until("both groups are known", lambda: [len(it["nodes"]) for it in parents.list_choices("continue")] == [2, 1])
        parents.answer("continue")
        wait_for_photo(office, "photos/alone.jpg")


def recover_from_lost_primary_zone(folder, programs):
    roles = """
        mews layout assign home --zone home --capacity 1T
        mews layout assign cellar --zone home --capacity 1T
        mews layout assign office --zone office --capacity 1T
        mews layout config --primary-zone home
        mews layout apply --wait
    """
    with Network(folder, programs, ["home", "cellar", "office"]) as machines:
        home, cellar, office = machines
        create_cluster(machines, roles, "backups")
        home.stop()
        cellar.stop()
        office.wait_for_nodes(1)
        for _ in (home, cellar):
            office.answer("remove")
        wait_for_photo(office, "backups/cat.jpg")
        office.run(RESTORE_KEPT.replace("restore backups", "restore backups --yes"))
        assert_none_listed(office, LIST_LOST)


def drill_on_spare_machine(folder, programs):
    *restore, start = DRILL[0].splitlines()
    with Network(folder, programs, [*HOMES, "spare"]) as (*machines, spare):
        home = machines[0]
        create_cluster(machines, ROLES)
        home.run(f"{AWS} cp --sse AES256 cat.jpg s3://photos/secret.jpg")
        wait_for_health(home)
        snapshot = wait_for_daily_snapshot(home)
        shutil.copytree(home.folder / "var/lib/mews/data", spare.folder / "drill/data")
        (spare.folder / "drill/meta").mkdir()
        shutil.copy(home.folder / "etc/mews/encryption_key", spare.folder / "drill/meta")
        spare.run("\n".join(restore).replace("SNAPSHOT", snapshot))
        spare.start(start)
        use_key(spare, home)
        list_lost, download = DRILL[1].splitlines()
        assert_none_listed(spare, list_lost)
        spare.run(download)
        assert [spare.read(f"checked/{name}") for name in ("cat.jpg", "secret.jpg")] == [PHOTO, PHOTO]
        assert len(home.query("GetClusterStatus")["nodes"]) == 3, "the cluster has not met the spare machine"


follow_all(
    undelete_bucket, rebuild_metadata_by_joins, rebuild_metadata,
    recover_from_two_lost_homes, recover_from_lost_primary_zone, drill_on_spare_machine,
)
