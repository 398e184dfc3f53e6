"""Nodes behind a proxy that delays each byte, for the scripts beside this file. It does not simulate the limit of TCP's window."""

import queue
import secrets
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from servers import KEY, SECRET, START_MAX, addresses, output, program

TOKEN = secrets.token_hex(32)

# The bucket of `mews bench`.
BUCKET = "mews-bench"


def start_thread(work: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


def pass_bytes(source: socket.socket, sink: socket.socket, delay: float, observe: Callable[[bytes], None] | None = None) -> None:
    """Passes bytes on after `delay` seconds. `observe` sees each piece when it arrives."""
    pieces: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def deliver() -> None:
        with suppress(OSError), sink:
            while (piece := pieces.get())[1]:
                time.sleep(max(0, piece[0] - time.monotonic()))
                sink.sendall(piece[1])
            # Closing alone sends no FIN while the other direction reads from this socket.
            sink.shutdown(socket.SHUT_RDWR)

    start_thread(deliver)
    with suppress(OSError):
        while received := source.recv(1 << 20):
            if observe:
                observe(received)
            pieces.put((time.monotonic() + delay, received))
    pieces.put((0, b""))


def run_proxy(listener: socket.socket, target: str, delay: float, observe: Callable[[bytes], None] | None = None) -> None:
    """`observe` sees the bytes that clients send."""
    host, port = target.split(":")
    while True:
        near, _ = listener.accept()
        try:
            far = socket.create_connection((host, int(port)))
        except ConnectionRefusedError:
            # The node has not started yet. The other one tries again.
            near.close()
            continue
        for source, sink in ((near, far), (far, near)):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            start_thread(pass_bytes, source, sink, delay, observe if source is near else None)


def configure_node(home: Path, delay: float, peers: list[str], copies: int) -> tuple[list[str], str, str]:
    """Configures a node behind a proxy, and adds that to `peers`. Returns its command, and its addresses for S3 and admin."""
    listener = socket.create_server(("127.0.0.1", 0))
    rpc, s3, admin = addresses(3)
    start_thread(run_proxy, listener, rpc, delay)
    public = f"127.0.0.1:{listener.getsockname()[1]}"
    home.mkdir()
    (home / "mews.toml").write_text(f"""
        metadata_dir = "{home}/meta"
        data_dir = "{home}/data"
        replication_factor = {copies}
        rpc_bind_addr = "{rpc}"
        rpc_public_addr = "{public}"
        bootstrap_peers = {peers}
        rpc_secret = "{TOKEN}"
        s3_api = {{ api_bind_addr = "{s3}" }}
        admin = {{ api_bind_addr = "{admin}", admin_token = "{TOKEN}" }}
    """)
    peers.append(public)
    return [program("mewsd"), "serve", "--config", str(home / "mews.toml")], s3, admin


def build_command(admin: str, *arguments: str) -> list[str]:
    """`mews` for the node with this Admin API."""
    return [program("mews"), "--admin", f"http://{admin}", "--token", TOKEN, *arguments]


def run_mews(admin: str, *arguments: str) -> str:
    return str(output(build_command(admin, *arguments)))


def form_cluster(admin: str, size: int, is_gateway: bool) -> None:
    """Gives each of `size` nodes a zone, and creates the bucket. With `is_gateway`, the node with this Admin API stores nothing."""

    def list_nodes() -> list[str]:
        with suppress(RuntimeError):
            return [line.split()[0] for line in run_mews(admin, "status", "--verbose").splitlines() if line.split()[3:4] == ["up"]]
        return []

    until = time.monotonic() + START_MAX
    while len(list_nodes()) < size:
        if time.monotonic() > until:
            sys.exit(f"the nodes did not connect:\n{run_mews(admin, 'status')}")
        time.sleep(0.5)
    own = run_mews(admin, "node", "id").strip()
    for name in list_nodes():
        role = ["--gateway"] if is_gateway and own.startswith(name) else ["--capacity", "10G"]
        run_mews(admin, "layout", "assign", name, "--zone", name, *role)
    run_mews(admin, "layout", "apply", "--wait")
    run_mews(admin, "key", "import", KEY, SECRET, "--name", "bench")
    run_mews(admin, "bucket", "create", BUCKET)
    run_mews(admin, "bucket", "allow", BUCKET, "--key", "bench", "--read", "--write", "--owner")
