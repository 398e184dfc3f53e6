"""restic: a repository, a backup of this project's sources, a check of every byte, a restore, a prune, and the undo of a wipe."""

import os
import pty
import re
import subprocess
import time

import boto3
from common import ENDPOINT, check, read, run, step, work, write

TREE = os.environ["TREE"]
os.environ["RESTIC_REPOSITORY"] = f"s3:{ENDPOINT}/restic"
os.environ["RESTIC_PASSWORD"] = "only a test"
os.environ["RESTIC_CACHE_DIR"] = work("restic-cache")


def restic(*arguments):
    return run("restic", *arguments)


def undo_newest_burst():
    """Answers the menu at a terminal, as a person would."""
    keyboard, terminal = pty.openpty()
    command = [os.environ["MEWS"], "--admin", os.environ["ADMIN"], "--token", os.environ["ADMIN_TOKEN"], "undo", "restic"]
    undo = subprocess.Popen(command, stdin=terminal, stdout=subprocess.PIPE, stderr=terminal)
    os.close(terminal)
    menu = b""
    while b"Undo which one?" not in menu:
        menu += os.read(keyboard, 4096)
    number = re.findall(rb"\n +(\d) .*\(newest\)", menu)[0]
    os.write(keyboard, number + b"\ny\n")
    plan, _ = undo.communicate()
    check(undo.returncode == 0, f"the undo: {(menu + plan).decode()}")


restic("init")
step("init")
restic("backup", TREE)
step("backup")
restic("backup", TREE)
check(len(restic("snapshots", "--compact").splitlines()) > 3, "two snapshots")
step("second backup")
restic("check", "--read-data")
step("check")
restic("restore", "latest", "--target", work("restored"))
run("diff", "-r", TREE, work("restored") + os.path.abspath(TREE))
step("restore, no difference")
# The prune then has packs to delete.
latest = write("latest", os.urandom(100_000))
restic("backup", f"{TREE}/src", latest)
restic("forget", "--group-by", "", "--keep-last", "1", "--prune")
restic("check")
step("forget, prune")

bucket = boto3.resource("s3", endpoint_url=ENDPOINT).Bucket("restic")
keys = [each.key for each in bucket.objects.all()]
# The prune and the locks must be another burst than the wipe.
time.sleep(180)
bucket.objects.all().delete()
check(not list(bucket.objects.all()), "the repository is wiped")
undo_newest_burst()
check([each.key for each in bucket.objects.all()] == keys, "the repository is back, without pruned packs and old locks")
restic("check", "--read-data")
check(restic("dump", "latest", latest) == read(latest), "the last backup is back")
restic("backup", latest)
step("wipe, undo, next backup")
