"""The job of `busy`: a client uploads a folder over a slow line, and downloads it again."""

import filecmp
import os
import random
import re
import secrets
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster import BUCKET, REGION, S3, Cluster, Node, require, wait_until
from servers import memory
from sites import Line, Network, RequestCounter, prefix_command

LINE = Line(10, 10)
DAEMONS = {"tokio": "mewsd", "smol": "mewsd-smol"}
MEMORY = {"256MiB": 256 << 20, "1GiB": 1 << 30}

# Each photo exceeds a block. Together they need the line for 80 s, so the last of 64 uploads waits longer than boto3's timeout.
PHOTOS, PHOTO_BYTES = 64, 1_500_000
LOGS, LOG_BYTES = 8, 1_000_000
# boto3 moves the video in three parts.
VIDEO_BYTES = 20_000_000

# Too large to be stored with their metadata, so a GET needs a block. Each GET reads another one, or a gateway's cache would answer.
SMALL_OBJECTS, SMALL_BYTES = 40, 8000
SMALL_GET_PAUSE, SMALL_GET_TIMEOUT = 3, 60
OTHER_KEY = "GK" + secrets.token_hex(12)
# Appears in the folder of a job once its transfers have ended.
RESTING_FILE = "resting"

BOTO3_JOB = """
import sys, boto3, boto3.s3.transfer, botocore.config
direction, endpoint, bucket, folder, at_once, *names = sys.argv[1:]
client = boto3.client("s3", endpoint_url=endpoint, config=botocore.config.Config(max_pool_connections=int(at_once)))
with boto3.s3.transfer.create_transfer_manager(client, boto3.s3.transfer.TransferConfig(max_concurrency=int(at_once))) as manager:
    if direction == "upload":
        transfers = [manager.upload(f"{folder}/{name}", bucket, f"job/{name}") for name in names]
    else:
        transfers = [manager.download(bucket, f"job/{name}", f"{folder}/{name}") for name in names]
    status = 0
    for name, transfer in zip(names, transfers):
        try:
            transfer.result()
        except Exception as error:
            print(name, error, file=sys.stderr)
            status = 1
sys.exit(status)
"""


@dataclass(frozen=True)
class Combination:
    nodes: str
    client: str
    daemon: str
    memory: str
    at_once: int

    @property
    def name(self) -> str:
        return f"{self.nodes}-{self.client}-{self.daemon}-{self.memory}-{self.at_once}"


