"""Counts the flushes, writes and reads that a store causes on a fresh ext4 on a loop device, for `run`, `ranges` and `terabytes`."""

import ctypes
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from servers import addresses, output, running, warm_up
from stores import Contender, Store, sync_file_system
from turns import DEVICE, FILL_SETTLE_MAX, Run

# The size of the objects in each row, and its name in the table.
DEVICE_ROWS = {"device-16k": "16 KiB", "device-1k": "1 KiB"}

# The fields of a block device's `stat` file.
COUNTERS = {"reads": 0, "read sectors": 2, "writes": 4, "flushes": 15}

# The image is sparse. Stores refuse writes to a nearly full disk.
IMAGE_SIZE = 8 << 30

CLONE_NEWNS = 0x20000


def enter_mount_namespace() -> None:
    """Makes later mounts private. The kernel then frees them and their loop devices even if this script is killed."""
    if os.geteuid() != 0:
        raise RuntimeError("they need root")
    if not shutil.which("mkfs.ext4") or not Path("/dev/loop-control").exists():
        raise RuntimeError("they need mkfs.ext4 and loop devices")
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        raise RuntimeError(f"they need the permission to mount: {os.strerror(ctypes.get_errno())}")
    output(["mount", "--make-rprivate", "/"])


def create_image(image: Path) -> None:
    with image.open("wb") as file:
        file.truncate(IMAGE_SIZE)
    format_image(image)


def format_image(image: Path) -> None:
    # Otherwise the kernel would write the inode tables during the measurement.
    output(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image])


@contextmanager
def mount_image(image: Path, folder: Path) -> Iterator[None]:
    """`mount` takes a free loop device, which the kernel detaches with the mount. Each mount begins with an empty cache."""
    output(["mount", "-t", "ext4", "-o", "loop", image, folder])
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def read_counters(folder: Path) -> dict[str, int]:
    device = folder.stat().st_dev
    fields = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()
    if len(fields) <= COUNTERS["flushes"]:
        raise RuntimeError("this kernel does not count flushes; use Linux 5.5 or later")
    usage = os.statvfs(folder)
    return {"inodes": usage.f_files - usage.f_ffree, **{name: int(fields[at]) for name, at in COUNTERS.items()}}


def count_device_work(contender: Contender, size: str, objects: int, place: str) -> dict[str, float]:
    """The counts for each object. One writer writes a sixth of the objects, and 16 writers the rest."""
    with tempfile.TemporaryDirectory(prefix="mews-bench-", dir=place) as top:
        image, disk = Path(top, "image"), Path(top, "disk")
        disk.mkdir()
        create_image(image)
        at = addresses(8)

        @contextmanager
        def start_store() -> Iterator[Store]:
            with running(contender.prepare(contender.program, f"{disk}/store", at, True), at[0]) as server:
                warm_up(at[0])
                store = Store(at[0], [server])
                store.wait_until_idle(FILL_SETTLE_MAX)
                sync_file_system(disk)
                yield store

        counts: dict[str, float] = {}
        few = max(1, objects // 6)
        many = max(1, objects - few)
        inodes = 0
        with mount_image(image, disk):
            for writers, name, count in ((1, "one writer", few), (16, "16 writers", many)):
                with start_store() as store:
                    before = read_counters(disk)
                    store.write_objects(f"{writers}/", size, count, writers)
                    answered = read_counters(disk)
                # A clean stop does the work that the store has put off, such as a checkpoint.
                sync_file_system(disk)
                stopped = read_counters(disk)
                for counter in ("flushes", "writes"):
                    counts[f"{name}: {counter}"] = (answered[counter] - before[counter]) / count
                    counts[f"{name}: {counter}, with deferred work"] = (stopped[counter] - before[counter]) / count
                inodes += stopped["inodes"] - before["inodes"]
        counts["inodes"] = max(0, inodes) / (few + many)
        with mount_image(image, disk), start_store() as store:
            # Few objects, so that hardly any is read twice.
            gets = max(1, many // 20)
            before = read_counters(disk)
            store.send_load("get", size, 1, "--prefix", "16/", "--objects", str(many), "--count", str(gets))
            counts["reads of a cold GET"] = (read_counters(disk)["reads"] - before["reads"]) / gets
        return counts


def measure_device(run: Run, contenders: list[Contender], rows: list[str], objects: int) -> None:
    """Counts hardly depend on other load, so there is only one round."""
    try:
        enter_mount_namespace()
    except RuntimeError as error:
        print(f"left out: the rows of the device, because {error}", file=sys.stderr)
        return
    for row in rows:
        began = time.monotonic()
        for contender in contenders:
            try:
                counts = count_device_work(contender, DEVICE_ROWS[row].replace(" ", ""), objects, run.place)
            except RuntimeError as error:
                run.report_failure(contender, error)
                continue
            run.results.setdefault(DEVICE, {})[f"{contender.name}, {DEVICE_ROWS[row]}"] = [counts]
            run.save(run.results)
        print(f"{row}: {time.monotonic() - began:.0f} s", file=sys.stderr)
