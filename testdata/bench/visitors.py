"""The clients of `crowd` and `ranges`. All slow clients share one thread, so that they need little CPU time."""

import functools
import heapq
import ipaddress
import os
import random
import socket
import ssl
import time
from collections.abc import Callable, Generator
from dataclasses import dataclass
from http.client import HTTPException, HTTPResponse
from pathlib import Path
from typing import Any, TypeVar

from cluster import BUCKET, sign_request
from sites import Network, enter_namespace, run_batch

# Bytes per second: 128 kbit/s.
RATE = 16_000
STEP_BYTES = RATE // 2
# Larger buffers would hide a silent server from a slow client. Linux doubles this size.
SOCKET_BYTES = 8 << 10
TICK, TIMEOUT = 0.05, 20
WEBSITE_HOST = {"host": f"{BUCKET}.web"}
# Reserved for benchmarks. Each slow client has an address of its own.
ADDRESSES = ipaddress.ip_network("198.18.0.0/16")

BLOCK_BYTES = 1 << 20
EPISODE_BYTES = 30 * BLOCK_BYTES
OWN_FILE_BYTES = 4 * BLOCK_BYTES
# 2 Mbit/s.
VIDEO_RATE = 250_000
VIDEO_BYTES = 26 * BLOCK_BYTES
# More than the sockets hold, so a download that the server has closed fails.
RESUMED_BYTES = 256 << 10
# A phone fills one block, and then needs memory for another one.
PHOTO_BYTES = BLOCK_BYTES + 2 * STEP_BYTES
PHOTO_SECONDS = PHOTO_BYTES / RATE

# All incompressible files are slices of these bytes. Slices that begin at different offsets share no block.
NOISE = memoryview(os.urandom(EPISODE_BYTES))

T = TypeVar("T")
# Yields the time of its next turn.
Task = Generator[float, None, T]


@functools.cache
def invent_log() -> memoryview:
    """The counterpart of `NOISE` for compressible files."""
    draw = random.Random(0).getrandbits
    lines = (f"192.0.2.{draw(8)} [{1_700_000_000 + second}] method=GET path=/albums/{draw(10)} status=200 request={draw(64):016x} agent=Mozilla/5.0\n"
             for second in range(len(NOISE) // 100))
    return memoryview("".join(lines).encode())


@dataclass(frozen=True)
class File:
    name: str
    size: int
    offset: int = 0
    is_compressible: bool = False

    @property
    def contents(self) -> memoryview:
        source = invent_log() if self.is_compressible else NOISE
        return source[self.offset:self.offset + self.size]


def invent_file(name: str, size: int, is_compressible: bool = False) -> File:
    return File(name, size, random.randrange(len(NOISE) - size), is_compressible)


def route_addresses(network: Network, site: str) -> None:
    """Gives the addresses of the slow clients to the site's LAN."""
    run_batch("ip", f"route add local {ADDRESSES} dev lo", f"{site}-lan")
    run_batch("ip", f"route add {ADDRESSES} via 192.168.{network.numbers[site]}.2 congctl cubic", site)


@functools.cache
def load_tls_context(certificate: Path) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=certificate)


@dataclass(frozen=True)
class Endpoint:
    """A server, as its clients reach it. Each request has a new connection."""

    namespace: str
    s3: str
    web: str
    certificate: Path | None

    def connect(self, address: str, slow_number: int | None = None) -> socket.socket:
        """The socket of a slow client never blocks. With TLS, its first write does the handshake."""
        host, port = address.split(":")
        with enter_namespace(self.namespace):
            client = socket.socket()
        client.settimeout(TIMEOUT)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if slow_number is not None:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BYTES)
            client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BYTES)
            client.bind((str(ADDRESSES[slow_number + 1]), 0))
        client.connect((host, int(port)))
        if slow_number is not None:
            client.setblocking(False)
        if not self.certificate:
            return client
        return load_tls_context(self.certificate).wrap_socket(client, server_hostname=host, do_handshake_on_connect=False)

    def format_signed_head(self, method: str, file: File) -> bytes:
        path = f"/{BUCKET}/{file.name}"
        length = {"content-length": str(file.size)} if method == "PUT" else {}
        return format_head(method, path, sign_request(method, self.s3, path) | length)

    def upload_file(self, file: File) -> None:
        with self.connect(self.s3) as client:
            client.sendall(self.format_signed_head("PUT", file))
            client.sendall(file.contents)
            read_response(client)

    def download_file(self, file: File) -> None:
        with self.connect(self.s3) as client:
            client.sendall(self.format_signed_head("GET", file))
            check_bytes(read_response(client), file.contents)

    def visit_file(self, file: File) -> None:
        with self.connect(self.web) as client:
            client.sendall(format_head("GET", f"/{file.name}", WEBSITE_HOST))
            check_bytes(read_response(client), file.contents)


def format_head(method: str, path: str, headers: dict[str, str]) -> bytes:
    fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"{method} {path} HTTP/1.1\r\n{fields}\r\n".encode()


def check_status(status: int) -> None:
    if status >= 300:
        raise HTTPException(f"status {status}")


def check_bytes(received: bytes, expected: memoryview) -> None:
    # `==` would compare a memoryview byte by byte.
    if len(received) != len(expected) or not received.startswith(expected):
        raise HTTPException("wrong bytes")


