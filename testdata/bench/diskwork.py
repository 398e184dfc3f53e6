"""The measurements of `terabytes`. Each returns its figures by name."""

import os
import random
import re
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from background import DAY, HOUR, call_nodes, list_waits, run_repair, run_scrub, wait_for_jobs, wait_until
from diskstore import GARAGE, DiskStore
from harddisk import HardDisk
from loopback import HEADER_BYTES, open_s3, pause, read_connections
from servers import ENV, SECRET, output, program
from stores import BUCKET

Figures = dict[str, Any]

# Work that depends on the number of blocks uses the smallest blocks. Work that reads them uses the default size, and fewer.
SMALL_BLOCK, LARGE_BLOCK, SMALL_PER_LARGE = 64 << 10, 1 << 20, 8

FILM_BLOCKS, DELETED_FILMS = 256, 8
KEYS_PER_DELETION = 1000
# Each store waits ten minutes before a stage of its cleanup.
STAGE_SECONDS = 11 * 60
PUT_PAUSE = 0.2

# The light client reads one photo again and again, and with each fifth request a new one.
PHOTOS, VISITS_PER_SECOND, VISITS_PER_MISS = 64, 4, 5
VIDEO_BLOCKS = 64
DOWNLOADED_VIDEOS = 2
# Shorter than a pass over the smaller store.
SCRUB_LEAD_SECONDS, SCRUB_SECONDS = 1, 8

SNAPSHOTS = 5


@contextmanager
def repeat_beside(action: Callable[[], object], interval: float) -> Iterator[None]:
    done = threading.Event()

    def repeat_action() -> None:
        due = time.monotonic()
        while not done.wait(max(0, due - time.monotonic())):
            due = time.monotonic() + interval
            action()

    with ThreadPoolExecutor(1) as pool:
        repeater = pool.submit(repeat_action)
        try:
            yield
        finally:
            done.set()
        repeater.result()


def watch_puts(store: DiskStore, action: Callable[[], object]) -> Figures:
    """The worst small PUT during an action, and the action's work. Of several disks, the busiest counts."""
    seeks: list[float] = []
    seconds: list[float] = []
    figures: Figures = {}

    def send_put() -> None:
        before, began = [disk.read_work() for disk in store.disks], time.monotonic()
        store.try_s3("PUT", "probe", body=b"hello")
        seconds.append(time.monotonic() - began)
        seeks.append(max((disk.read_work() - work).read_seeks for disk, work in zip(store.disks, before, strict=True)))

    def count_hangs() -> int:
        return sum(len(re.findall(r"\bhung\b", (node.folder / "log").read_text())) for node in store.nodes)

    def run_action() -> None:
        for disk in store.disks:
            disk.evict_metadata()
        with repeat_beside(send_put, PUT_PAUSE):
            began = time.monotonic()
            action()
            figures["seconds"] = time.monotonic() - began

    hangs, refusals = count_hangs(), store.refusals
    work = max(store.count_work(run_action), key=lambda each: each.read_seeks)
    return {**figures, "put_seeks": max(seeks), "put_seconds": max(seconds), "work": asdict(work),
            "is_hung": count_hangs() > hangs, "refusals": store.refusals - refusals}


def delete_films(store: DiskStore) -> None:
    """Returns when the space is free."""
    def count_free_inodes() -> list[int]:
        return [os.statvfs(disk.root).f_ffree for disk in store.disks]

    # Files other than blocks come and go too.
    wanted = [count + 0.99 * DELETED_FILMS * FILM_BLOCKS for count in count_free_inodes()]
    for number in range(DELETED_FILMS):
        store.send_s3("DELETE", f"film{number}")

    def run_stage() -> bool:
        store.skip_time(STAGE_SECONDS)
        store.wait_for_quiet_disks()
        return all(count >= least for count, least in zip(count_free_inodes(), wanted, strict=True))

    store.wait_for_quiet_disks()
    store.wait_for("the blocks are deleted", run_stage, interval=0)


def delete_keys(store: DiskStore, keys: list[str]) -> None:
    body = "".join(f"<Object><Key>{key}</Key></Object>" for key in keys)
    store.try_s3("POST", "", "delete=", f"<Delete><Quiet>true</Quiet>{body}</Delete>".encode())