def write_files(folder: Path) -> None:
    """Clients go by name, so the video starts first and competes with the photos."""
    (folder / "clip.mp4").write_bytes(os.urandom(VIDEO_BYTES))
    for number in range(PHOTOS):
        (folder / f"photo-{number:02}.jpg").write_bytes(os.urandom(PHOTO_BYTES))
    # No text may look like HTTP, or `RequestCounter` would count it.
    for number in range(LOGS):
        lines = (f'192.0.2.{random.randrange(20)} [{1_700_000_000 + 86400 * number + second}] method=GET path=/albums/{random.randrange(50)} '
                 f'status=200 "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101"\n' for second in range(LOG_BYTES // 90))
        (folder / f"web-{number}.log").write_text("".join(lines)[:LOG_BYTES])


class Job:
    """One node is at site A, and its client at B. Three nodes are at A, B and C, and the client is in the LAN of A.

    Each of three nodes has every block, so a download there would cross no line. The client downloads at a gateway instead.
    """

    def __init__(self, combination: Combination, store: str, binaries: Path, files: Path, folder: Path, limit: int) -> None:
        self.combination, self.files, self.folder, self.limit = combination, files, folder, limit
        self.names = sorted(os.listdir(files))
        is_single = combination.nodes == "one"
        self.remote_site = "b" if is_single else None
        # Long batches save CPU time, so that more jobs can share a machine.
        self.network = Network(dict.fromkeys("ab" if is_single else "abcg", LINE), 0, "cubic", batch_seconds=0.005)
        self.cluster = Cluster(store, binaries, folder, self.network, list("a" if is_single else "abcg"), None,
                               MEMORY[combination.memory], DAEMONS[combination.daemon])
        self.peaks = dict.fromkeys(self.cluster.nodes, 0.0)

    def measure(self, rest_seconds: int) -> dict[str, Any]:
        self.start_cluster()
        threading.Thread(target=self.sample_memory, daemon=True).start()
        upload = self.measure_upload()
        # The third copies would slow the download down.
        wait_until(self.are_lines_quiet, self.limit)
        download = self.measure_download()
        (self.folder / RESTING_FILE).touch()
        time.sleep(rest_seconds)
        return {"upload": upload, "download": download, "rested_mib": self.read_memory(), "peak_mib": self.peaks,
                "late_packets_percent": self.network.measure_late_percent()}

    def start_cluster(self) -> None:
        cluster = self.cluster
        self.network.limit_lines()
        cluster.form()
        cluster.add_key(OTHER_KEY)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: cluster.put_object(cluster.first, f"small-{number}", SMALL_BYTES), range(SMALL_OBJECTS)))
        require(lambda: all(cluster.request_s3(node, "GET", "ready", b"", 10, access_key=OTHER_KEY)[0] == 200 for node in cluster.nodes.values()),
                "the second key still fails")

    def read_memory(self) -> dict[str, float]:
        for node in self.cluster.nodes.values():
            if node.process and node.process.poll() is not None:
                raise RuntimeError(f"node {node.name} exited with status {node.process.returncode}")
        return {name: memory(node.process, "RssAnon") for name, node in self.cluster.nodes.items()}

    def sample_memory(self) -> None:
        """The kernel keeps no peak of anonymous memory."""
        while True:
            self.peaks = {name: max(size, self.peaks[name]) for name, size in self.read_memory().items()}
            time.sleep(0.2)

    def are_lines_quiet(self) -> bool:
        before = sum(self.network.count_bytes(site)[0] for site in self.network.lines)
        time.sleep(3)
        return sum(self.network.count_bytes(site)[0] for site in self.network.lines) - before < 300_000

    def measure_upload(self) -> dict[str, Any]:
        node = self.cluster.first
        result = self.run_client("upload", node, self.files)
        status, listing = self.cluster.request_s3(node, "GET", "", b"", self.limit)
        if status != 200:
            raise RuntimeError(f"the listing after the upload failed with status {status}")
        missing = sorted(set(self.names) - set(re.findall(r"<Key>job/(.*?)</Key>", listing.decode())))
        # Every download must have the same work.
        for name in missing:
            self.put_file(name)
        return {**result, "failed_files": missing}

    def put_file(self, name: str) -> None:
        body = (self.files / name).read_bytes()
        require(lambda: self.cluster.request_s3(self.cluster.first, "PUT", f"job/{name}", body, self.limit)[0] == 200,
                f"a lone PUT of {name} still fails")

    def measure_download(self) -> dict[str, Any]:
        target = self.folder / "download"
        target.mkdir()
        result = self.run_client("download", self.cluster.nodes.get("g", self.cluster.first), target)
        _, different, missing = filecmp.cmpfiles(self.files, target, self.names, shallow=False)
        shutil.rmtree(target)
        return {**result, "failed_files": different + missing}

    def build_command(self, direction: str, endpoint: str, folder: Path) -> list[str]:
        at_once = str(self.combination.at_once)
        if self.combination.client == "boto3":
            return [sys.executable, "-B", "-c", BOTO3_JOB, direction, endpoint, BUCKET, str(folder), at_once, *self.names]
        remote = f":s3,provider=Other,env_auth,region={REGION},endpoint='{endpoint}':{BUCKET}/job"
        places = [str(folder), remote] if direction == "upload" else [remote, str(folder)]
        return ["rclone", "copy", "--transfers", at_once, *places]

    def run_client(self, direction: str, node: Node, folder: Path) -> dict[str, Any]:
        """The exit status is None if the client has reached the time limit."""
        namespace, address = self.cluster.find_route(node, S3, self.remote_site)
        command = [*prefix_command(namespace), *self.build_command(direction, f"http://{address}", folder)]
        counter = RequestCounter(namespace, node.first_port + S3)

        def count_line_bytes() -> int:
            sent, received = self.network.count_bytes(self.remote_site or node.site)
            return sent if direction == "upload" else received

        before = count_line_bytes()
        status = None
        with self.send_small_gets(node) as small_gets, (self.folder / f"{direction}.log").open("w") as log:
            began = time.monotonic()
            with suppress(subprocess.TimeoutExpired):
                status = subprocess.call(command, env=self.cluster.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=self.limit)
            seconds = time.monotonic() - began
        return {"seconds": seconds, "exit_status": status, "line_bytes": count_line_bytes() - before, "failed_requests": dict(counter.failures),
                "unanswered": list(counter.unanswered), "small_gets": small_gets}

    @contextmanager
    def send_small_gets(self, node: Node) -> Iterator[list[tuple[float, int]]]:
        """Collects the seconds and the status of GETs with another key, from the client's place."""
        samples: list[tuple[float, int]] = []
        done = threading.Event()

        def send_until_done() -> None:
            while not samples or not done.wait(SMALL_GET_PAUSE):
                key = f"small-{len(samples) % SMALL_OBJECTS}"
                began = time.monotonic()
                status = self.cluster.request_s3(node, "GET", key, b"", SMALL_GET_TIMEOUT, self.remote_site, OTHER_KEY)[0]
                samples.append((time.monotonic() - began, status))

        with ThreadPoolExecutor(1) as pool:
            sender = pool.submit(send_until_done)
            try:
                yield samples
            finally:
                done.set()
            sender.result()