def read_response(client: socket.socket) -> bytes:
    with HTTPResponse(client) as response:
        response.begin()
        check_status(response.status)
        return response.read()


def sleep_until(instant: float) -> None:
    time.sleep(max(0, instant - time.monotonic()))


@dataclass
class SlowClient:
    """Moves its bytes at its rate, and catches up after a delay. Times are those of `time.monotonic`."""

    endpoint: Endpoint
    number: int
    file: File
    arrival: float
    # The measured time, which ends with the crowd.
    window: tuple[float, float]
    rate: int = RATE
    moved_bytes: int = 0
    bytes_in_window: int = 0
    # The most seconds by which it was behind its rate, from before it connected.
    lag: float = 0
    # The most seconds by which its turn came late. That is no fault of the server.
    oversleep: float = 0
    failure: str | None = None

    @property
    def due(self) -> float:
        """The time for its next byte."""
        return self.arrival + self.moved_bytes / self.rate

    def transfer_file(self) -> Task[None]:
        raise NotImplementedError

    def retry_while_blocked(self, call: Callable[[Any], T], argument: object) -> Task[T]:
        while True:
            now = time.monotonic()
            self.lag = max(self.lag, now - self.due)
            if self.lag > TIMEOUT:
                raise TimeoutError("timed out")
            try:
                return call(argument)
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                yield now + TICK

    def send_bytes(self, client: socket.socket, rest: bytes | memoryview) -> Task[None]:
        while rest:
            count = yield from self.retry_while_blocked(client.send, rest)
            rest = rest[count:]

    def receive_bytes(self, client: socket.socket) -> Task[bytes]:
        received = yield from self.retry_while_blocked(client.recv, STEP_BYTES)
        if not received:
            raise HTTPException("cut off")
        return received

    def receive_head(self, client: socket.socket) -> Task[bytes]:
        """Returns the bytes after the head."""
        received = b""
        while b"\r\n\r\n" not in received:
            received += yield from self.receive_bytes(client)
        head, _, rest = received.partition(b"\r\n\r\n")
        check_status(int(head.split()[1]))
        return rest


class Listener(SlowClient):
    def transfer_file(self) -> Task[None]:
        begin, end = self.window
        # Scattered places, as if the listeners had arrived over a long time.
        start = random.Random(self.number).randrange(self.file.size // 3)
        expected = self.file.contents[start:]
        with self.endpoint.connect(self.endpoint.web, self.number) as client:
            yield from self.send_bytes(client, format_head("GET", f"/{self.file.name}", WEBSITE_HOST | {"range": f"bytes={start}-"}))
            received = yield from self.receive_head(client)
            while self.due < end:
                check_bytes(received, expected[self.moved_bytes:self.moved_bytes + len(received)])
                self.moved_bytes += len(received)
                if begin <= time.monotonic() < end:
                    self.bytes_in_window += len(received)
                yield self.due
                received = yield from self.receive_bytes(client)


class PausedViewer(Listener):
    """Pauses after the first bytes, and resumes after the measured time."""

    def transfer_file(self) -> Task[None]:
        with self.endpoint.connect(self.endpoint.web, self.number) as client:
            yield from self.send_bytes(client, format_head("GET", f"/{self.file.name}", WEBSITE_HOST))
            received = yield from self.receive_head(client)
            # The pause is no lag. The margin keeps these loads out of the server's last sample.
            self.arrival = self.window[1] + 2
            yield self.arrival
            while len(received) < RESUMED_BYTES:
                received += yield from self.receive_bytes(client)
                self.moved_bytes = len(received)
            check_bytes(received, self.file.contents[:len(received)])


class Phone(SlowClient):
    def transfer_file(self) -> Task[None]:
        with self.endpoint.connect(self.endpoint.s3, self.number) as client:
            yield from self.send_bytes(client, self.endpoint.format_signed_head("PUT", self.file))
            while step := self.file.contents[self.moved_bytes:self.moved_bytes + STEP_BYTES]:
                yield self.due
                yield from self.send_bytes(client, step)
                self.moved_bytes += len(step)
            # The server's kernel accepts bytes that the server does not read, so the answer counts too.
            yield from self.receive_head(client)


class StalledVisitor(SlowClient):
    def transfer_file(self) -> Task[None]:
        with self.endpoint.connect(self.endpoint.web, self.number) as client:
            yield from self.send_bytes(client, format_head("GET", f"/{self.file.name}", WEBSITE_HOST))
            yield self.window[1]


def run_clients(clients: list[SlowClient]) -> list[SlowClient]:
    """Runs all transfers to their end, and returns the clients with their results."""
    turns = sorted((client.arrival, client.number, client, client.transfer_file()) for client in clients)
    while turns:
        due, number, client, task = heapq.heappop(turns)
        while time.monotonic() < due:
            time.sleep(TICK)
        now = time.monotonic()
        client.oversleep = max(client.oversleep, now - due)
        try:
            # A late client catches up in one turn, or the handshakes of others would keep it behind.
            for next_due in task:
                if next_due > now:
                    heapq.heappush(turns, (next_due, number, client, task))
                    break
        except (OSError, HTTPException) as error:
            client.failure = str(error) or type(error).__name__
    return clients