def measure_deletion(folder: Path, stack: ExitStack, blocks: int, daemon: str, nodes: int) -> Figures:
    store = DiskStore(folder, stack, daemon, SMALL_BLOCK, nodes)
    for node in range(nodes):
        store.add_disk(node, "meta", "data")
    store.form(nodes)
    store.upload_files("film", blocks // FILM_BLOCKS, FILM_BLOCKS)
    keys = store.upload_notes(blocks)
    store.end_fill()
    store.restart_cold()
    store.wait_for_quiet_disks()
    figures = {"films": watch_puts(store, partial(delete_films, store))}
    batches = {"adjacent": keys[:KEYS_PER_DELETION], "scattered": random.Random(0).sample(keys[KEYS_PER_DELETION:], KEYS_PER_DELETION)}
    for name, batch in batches.items():
        store.wait_for_quiet_disks()
        figures[name] = watch_puts(store, partial(delete_keys, store, batch))
    return figures


def download_file(store: DiskStore, key: str) -> int:
    size = 0
    with open_s3(store, store.clocks, "GET", key, "") as response:
        if response.status != 200:
            raise RuntimeError(f"the download of {key} failed with status {response.status}")
        while piece := response.read(LARGE_BLOCK):
            size += len(piece)
    return size


@contextmanager
def keep_scrubbing(store: DiskStore) -> Iterator[None]:
    call_nodes(store, "LaunchRepairOperation", {"repairType": {"scrub": "start"}})
    pause(SCRUB_LEAD_SECONDS)
    yield
    call_nodes(store, "LaunchRepairOperation", {"repairType": {"scrub": "cancel"}})


def sample_scrub(store: DiskStore, disk: HardDisk, count_visits: Callable[[], int] = int) -> Figures:
    """The speed of the scrub, and the disk's work for each block."""
    def count_scrubbed_blocks() -> float:
        return float(store.first.read_metric("block_bytes_read")) / LARGE_BLOCK - count_visits()

    with keep_scrubbing(store):
        before, scrubbed, began = disk.read_work(), count_scrubbed_blocks(), time.monotonic()
        pause(SCRUB_SECONDS)
        work, blocks, seconds = disk.read_work() - before, count_scrubbed_blocks() - scrubbed, time.monotonic() - began
    return {"bytes_per_second": blocks * LARGE_BLOCK / seconds, "work": asdict(work / blocks)}


def sample_scrub_beside_client(store: DiskStore, disk: HardDisk) -> Figures:
    visits = 0

    def visit_photo() -> None:
        nonlocal visits
        download_file(store, f"photo{0 if visits % VISITS_PER_MISS else visits // VISITS_PER_MISS}")
        visits += 1

    with repeat_beside(visit_photo, 1 / VISITS_PER_SECOND):
        return sample_scrub(store, disk, lambda: visits)


def time_download(store: DiskStore) -> float:
    """Bytes per second."""
    began = time.monotonic()
    return sum(download_file(store, f"video{number}") for number in range(DOWNLOADED_VIDEOS)) / (time.monotonic() - began)


def count_scrub_pass(store: DiskStore, blocks: int) -> Figures:
    store.restart_cold()
    store.wait_for_quiet_disks()
    (work,) = store.count_work(partial(run_scrub, store, blocks))
    return {"data": asdict(work)}


def move_blocks(store: DiskStore, blocks: int) -> Figures:
    """Replaces the only data disk, as the manual describes it. Returns the work of the old and the new disk."""
    store.add_disk(0, "new")
    old, new = store.first.folder / "data", store.first.folder / "new"
    output([program("mewsd"), "init-disk", "--force", new])
    store.first.data_dir = f'[{{ path = "{old}", read_only = true }}, {{ path = "{new}", capacity = "8G" }}]'
    store.restart_cold()
    store.wait_for_quiet_disks()
    source, target = store.count_work(partial(run_repair, store, "rebalance"))
    if (moved := len(list(new.glob("blocks/*/*")))) != blocks:
        raise RuntimeError(f"the rebalance has moved {moved} of {blocks} blocks")
    return {"source": asdict(source), "target": asdict(target)}


def refill_disk(store: DiskStore, blocks: int) -> Figures:
    """Gives a second node its copy. Returns the work of both data disks."""
    def copy_blocks() -> None:
        store.apply_layout()
        store.wait_for("all copies exist", store.has_all_copies)

    store.restart_cold()
    store.add_disk(1, "data").start_cold()
    store.add_nodes(1)
    for node in store.nodes:
        node.set_variable("pace", "normal")
    store.wait_for_quiet_disks()
    *_, source, target = store.count_work(copy_blocks)
    if (copied := len(list(store.nodes[1].folder.glob("data/blocks/*/*")))) != blocks:
        raise RuntimeError(f"the new node has {copied} of {blocks} blocks")
    return {"source": asdict(source), "target": asdict(target)}


def measure_scrub(folder: Path, stack: ExitStack, blocks: int, daemon: str) -> Figures:
    """With Mews, the same blocks then move to another disk, and to another node."""
    blocks //= SMALL_PER_LARGE
    store = DiskStore(folder, stack, daemon, LARGE_BLOCK)
    store.settings["compression_level"] = "none"
    disk = store.add_disk(0, "data")
    store.form()
    store.upload_files("photo", PHOTOS, 1)
    store.upload_files("video", (blocks - PHOTOS) // VIDEO_BLOCKS, VIDEO_BLOCKS)
    store.end_fill()

    def download_beside_scrub() -> float:
        with keep_scrubbing(store):
            return time_download(store)

    figures: Figures = {"blocks": blocks}
    steps: dict[str, Callable[[], object]] = {
        "idle": partial(sample_scrub, store, disk), "visited": partial(sample_scrub_beside_client, store, disk),
        "download": partial(time_download, store), "download_beside": download_beside_scrub}
    for name, step in steps.items():
        store.restart_cold()
        store.wait_for_quiet_disks()
        figures[name] = step()
        # Garage would resume a scrub whose cancellation it has not saved yet.
        store.wait_for_quiet_disks()
    if daemon != GARAGE:
        figures["pass"] = count_scrub_pass(store, blocks)
        figures["rebalance"] = move_blocks(store, blocks)
        figures["refill"] = refill_disk(store, blocks)
    return figures


def search_orphans(store: DiskStore) -> None:
    """No command starts this job, so the uptime skips to its next run."""
    store.clocks.advance(uptime=int(min(list_waits(store, "orphans"))))
    wait_until(store, "the search for orphans has ended", lambda: min(list_waits(store, "orphans")) > HOUR)


def take_daily_snapshot(store: DiskStore, at: int = 0) -> None:
    node = store.nodes[at]
    before = node.list_snapshots()
    # Setting the variable also wakes the job.
    node.set_variable("metadata-daily-snapshot", "on")
    wait_until(store, "the snapshot exists", lambda: bool(node.list_snapshots() - before))
    wait_for_jobs(store)


def count_examined_files(store: DiskStore) -> int:
    """The block files that a start names in system calls, until the node is healthy and quiet."""
    trace = store.folder / "trace"
    store.first.wrapper = ["strace", "--daemonize", "--follow-forks", "--seccomp-bpf", "--trace=%file", f"--output={trace}"]
    store.restart_cold()
    store.wait_for_quiet_disks()
    store.stop_nodes()
    return len(set(re.findall(r"/blocks/\w\w/([0-9a-f]{60,})", trace.read_text())))


def measure_chores(folder: Path, stack: ExitStack, blocks: int) -> Figures:
    """The metadata has a disk of its own, so that the counts tell what an SSD saves."""
    store = DiskStore(folder, stack, "mewsd", SMALL_BLOCK)
    store.add_disk(0, "data")
    store.add_disk(0, "meta")
    store.form()
    store.upload_files("film", blocks // FILM_BLOCKS, FILM_BLOCKS)
    store.end_fill()
    store.restart_cold()
    store.wait_for_quiet_disks()
    figures: Figures = {"blocks": blocks}
    for name, job in {"orphans": search_orphans, "snapshot": take_daily_snapshot}.items():
        data, meta = store.count_work(partial(job, store))
        figures[name] = {"data": asdict(data), "meta": asdict(meta)}
    figures["memory_mib"] = store.first.read_peak_mib()
    store.add_disk(0, "new")
    old, new = store.first.folder / "data", store.first.folder / "new"
    output([program("mewsd"), "init-disk", "--force", new])
    store.first.data_dir = f'[{{ path = "{old}", capacity = "8G" }}, {{ path = "{new}", capacity = "8G" }}]'
    figures["examined"] = {start: count_examined_files(store) for start in ("added", "later")}
    return figures


def measure_undo(folder: Path, stack: ExitStack, objects: int, changed_share: float) -> Figures:
    """Needs no emulated disk, because it counts the traffic between the nodes, with TCP/IP headers."""
    store = DiskStore(folder, stack, "mewsd", LARGE_BLOCK, 3)
    store.form(3)
    deleted, *keys = store.upload_notes(objects)
    dice = random.Random(0)
    touched = {deleted}
    for _ in range(SNAPSHOTS):
        # Each day needs a change, or it would renew the last snapshot.
        changed = dice.sample(keys, max(1, round(objects * changed_share)))
        touched.update(changed)
        # Nodes take their snapshots at different times of the day, so changes fall between them.
        for at in range(len(store.nodes)):
            store.skip_time((DAY + HOUR) // len(store.nodes))
            call_nodes(store, "ConfirmNodeWarning", {"warning": "clock"})
            take_daily_snapshot(store, at)
            for key in changed[at :: len(store.nodes)]:
                store.send_s3("PUT", key, body=dice.randbytes(100))
    store.skip_time(HOUR // 2)
    store.wait_until_quiet()
    if any(len(node.list_snapshots()) != SNAPSHOTS for node in store.nodes):
        raise RuntimeError(f"a node does not have {SNAPSHOTS} snapshots")
    store.send_s3("DELETE", deleted)

    def count_traffic() -> int:
        return int(sum(payload + packets * HEADER_BYTES for payload, packets in read_connections(store).values()))

    before = count_traffic()
    command = [program("mews"), "--admin", f"http://{store.first.admin}", "--token", SECRET, "undo", BUCKET, "--since", "2m", "--yes"]
    done = subprocess.run(command, env={**ENV, **store.environment}, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    traffic = count_traffic() - before
    if done.returncode:
        raise RuntimeError(f"mews undo failed: {done.stdout} {done.stderr}")
    download_file(store, deleted)
    return {"bytes_per_object": traffic / (objects - len(touched))}
