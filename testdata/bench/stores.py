"""Runs a store on one node or on three, and sends load to it, for `run` and `ranges`."""

import http.client
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from servers import KEY, SECRET, START_MAX, addresses, memory, running, warm_up, work

# Makes the command of one node from its program, its folder, free addresses, and whether it syncs.
Prepare = Callable[[str, str, list[str], bool], Sequence[object]]

BUCKET = "mews-bench"

# A store is idle if it uses less than this share of a core during this number of seconds.
IDLE_SHARE, IDLE_WINDOW = 0.1, 0.03


@dataclass(frozen=True)
class Contender:
    """A column of a table: a program and its settings."""

    group: str
    name: str
    program: str
    prepare: Prepare
    synced: bool

    @property
    def label(self) -> str:
        return self.name if self.synced else f"{self.name}, not synced"


@dataclass
class Store:
    """The running nodes of a contender. Clients connect to the first one."""

    address: str
    nodes: list[subprocess.Popen[bytes]]
    # The number of objects under each prefix.
    series: dict[str, int] = field(default_factory=dict)

    def send_load(self, kind: str, size: str, connections: int, *options: str) -> dict[str, Any]:
        """Runs `mews bench` with one thread for each connection. Fails if any operation fails."""
        pids = [word for node in self.nodes for word in ("--pid", str(node.pid))]
        clients = ["--connections", str(connections), "--threads", str(connections)]
        return dict(work(self.address, kind, "--bucket", BUCKET, "--size", size, *clients, *pids, *options))

    def write_objects(self, prefix: str, size: str, count: int, connections: int) -> None:
        self.send_load("put", size, connections, "--prefix", prefix, "--count", str(count))
        self.series[prefix] = count

    def read_memory(self, name: str) -> float:
        """A field of /proc/PID/status in MiB, added up over the nodes."""
        self.check_nodes()
        return float(sum(memory(node, name) for node in self.nodes))

    def read_cpu_seconds(self) -> float:
        self.check_nodes()
        # The ID of a process's CPU clock on Linux. /proc counts only in steps of 10 ms.
        return sum(time.clock_gettime(~node.pid << 3 | 2) for node in self.nodes)

    def check_nodes(self) -> None:
        for node in self.nodes:
            if node.poll() is not None:
                raise RuntimeError(f"a node has stopped with status {node.returncode}")

    def wait_until_idle(self, seconds_max: float) -> None:
        """Lets background work end, so that it does not slow down the next store's turn."""
        until = time.monotonic() + seconds_max
        while time.monotonic() < until:
            before = self.read_cpu_seconds()
            time.sleep(IDLE_WINDOW)
            if self.read_cpu_seconds() - before < IDLE_SHARE * IDLE_WINDOW:
                return


def sync_file_system(folder: str | Path) -> None:
    subprocess.run(["sync", "--file-system", folder], check=True)


@contextmanager
def start_single_node(contender: Contender, place: str) -> Iterator[Store]:
    with tempfile.TemporaryDirectory(prefix="mews-bench-", dir=place) as folder:
        at = addresses(8)
        with running(contender.prepare(contender.program, folder, at, contender.synced), at[0]) as server:
            warm_up(at[0])
            yield Store(at[0], [server])


