"""Runs the nodes of `loopback.py`, or of Garage, on the disks of `harddisk.py`, for `terabytes`."""

import os
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import quote

from background import HOUR
from harddisk import HardDisk, Work
from loopback import Clocks, Cluster, Node, open_s3, pause, send_s3
from stores import call_admin, sync_file_system

GARAGE = "garage"
DATABASES = {"mewsd": "db.redb", GARAGE: "db.lmdb/data.mdb"}

# A disk is quiet if it has fewer seeks of reads than this, during this number of seconds.
QUIET_SEEKS, QUIET_SECONDS = 10, 6


class DiskStore(Cluster):
    """Keeps a copy on each node. Its clocks can be set ahead."""

    def __init__(self, folder: Path, stack: ExitStack, daemon: str, block_bytes: int, copies: int = 1) -> None:
        settings: dict[str, object] = {"block_size": block_bytes, "replication_factor": copies}
        if daemon != GARAGE:
            settings["memory_limit"] = "1GiB"
        super().__init__(daemon, folder, settings, daemon)
        self.block_bytes = block_bytes
        self.clocks = Clocks(self)
        self.disks: list[HardDisk] = []
        self.refusals = 0
        self.disk_stack = stack.enter_context(ExitStack())
        # Before the disks go.
        stack.callback(self.stop_nodes, is_graceful=False)

    def add_disk(self, node: int, *directories: str) -> HardDisk:
        """Puts these directories of a node on a new disk. The others are on the machine's own disk."""
        disk = HardDisk(self.folder / f"disk{len(self.disks)}", self.disk_stack)
        self.disks.append(disk)
        folder = self.folder / str(node)
        folder.mkdir(exist_ok=True)
        for name in directories:
            (disk.root / name).mkdir()
            (folder / name).symlink_to(disk.root / name)
        if "meta" in directories:
            disk.database = disk.root / "meta" / DATABASES[self.daemon]
            disk.find_pid = lambda: process.pid if node < len(self.nodes) and (process := self.nodes[node].process) else None
        return disk

    def form(self, nodes: int = 1) -> None:
        if self.daemon == GARAGE:
            self.form_garage()
        else:
            self.add_nodes(nodes)
            self.apply_layout()
            self.wait_for("all copies exist", self.has_all_copies)
        self.create_bucket()

    def form_garage(self) -> None:
        node = Node(self.folder / "0", GARAGE)
        self.nodes.append(node)
        self.start_node(node)
        node.id = next(iter(call_admin(node.admin, "GetNodeInfo?node=self")["success"]))
        call_admin(node.admin, "UpdateClusterLayout", {"roles": [{"id": node.id, "zone": "a", "tags": [], "capacity": 10**11}]})
        call_admin(node.admin, "ApplyClusterLayout", {"version": 1})

    def stop_nodes(self, is_graceful: bool = True) -> None:
        for node in self.nodes:
            node.stop(is_graceful)

    def send_s3(self, method: str, key: str, query: str = "", body: bytes = b"") -> str:
        return str(send_s3(self, self.clocks, method, key, query, body))

    def try_s3(self, method: str, key: str, query: str = "", body: bytes = b"") -> None:
        """Counts the answer 503, which a cluster gives if its disks take too long."""
        with open_s3(self, self.clocks, method, key, query, body) as response:
            text = response.read().decode()
        if response.status == 503:
            self.refusals += 1
        elif response.status != 200 or "<Error>" in text:
            raise RuntimeError(f"{method} {key}?{query} failed: {response.status} {text}")

    def upload_files(self, prefix: str, count: int, blocks: int) -> None:
        """Each block is unique, but consists mostly of zeros."""
        def upload_file(number: int) -> None:
            self.send_s3("PUT", f"{prefix}{number}", body=b"".join(os.urandom(16).ljust(self.block_bytes, b"\0") for _ in range(blocks)))

        with ThreadPoolExecutor(2) as pool:
            list(pool.map(upload_file, range(count)))

    def upload_notes(self, count: int) -> list[str]:
        """Uploads objects of 100 bytes, and returns their keys in order."""
        self.send_load("put", "note/", count, "--size", "100", "--connections", "32", "--threads", "1")
        keys: list[str] = []
        while True:
            query = f"marker={quote(keys[-1], safe='') if keys else ''}&prefix=note%2F"
            if not (page := re.findall("<Key>(.*?)</Key>", self.send_s3("GET", "", query))):
                return keys
            keys += page

    def skip_time(self, seconds: int) -> None:
        self.clocks.advance(date=seconds)
        if self.daemon == GARAGE:
            # This is the default, but setting it wakes the worker, which would sleep through the skipped time.
            self.first.set_variable("resync-worker-count", "1")

    def end_fill(self) -> None:
        """Lets the work that uploads leave behind end, and restores the default pace."""
        self.skip_time(2 * HOUR)
        if self.daemon == GARAGE:
            queues = ("table_merkle_updater_todo_queue_length", "block_resync_queue_length")
            self.wait_for("Garage's queues are empty", lambda: not any(map(self.first.read_metric, queues)))
            return
        self.wait_until_quiet()
        for node in self.nodes:
            node.set_variable("pace", "normal")

    def restart_cold(self, **settings: object) -> None:
        self.stop_nodes()
        for disk in self.disks:
            disk.start_cold()
        self.restart(**settings)
        self.wait_for("the cluster is healthy", self.is_healthy, interval=0.2)

    def is_healthy(self) -> bool:
        return all(call_admin(node.admin, "GetClusterHealth")["status"] == "healthy" for node in self.nodes)

    def wait_for_quiet_disks(self) -> None:
        def are_quiet() -> bool:
            before = [disk.read_work() for disk in self.disks]
            pause(QUIET_SECONDS)
            return all((disk.read_work() - work).read_seeks < QUIET_SEEKS for disk, work in zip(self.disks, before, strict=True))

        self.wait_for("the disks are quiet", are_quiet, interval=0)

    def count_work(self, action: Callable[[], object]) -> list[Work]:
        """The work of each disk for an action, including the writes that the kernel has put off."""
        def sync_disks() -> list[Work]:
            for disk in self.disks:
                sync_file_system(disk.root)
            return [disk.read_work() for disk in self.disks]

        before = sync_disks()
        action()
        return [after - work for after, work in zip(sync_disks(), before, strict=True)]
