"""Runs a cluster of Mews or Garage in the sites of `sites.py`, for `lines`, `busy`, `crowd` and `ranges`. Both stores have the same Admin API."""

import hashlib
import hmac
import http.client
import json
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from servers import KEY, SECRET, START_MAX, memory
from sites import Network, enter_namespace, prefix_command

BUCKET, REGION = "bench", "us-east-1"
S3, RPC, WEB, ADMIN, S3_TLS, WEB_TLS = range(6)
BLOCK_NAME = re.compile(r"[0-9a-f]{60,64}(\.zst)?")


def wait_until(condition: Callable[[], object], seconds: float) -> bool:
    until = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > until:
            return False
        time.sleep(0.5)
    return True


def require(condition: Callable[[], object], failure: str, seconds: float = 2 * START_MAX) -> None:
    if not wait_until(condition, seconds):
        raise RuntimeError(f"{failure} after {seconds:.0f} s")


def sign_request(method: str, host: str, path: str, access_key: str = KEY, extra: dict[str, str] | None = None) -> dict[str, str]:
    """Returns the headers, including the `extra` ones. A query in `path` must be in canonical form."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = {"host": host, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now, **(extra or {})}
    headers = dict(sorted(headers.items()))
    path, _, query = path.partition("?")
    names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
    request = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, "UNSIGNED-PAYLOAD"])
    secret = f"AWS4{SECRET}".encode()
    for part in scope.split("/"):
        secret = hmac.digest(secret, part.encode(), "sha256")
    signature = hmac.digest(secret, f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}".encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={access_key}/{scope},SignedHeaders={names},Signature={signature.hex()}"
    return headers


@dataclass
class Cgroup:
    """A cgroup v2 with a child for each node. The limit applies to each child, and includes its page cache."""

    folder: Path
    memory_max: int

    def add_process(self, name: str, pid: int) -> None:
        child = self.folder / name
        child.mkdir(exist_ok=True)
        (child / "memory.max").write_text(str(self.memory_max))
        with suppress(FileNotFoundError, PermissionError):
            (child / "memory.swap.max").write_text("0")
        (child / "cgroup.procs").write_text(str(pid))


@dataclass
class Node:
    name: str
    site: str
    first_port: int
    folder: Path
    process: subprocess.Popen[bytes] | None = None
    id: str = ""
    peak_mib: float = 0

    @property
    def log(self) -> Path:
        return self.folder.with_suffix(".log")

    def count_stored_bytes(self) -> int:
        total = 0
        for folder, _, names in os.walk(self.folder / "data"):
            for name in filter(BLOCK_NAME.fullmatch, names):
                with suppress(FileNotFoundError):
                    total += os.path.getsize(f"{folder}/{name}")
        return total

    def record_peak_memory(self) -> None:
        if self.process and self.process.poll() is None:
            self.peak_mib = max(self.peak_mib, memory(self.process, "VmHWM"))

    def stop(self, is_graceful: bool = False) -> None:
        self.record_peak_memory()
        if self.process:
            self.process.send_signal(signal.SIGTERM if is_graceful else signal.SIGKILL)
            self.process.wait()
        self.process = None


class Cluster:
    """Keeps three copies, or one on a single node. The first letter of a node's name is its site and its zone. The node `g` is a gateway."""

    def __init__(self, store: str, binaries: Path, folder: Path, network: Network, names: list[str], cgroup: Cgroup | None,
                 memory_max: int | None, daemon: str = "mewsd", tls_files: tuple[Path, Path] | None = None) -> None:
        self.store, self.binaries, self.network, self.cgroup = store, binaries, network, cgroup
        self.memory_max = memory_max
        self.daemon = daemon
        # The certificate and its key. Only Mews has TLS.
        self.tls_files = tls_files
        self.nodes = {name: Node(name, name[0], 3900 + 10 * at, folder / name) for at, name in enumerate(names)}
        self.first = self.nodes[names[0]]
        # Nothing is inherited, so that the clients have their default settings.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "NO_COLOR": "1", "AWS_EC2_METADATA_DISABLED": "true",
                            "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_DEFAULT_REGION": REGION}

    def lan_address(self, node: Node, api: int) -> str:
        return f"{self.network.lan_address(node.site)}:{node.first_port + api}"

    def find_route(self, node: Node, api: int, remote_site: str | None) -> tuple[str, str]:
        """A client's namespace, and the node's address from there. Without `remote_site`, the client is in the node's LAN."""
        if remote_site:
            return remote_site, f"{self.network.public_address(node.site)}:{node.first_port + api}"
        return f"{node.site}-lan", self.lan_address(node, api)

    def rpc_address(self, node: Node) -> str:
        return f"{self.network.public_address(node.site)}:{node.first_port + RPC}"

    def format_tls_options(self, node: Node) -> str:
        if not self.tls_files:
            return ""
        certificate, key = self.tls_files
        return f"""
            s3_api.tls_bind_addr = "{self.lan_address(node, S3_TLS)}"
            s3_web.tls_bind_addr = "{self.lan_address(node, WEB_TLS)}"
            tls = {{ certificate_file = "{certificate}", key_file = "{key}" }}
        """

    def start_node(self, node: Node) -> None:
        # Garage needs the ID of a peer, which is unknown before the peer's first start.
        peers = [self.rpc_address(peer) if self.store == "mews" else f"{peer.id}@{self.rpc_address(peer)}"
                 for peer in self.nodes.values() if peer is not node and (self.store == "mews" or peer.id)]
        node.folder.mkdir(exist_ok=True)
        config = node.folder / "config.toml"
        config.write_text(f"""
            metadata_dir = "{node.folder}/meta"
            data_dir = "{node.folder}/data"
            replication_factor = {min(3, len(self.nodes))}
            rpc_bind_addr = "{self.rpc_address(node)}"
            rpc_public_addr = "{self.rpc_address(node)}"
            rpc_secret = "{SECRET}"
            bootstrap_peers = {peers}
            s3_api.api_bind_addr = "0.0.0.0:{node.first_port + S3}"
            s3_api.s3_region = "{REGION}"
            s3_web.bind_addr = "{self.lan_address(node, WEB)}"
            s3_web.root_domain = ".web"
            {self.format_tls_options(node)}
            admin = {{ api_bind_addr = "{self.lan_address(node, ADMIN)}", admin_token = "{SECRET}" }}
        """)
        if self.store == "mews":
            command = [f"{self.binaries}/{self.daemon}", "serve", "--config", str(config)]
        else:
            command = ["garage", "-c", str(config), "server"]
        if self.store == "mews" and self.memory_max and not self.cgroup:
            # Nothing enforces this limit, but the daemon sizes its buffers by it.
            pretend = f'mount -t tmpfs none /sys/fs/cgroup && echo {self.memory_max} > /sys/fs/cgroup/memory.max && exec "$@"'
            command = ["unshare", "--mount", "sh", "-c", pretend, "sh", *command]
        with node.log.open("a") as log:
            node.process = process = subprocess.Popen([*prefix_command(node.site), *command], env=self.environment,
                                                      stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        if self.cgroup:
            self.cgroup.add_process(node.name, process.pid)
        started = wait_until(lambda: process.poll() is not None or self.read_health(node), START_MAX)
        if not started or process.poll() is not None:
            raise RuntimeError(f"node {node.name} did not start: {node.log.read_text()[-500:]}")
        node.id = next(iter(self.call_admin(node, "GetNodeInfo?node=self")["success"]))

    def form(self, primary_zone: str | None = None) -> None:
        """Starts the nodes, and creates the layout, the key and a bucket that is also a website."""
        first = self.first
        for node in self.nodes.values():
            self.start_node(node)
        require(lambda: self.count_reachable_nodes(first) == len(self.nodes), "the nodes are not connected")
        roles: list[object] = [{"id": node.id, "zone": node.site, "tags": [], "capacity": None if node.name == "g" else 10**11}
                               for node in self.nodes.values()]
        self.call_admin(first, "UpdateClusterLayout", {"roles": roles})
        if primary_zone:
            self.run_mews(first, "--admin", f"http://{self.lan_address(first, ADMIN)}", "--token", SECRET,
                          "layout", "config", "--primary-zone", primary_zone)
        self.call_admin(first, "ApplyClusterLayout", {"version": 1})
        require(lambda: self.read_health(first) == "healthy", "the new cluster is not healthy")
        bucket = self.call_admin(first, "CreateBucket", {"globalAlias": BUCKET})["id"]
        self.add_key(KEY)
        self.call_admin(first, f"UpdateBucket?id={bucket}", {"websiteAccess": {"enabled": True, "indexDocument": "index.html"}})
        require(lambda: all(self.request_s3(node, "PUT", "ready", b"x", 10)[0] == 200 for node in self.nodes.values()), "writes still fail")

    def add_key(self, access_key: str) -> None:
        bucket = self.call_admin(self.first, f"GetBucketInfo?globalAlias={BUCKET}")["id"]
        permissions = dict(read=True, write=True, owner=True)
        self.call_admin(self.first, "ImportKey", {"accessKeyId": access_key, "secretAccessKey": SECRET, "name": f"{BUCKET}-{access_key[-6:]}"})
        self.call_admin(self.first, "AllowBucketKey", {"bucketId": bucket, "accessKeyId": access_key, "permissions": permissions})

    def run_mews(self, node: Node, *arguments: str) -> str:
        command = [*prefix_command(f"{node.site}-lan"), f"{self.binaries}/mews", *arguments]
        done = subprocess.run(command, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        if done.returncode:
            raise RuntimeError(f"mews failed: {done.stderr or done.stdout}")
        return done.stdout

    def request_http(self, node: Node, api: int, method: str, path: str, headers: dict[str, str], body: bytes, timeout: float,
                     remote_site: str | None = None) -> tuple[int, bytes]:
        """Status 0 means no answer."""
        namespace, address = self.find_route(node, api, remote_site)
        with enter_namespace(namespace):
            client = socket.socket()
        with client, closing(http.client.HTTPConnection(address)) as connection:
            try:
                client.settimeout(max(0.001, timeout))
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                client.connect((connection.host, connection.port))
                connection.sock = client
                # A server may refuse a request before it has read the body.
                with suppress(BrokenPipeError, ConnectionResetError):
                    connection.request(method, path, body, headers)
                response = connection.getresponse()
                return response.status, response.read()
            except (OSError, http.client.HTTPException):
                return 0, b""

    def request_s3(self, node: Node, method: str, key: str, body: bytes, timeout: float, remote_site: str | None = None,
                   access_key: str = KEY) -> tuple[int, bytes]:
        """Sends one request, without retries. An empty key names the bucket."""
        path = f"/{BUCKET}/{key}".rstrip("/")
        headers = sign_request(method, self.lan_address(node, S3), path, access_key)
        return self.request_http(node, S3, method, path, headers, body, timeout, remote_site)

    def put_object(self, node: Node, key: str, size: int) -> None:
        """Writes an object that a scenario needs before it begins."""
        require(lambda: self.request_s3(node, "PUT", key, os.urandom(size), START_MAX)[0] == 200, f"a PUT of {size} bytes still fails")

    def request_admin(self, node: Node, path: str, body: object = None) -> tuple[int, bytes]:
        method, data = ("GET", b"") if body is None else ("POST", json.dumps(body).encode())
        return self.request_http(node, ADMIN, method, path, {"authorization": f"Bearer {SECRET}"}, data, 30)

    def call_admin(self, node: Node, call: str, body: object = None) -> Any:
        until = time.monotonic() + START_MAX
        status, answer = self.request_admin(node, f"/v2/{call}", body)
        # A new cluster refuses changes until its first sync is complete.
        while status == 503 and body is not None and time.monotonic() < until:
            time.sleep(1)
            status, answer = self.request_admin(node, f"/v2/{call}", body)
        if status != 200:
            raise RuntimeError(f"{call} failed at node {node.name}: {status or 'no answer'} {answer.decode()}")
        return json.loads(answer)

    def read_health(self, node: Node) -> str | None:
        with suppress(RuntimeError):
            return str(self.call_admin(node, "GetClusterHealth")["status"])
        return None

    def count_reachable_nodes(self, node: Node) -> int:
        return int(self.call_admin(node, "GetClusterHealth")["connectedNodes"])

    def count_objects(self, node: Node) -> int:
        """The objects in the node's own database."""
        statistics = self.call_admin(node, "GetNodeStatistics?node=self")["success"][node.id]
        if self.store == "mews":
            return int(statistics["objects"])
        found = re.search(r"(?m)^\s*object\s+(\d+)", statistics["freeform"])
        if not found:
            raise RuntimeError(f"the statistics of node {node.name} have no object table: {statistics}")
        return int(found[1])

    def count_job_failures(self) -> int:
        """Failures of background jobs on all nodes, since their start."""
        answers = [self.call_admin(node, "ListWorkers?node=self", {})["success"] for node in self.nodes.values()]
        return sum(worker["errors"] for answer in answers for workers in answer.values() for worker in workers)

    def count_log_warnings(self) -> int:
        return sum(len(re.findall(r"(?m)^.{0,40}\b(?:WARN|ERROR)\b", node.log.read_text(errors="replace"))) for node in self.nodes.values())
