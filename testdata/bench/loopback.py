"""Runs nodes of Mews on loopback, and reads what the kernel has counted for them, for `cost`, `housekeeping`, `large`, `terabytes` and `trash`."""

import base64
import hashlib
import hmac
import http.client
import json
import os
import random
import re
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from servers import ENV, KEY, SECRET, accepts, memory, output, program
from stores import BUCKET, call_admin, request_admin

# Only a run that hangs reaches these, however busy the machine is.
STEP_SECONDS_MAX, BULK_SECONDS_MAX = 900, 8 * 3600

# Background work has ended when no job runs, and the nodes move fewer bytes than this, during this number of seconds.
QUIET_BYTES, QUIET_SECONDS = 200_000, 8

PROGRESS_SECONDS = 60

# IPv4, and TCP with timestamps.
HEADER_BYTES = 52

# Set to end all measurements.
STOP = threading.Event()

# Below the ports of outgoing connections, which could otherwise take the port of a stopped node.
PORTS = random.sample(range(10_000, 32_000), 22_000)


def pause(seconds: float) -> None:
    if STOP.wait(seconds):
        raise RuntimeError("interrupted")


def take_address() -> str:
    while True:
        port = PORTS.pop()
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return f"127.0.0.1:{port}"


def parse_counters(text: str) -> dict[str, int]:
    return {name: int(value) for name, value in re.findall(r"(\w+): (\d+)", text)}


@dataclass(frozen=True)
class Usage:
    """CPU seconds, and the bytes of read and write calls, whether or not they reach the disk."""

    cpu: float = 0
    read: float = 0
    written: float = 0

    def __add__(self, other: "Usage") -> "Usage":
        return Usage(self.cpu + other.cpu, self.read + other.read, self.written + other.written)

    def __sub__(self, other: "Usage") -> "Usage":
        return self + other / -1

    def __truediv__(self, count: float) -> "Usage":
        return Usage(self.cpu / count, self.read / count, self.written / count)