def request_admin(address: str, path: str, body: object = None) -> tuple[int, str]:
    method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
    headers = {"authorization": f"Bearer {SECRET}"} if path.startswith("/v2/") else {}
    try:
        with closing(http.client.HTTPConnection(address, timeout=START_MAX)) as connection:
            connection.request(method, path, data, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        raise RuntimeError(f"{path} failed: {error}") from error


def call_admin(address: str, call: str, body: object = None, is_done: Callable[[Any], bool] = lambda _: True) -> Any:
    """Calls the Admin API of Mews or Garage. Retries while a new cluster is not ready, or until the answer `is_done`."""
    until = time.monotonic() + START_MAX
    while True:
        status, answer = request_admin(address, f"/v2/{call}", body)
        if status == 200 and is_done(json.loads(answer)):
            return json.loads(answer)
        if status not in (200, 503) or time.monotonic() > until:
            raise RuntimeError(f"{call} failed: {status} {answer}")
        time.sleep(0.1)


def prepare_cluster_node(contender: Contender, folder: str, at: list[str], peers: list[str]) -> list[str]:
    """The command of a node of Mews or Garage. `at` are its addresses for S3, RPC and administration."""
    is_garage = contender.name == "Garage"
    # Mews syncs by default, and Garage does not.
    syncs = "metadata_fsync = true\ndata_fsync = true" if is_garage and contender.synced else ""
    # Only Garage names a peer with its ID.
    peers = peers if is_garage else [peer.split("@")[1] for peer in peers]
    os.mkdir(folder)
    config = f"{folder}/config.toml"
    Path(config).touch(0o600)
    Path(config).write_text(f"""
        metadata_dir = "{folder}/meta"
        data_dir = "{folder}/data"
        replication_factor = 3
        {syncs}
        rpc_bind_addr = "{at[1]}"
        rpc_public_addr = "{at[1]}"
        rpc_secret = "{SECRET}"
        bootstrap_peers = {json.dumps(peers)}
        s3_api = {{ api_bind_addr = "{at[0]}", s3_region = "us-east-1" }}
        admin = {{ api_bind_addr = "{at[2]}", admin_token = "{SECRET}" }}
    """)
    return [contender.program, "-c", config, "server"] if is_garage else [contender.program, "serve", "--config", config]


def wait_until_connected(address: str) -> None:
    """Waits until a node reaches all others, without the admin token."""
    until = time.monotonic() + START_MAX
    while not (answer := request_admin(address, "/health")[1]).startswith(("Mews is healthy", "Garage is fully operational")):
        if time.monotonic() > until:
            raise RuntimeError(f"the cluster is not healthy: {answer}")
        time.sleep(0.1)


def form_cluster(contender: Contender, folder: str, places: list[list[str]]) -> list[list[str]]:
    """Creates the layout, the key and the bucket. Returns the command of each node."""
    commands, roles = [], []
    peers: list[str] = []
    with ExitStack() as stack:
        for zone, at in zip("abc", places, strict=True):
            commands.append(prepare_cluster_node(contender, f"{folder}/{zone}", at, peers))
            stack.enter_context(running(commands[-1], at[2]))
            node_id = next(iter(call_admin(at[2], "GetNodeInfo?node=self")["success"]))
            peers.append(f"{node_id}@{at[1]}")
            roles.append({"id": node_id, "zone": zone, "tags": [], "capacity": 10**11})
        admin = places[0][2]
        call_admin(admin, "GetClusterHealth", is_done=lambda health: health["connectedNodes"] == 3)
        call_admin(admin, "UpdateClusterLayout", {"roles": roles})
        call_admin(admin, "ApplyClusterLayout", {"version": 1})
        for at in places:
            call_admin(at[2], "GetClusterHealth", is_done=lambda health: health["status"] == "healthy" and health["storageNodes"] == 3)
        call_admin(admin, "ImportKey", {"accessKeyId": KEY, "secretAccessKey": SECRET, "name": BUCKET})
        bucket = call_admin(admin, "CreateBucket", {"globalAlias": BUCKET})["id"]
        call_admin(admin, "AllowBucketKey", {"bucketId": bucket, "accessKeyId": KEY, "permissions": {"read": True, "write": True, "owner": True}})
        warm_up(places[0][0])
    return commands


@contextmanager
def start_three_nodes(contender: Contender, place: str) -> Iterator[Store]:
    """Three zones with one node each, and three copies."""
    with tempfile.TemporaryDirectory(prefix="mews-bench-", dir=place) as folder, ExitStack() as stack:
        free = addresses(9)
        places = [free[first : first + 3] for first in (0, 3, 6)]
        # The nodes start a second time, so that the memory for the setup does not count.
        commands = form_cluster(contender, folder, places)
        nodes = [stack.enter_context(running(command, at[2])) for command, at in zip(commands, places, strict=True)]
        for at in places:
            wait_until_connected(at[2])
        s3 = places[0][0]
        warm_up(s3)
        yield Store(s3, nodes)