class Node:
    def __init__(self, folder: Path, daemon: str = "mewsd") -> None:
        self.folder = folder
        self.daemon = daemon
        self.s3, self.rpc, self.admin = (take_address() for _ in range(3))
        self.id = ""
        # The value of `data_dir` in TOML.
        self.data_dir = f'"{folder}/data"'
        # A command that runs the daemon, and leaves it its own process ID.
        self.wrapper: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None
        folder.mkdir(exist_ok=True)

    def start(self, settings: dict[str, object], environment: dict[str, str]) -> None:
        """Returns when the node answers, so its database is open."""
        config = self.folder / "mews.toml"
        config.touch(0o600)
        config.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()) + f"""
            metadata_dir = "{self.folder}/meta"
            data_dir = {self.data_dir}
            rpc_bind_addr = "{self.rpc}"
            rpc_public_addr = "{self.rpc}"
            rpc_secret = "{SECRET}"
            s3_api = {{ api_bind_addr = "{self.s3}", s3_region = "us-east-1" }}
            admin = {{ api_bind_addr = "{self.admin}", admin_token = "{SECRET}" }}
        """)
        arguments = ["-c", str(config), "server"] if self.daemon == "garage" else ["serve", "--config", str(config)]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen([*self.wrapper, program(self.daemon), *arguments], env={**ENV, **environment},
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
        until = time.monotonic() + STEP_SECONDS_MAX
        while not self.answers():
            self.check_process()
            if time.monotonic() > until:
                raise RuntimeError(f"node {self.folder.name} does not answer")
            pause(0.02)

    def answers(self) -> bool:
        with suppress(RuntimeError):
            return bool(accepts(self.admin) and request_admin(self.admin, "/health"))
        return False

    def stop(self, is_graceful: bool = True) -> None:
        if self.process:
            if is_graceful:
                self.process.terminate()
                self.process.wait(STEP_SECONDS_MAX)
            self.process.kill()
            self.process.wait()
        self.process = None

    def measure_stop(self) -> float:
        """Stops the node, and returns the bytes that it has written for that."""
        process = self.check_process()
        before = self.read_usage().written
        # Only root can open this file after the exit. Its counters last until the process is reaped.
        with open(f"/proc/{process.pid}/io") as counters:
            process.terminate()
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
            after = parse_counters(counters.read())["wchar"]
        self.stop()
        return after - before

    def check_process(self) -> subprocess.Popen[bytes]:
        if not self.process or self.process.poll() is not None:
            raise RuntimeError(f"node {self.folder.name} has stopped: {(self.folder / 'log').read_text()[-1000:]}")
        return self.process

    def read_usage(self) -> Usage:
        """Since its start."""
        pid = self.check_process().pid
        counters = parse_counters(Path(f"/proc/{pid}/io").read_text())
        # The ID of a process's CPU clock on Linux.
        return Usage(time.clock_gettime(~pid << 3 | 2), counters["rchar"], counters["wchar"])

    def read_peak_mib(self) -> float:
        return float(memory(self.check_process(), "VmHWM"))

    def read_metric(self, name: str) -> float:
        """The sum of its series."""
        text = request_admin(self.admin, "/metrics")[1]
        return sum(map(float, re.findall(rf"(?m)^{name}(?:{{.*}})? (\S+)$", text)))

    def count_objects(self) -> int:
        return int(self.read_metric("mews_bucket_objects"))

    def describe_progress(self) -> str:
        jobs = re.findall(r'(?m)^mews_job_running{worker="(.*)"} 1$', request_admin(self.admin, "/metrics")[1])
        return " ".join([f"{self.count_objects():,} objects", *jobs])

    def read_database_size(self) -> int:
        return (self.folder / "meta/db.redb").stat().st_size

    def list_snapshots(self) -> set[Path]:
        return set(self.folder.glob("data/metadata-snapshots/*-daily"))

    def set_variable(self, name: str, value: str) -> None:
        answer = call_admin(self.admin, "SetWorkerVariable?node=self", {"variable": name, "value": value})
        if answer["error"]:
            raise RuntimeError(f"cannot set {name}: {answer['error']}")


class Cluster:
    """Begins as one node with a key and a bucket. Clients connect to that node. Daily snapshots are off, or they would count."""

    def __init__(self, name: str, folder: Path, settings: dict[str, object], daemon: str = "mewsd") -> None:
        self.name, self.folder, self.settings = name, folder, settings
        self.daemon = daemon
        self.environment: dict[str, str] = {}
        self.nodes: list[Node] = []
        self.layout_version = 0

    @property
    def first(self) -> Node:
        return self.nodes[0]

    def log(self, text: str) -> None:
        sys.stderr.write(f"{time.strftime('%T')} {self.name}: {text}\n")

    def start_node(self, node: Node, **settings: object) -> None:
        peers = [peer.rpc for peer in self.nodes if peer is not node]
        node.start({"replication_factor": 1, "bootstrap_peers": peers, **self.settings, **settings}, self.environment)

    def restart(self, **settings: object) -> None:
        """Also empties the caches of the databases, and resets the peaks of memory."""
        for node in self.nodes:
            node.stop()
        for node in self.nodes:
            self.start_node(node, **settings)

    def add_nodes(self, count: int) -> None:
        """They get no data before the next layout."""
        for _ in range(count):
            node = Node(self.folder / str(len(self.nodes)), self.daemon)
            self.nodes.append(node)
            self.start_node(node)
            node.id = next(iter(call_admin(node.admin, "GetNodeInfo?node=self")["success"]))
            node.set_variable("metadata-daily-snapshot", "off")
            # Without pauses, background work costs the same and ends sooner.
            node.set_variable("pace", "fast")
        self.wait_for("all nodes are connected", lambda: self.first.read_metric("cluster_connected_nodes") == len(self.nodes))

    def apply_layout(self) -> None:
        """Up to three zones, with a copy in each."""
        roles = [{"id": node.id, "zone": "abc"[at % 3], "tags": [], "capacity": 10**11} for at, node in enumerate(self.nodes)]
        parameters = {"replicationFactor": min(3, len(self.nodes)), "zoneRedundancy": "maximum"}
        self.layout_version += 1
        call_admin(self.first.admin, "UpdateClusterLayout", {"roles": roles, "parameters": parameters})
        call_admin(self.first.admin, "ApplyClusterLayout", {"version": self.layout_version})

    def create_bucket(self) -> None:
        call_admin(self.first.admin, "CreateBucket", {"globalAlias": BUCKET})
        self.import_key()

    def import_key(self) -> None:
        """Each run of a script has a new key."""
        admin = self.first.admin
        call_admin(admin, "ImportKey", {"accessKeyId": KEY, "secretAccessKey": SECRET, "name": BUCKET})
        bucket = call_admin(admin, f"GetBucketInfo?globalAlias={BUCKET}")["id"]
        call_admin(admin, "AllowBucketKey", {"bucketId": bucket, "accessKeyId": KEY, "permissions": {"read": True, "write": True, "owner": True}})

    def read_usage(self, nodes: Iterable[Node] | None = None) -> Usage:
        return sum((node.read_usage() for node in nodes or self.nodes), Usage())

    def wait_for(self, goal: str, is_reached: Callable[[], bool], seconds_max: float = STEP_SECONDS_MAX, interval: float = 1) -> None:
        began = logged = time.monotonic()
        while True:
            running = [node for node in self.nodes if node.process and node.check_process()]
            # A busy node may miss a call.
            failure = ""
            try:
                if is_reached():
                    return
                if time.monotonic() > logged + PROGRESS_SECONDS:
                    logged = time.monotonic()
                    self.log(f"waiting until {goal}: {'; '.join(node.describe_progress() for node in running)}")
            except RuntimeError as error:
                failure = f": {error}"
            if time.monotonic() > began + seconds_max:
                raise RuntimeError(f"waited in vain for {seconds_max} s until {goal}{failure}")
            pause(interval)

    def has_all_copies(self) -> bool:
        wanted = {"mews_layout_version": self.layout_version, "mews_layout_versions_in_force": 1, "mews_complete_copies": min(3, len(self.nodes))}
        if len(self.nodes) <= 3:
            wanted["mews_bucket_objects"] = self.first.count_objects()
        return all(node.read_metric(name) == value for node in self.nodes for name, value in wanted.items())

    def wait_until_quiet(self) -> None:
        """Waits for all copies, and for the end of the background work."""
        self.wait_for("all copies exist", self.has_all_copies, BULK_SECONDS_MAX)

        def is_quiet() -> bool:
            before = self.read_usage()
            pause(QUIET_SECONDS)
            used = self.read_usage() - before
            return used.read + used.written < QUIET_BYTES and not any(node.read_metric("mews_job_running") for node in self.nodes)

        self.wait_for("the background work ends", is_quiet, BULK_SECONDS_MAX, 0)

    def send_load(self, kind: str, prefix: str, count: int, *options: str) -> None:
        """Runs `mews bench` until `count` operations have ended. On a busy machine, one in 10,000 may fail."""
        command = [program("mews"), "bench", kind, "--endpoint", f"http://{self.first.s3}", "--bucket", BUCKET, "--keep", "--json",
                   "--prefix", prefix, "--count", str(count), *options]
        with subprocess.Popen(command, env={**ENV, **self.environment}, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as client:
            try:
                self.wait_for(f"{count:,} requests have ended", lambda: client.poll() is not None, BULK_SECONDS_MAX, 0.02 if count == 1 else 0.2)
            finally:
                client.kill()
            result, errors = client.communicate()
        if not result:
            raise RuntimeError(f"mews bench {kind} failed: {errors}")
        row: dict[str, Any] = json.loads(result)["rows"][0]
        if row["failed"] > count // 10_000:
            raise RuntimeError(f"{row['work']} failed: {row['errors']}")
        if row["failed"]:
            self.log(f"{row['work']}: some failed: {row['errors']}")


class Clocks:
    """Those of the programs that the cluster starts from now on."""

    def __init__(self, cluster: Cluster) -> None:
        library = cluster.folder / "clocks.so"
        output(["cc", "-shared", "-fPIC", "-O2", "-o", library, Path(__file__).with_name("clocks.c"), "-ldl"])
        self.file = cluster.folder / "leads"
        self.file.write_bytes(bytes(16))
        self.date = self.uptime = 0
        cluster.environment = {"LD_PRELOAD": str(library), "CLOCK_LEADS_FILE": str(self.file)}

    def advance(self, date: int = 0, uptime: int = 0) -> None:
        self.date += date
        self.uptime += uptime
        with self.file.open("r+b") as file:
            file.write(struct.pack("qq", self.date, self.uptime))

    def format_now(self, pattern: str) -> str:
        return time.strftime(pattern, time.gmtime(time.time() + self.date + self.uptime))


@contextmanager
def open_s3(cluster: Cluster, clocks: Clocks, method: str, key: str, query: str, body: bytes = b"") -> Iterator[http.client.HTTPResponse]:
    """The query must be in its canonical form."""
    now, path = clocks.format_now("%Y%m%dT%H%M%SZ"), f"/{BUCKET}/{key}".rstrip("/")
    headers = {"content-md5": base64.b64encode(hashlib.md5(body).digest()).decode(), "host": cluster.first.s3,
               "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/us-east-1/s3/aws4_request"
    request = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    signature = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
        signature = hmac.digest(signature, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY}/{scope},SignedHeaders={names},Signature={signature.hex()}"
    with closing(http.client.HTTPConnection(cluster.first.s3, timeout=60)) as connection:
        connection.request(method, f"{path}?{query}", body, headers)
        yield connection.getresponse()


def send_s3(cluster: Cluster, clocks: Clocks, method: str, key: str, query: str, body: bytes = b"") -> str:
    with open_s3(cluster, clocks, method, key, query, body) as response:
        text = response.read().decode(errors="surrogateescape")
    if response.status not in (200, 204) or "<Error>" in text:
        raise RuntimeError(f"{method} /{BUCKET}/{key}?{query} failed: {response.status} {text}")
    return text


def read_connections(cluster: Cluster) -> dict[str, tuple[int, int]]:
    """The bytes and the packets of each connection between the nodes, in both directions."""
    ends = " or ".join(f"src {node.rpc}" for node in cluster.nodes)
    lines = output(["ss", "--tcp", "--info", "--numeric", "--no-header", "--oneline", "state", "established", f"( {ends} )"]).splitlines()

    def add_up(pattern: str, line: str) -> int:
        return sum(map(int, re.findall(rf"\b{pattern}:(\d+)", line)))

    return {" ".join(line.split()[2:4]): (add_up("bytes_(?:acked|received)", line), add_up("segs_(?:in|out)", line)) for line in lines}


@contextmanager
def start_cluster(name: str, place: str, settings: dict[str, object], nodes: int = 1, daemon: str = "mewsd") -> Iterator[Cluster]:
    with TemporaryDirectory(prefix="mews-cost-", dir=place) as folder:
        cluster = Cluster(name, Path(folder).resolve(), settings, daemon)
        try:
            cluster.add_nodes(nodes)
            cluster.apply_layout()
            cluster.wait_for("all copies exist", cluster.has_all_copies)
            cluster.create_bucket()
            yield cluster
        finally:
            for node in cluster.nodes:
                node.stop(is_graceful=False)
