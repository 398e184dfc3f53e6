"""Simulates sites with household lines, for `lines` and `busy`.

The calling process is the router, so it needs network and mount namespaces of its own. A packet takes this path:

  client -- LAN -- nodes -- uplink (tbf on a TUN device) -- forwarder (delay, jitter, loss) -- downlink (tbf) -- nodes

Both queues are in the router. A queue on the sender's own interface would slow its sockets down, which a modem cannot do.
The forwarder replaces netem, which many kernels lack.
"""

import ctypes
import fcntl
import heapq
import itertools
import json
import multiprocessing
import os
import random
import re
import select
import socket
import struct
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

LATE_SECONDS, LATE_PERCENT_MAX = 0.01, 2
# Bytes on the line for each byte of TCP payload.
OVERHEAD = 1500 / 1448

CLONE_NEWNET, TUNSETIFF, IFF_TUN_NO_PI, SO_ATTACH_FILTER, ETH_P_ALL = 0x40000000, 0x400454CA, 0x1001, 26, 3
FIN, SYN, RST, PSH, ACK = 0x01, 0x02, 0x04, 0x08, 0x10
LIBC = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True)
class Line:
    """Rates are in Mbit/s, and times in seconds. A packet has the delay of both its lines, and a random share of their jitter."""

    up: float
    down: float
    delay: float = 0.0075
    jitter: float = 0
    queue: float = 0.2


def run_batch(tool: str, commands: str, namespace: str | None = None) -> None:
    """Runs commands of `ip` or `tc`, one on each line."""
    options = ["-n", namespace] if namespace else []
    done = subprocess.run([tool, *options, "-batch", "-"], input=commands.strip() + "\n", capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{tool} failed: {done.stderr.strip()}")


def prefix_command(namespace: str) -> list[str]:
    # `ip netns exec` would mount /sys again, without the cgroups.
    return ["nsenter", f"--net=/run/netns/{namespace}"]


@contextmanager
def enter_namespace(namespace: str) -> Iterator[None]:
    """Moves only the calling thread. Sockets that it opens meanwhile stay in the namespace."""
    with open("/proc/thread-self/ns/net") as home, open(f"/run/netns/{namespace}") as target:
        if LIBC.setns(target.fileno(), CLONE_NEWNET):
            raise RuntimeError(f"cannot enter {namespace}: {os.strerror(ctypes.get_errno())}")
        try:
            yield
        finally:
            LIBC.setns(home.fileno(), CLONE_NEWNET)


class Network:
    """Each site has two namespaces: SITE for its nodes, and SITE-lan for its clients. Lines are unlimited until `limit_lines`."""

    def __init__(self, lines: dict[str, Line], loss_percent: float, congestion: str | None, batch_seconds: float = 0.001) -> None:
        self.lines = lines
        self.batch_seconds = batch_seconds
        self.numbers = {site: number for number, site in enumerate(lines, 1)}
        self.tuns: dict[int, int] = {}
        # Forwarded packets, and the late ones among them.
        self.packets = multiprocessing.RawArray("q", 2)
        # A flag for each site number. The forwarder shares this memory.
        self.behind_cgnat = multiprocessing.RawArray("b", 256)
        # On a private mount, the names collide with no other run and vanish with this process.
        os.makedirs("/run/netns", exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run/netns"], check=True)
        for name, value in (("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/default/rp_filter", "0")):
            Path("/proc/sys/net/ipv4", name).write_text(value)
        # Router solicitations would count as traffic.
        with suppress(FileNotFoundError):
            Path("/proc/sys/net/ipv6/conf/default/disable_ipv6").write_text("1")
        for site in lines:
            self.add_site(site, congestion)
        multiprocessing.get_context("fork").Process(target=self.forward_packets, args=(loss_percent / 100,), daemon=True).start()

    def add_site(self, site: str, congestion: str | None) -> None:
        number = self.numbers[site]
        self.tuns[number] = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self.tuns[number], TUNSETIFF, struct.pack("16sH22x", f"tun-{site}".encode(), IFF_TUN_NO_PI))
        run_batch("ip", f"""
            netns add {site}
            netns add {site}-lan
            link add line-{site} type veth peer name wan netns {site}
            address add 10.{number}.0.1/24 dev line-{site}
            link set line-{site} up
            link set tun-{site} txqueuelen 10000 up
            route add default dev tun-{site} table {number}
        """)
        run_batch("ip", f"""
            link add lan type veth peer name lan netns {site}-lan
            address add {self.public_address(site)}/24 dev wan
            address add {self.lan_address(site)}/24 dev lan
            link set lo up
            link set wan up
            link set lan up
            route add default via 10.{number}.0.1 {f"congctl {congestion}" if congestion else ""}
        """, site)
        run_batch("ip", f"address add 192.168.{number}.2/24 dev lan\nlink set lo up\nlink set lan up", f"{site}-lan")

    def public_address(self, site: str) -> str:
        return f"10.{self.numbers[site]}.0.2"

    def lan_address(self, site: str) -> str:
        return f"192.168.{self.numbers[site]}.1"

    def limit_lines(self) -> None:
        for site, line in self.lines.items():
            for device, mbit in ((f"tun-{site}", line.up), (f"line-{site}", line.down)):
                rate = mbit * 1e6 / 8
                # A burst of 4 ms makes up for late timers.
                burst, queue = max(3100, rate * 0.004), rate * line.queue
                run_batch("tc", f"qdisc add dev {device} root tbf rate {rate * 8:.0f}bit burst {burst:.0f} limit {queue:.0f}")
            run_batch("ip", f"rule add iif line-{site} table {self.numbers[site]}")

    def cut_line(self, site: str) -> None:
        """Drops the site's packets in both directions, without an ICMP error."""
        run_batch("ip", f"rule add iif line-{site} priority 1 blackhole\nrule add iif tun-{site} priority 1 blackhole")

    def enable_cgnat(self, site: str) -> None:
        """Drops new connections to the site. Addresses are not translated."""
        self.behind_cgnat[self.numbers[site]] = 1

    def count_bytes(self, site: str) -> tuple[int, int]:
        """The bytes that a site has sent and received, with TCP/IP headers. Packets that its uplink drops do not count."""
        fields = Path("/proc/thread-self/net/dev").read_text().split(f"tun-{site}:")[1].split()
        return int(fields[8]), int(fields[0])

    def measure_queues(self) -> dict[str, tuple[float, float]]:
        """The seconds that a packet would now wait at each site's uplink and downlink."""
        queues = json.loads(subprocess.check_output(["tc", "-statistics", "-json", "qdisc", "show"]))
        mbit = {queue["dev"]: queue["backlog"] * 8 / 1e6 for queue in queues if queue["kind"] == "tbf"}
        return {site: (mbit[f"tun-{site}"] / line.up, mbit[f"line-{site}"] / line.down) for site, line in self.lines.items()}

    def measure_late_percent(self) -> float:
        """The share of packets that the forwarder delayed too long, because the machine was overloaded."""
        return float(100 * self.packets[1] / max(1, self.packets[0]))

    def forward_packets(self, loss: float) -> None:
        # Busy nodes must not lengthen the round trip.
        with suppress(PermissionError):
            os.setpriority(os.PRIO_PROCESS, 0, -10)
        lines = {self.tuns[self.numbers[site]]: line for site, line in self.lines.items()}
        tuns, order = list(lines), itertools.count()
        flying: list[tuple[float, int, int, bytes]] = []
        last_due = dict.fromkeys(itertools.product(tuns, tuns), 0.0)

        def delay_packet(now: float, source: int, target: int, packet: bytes) -> None:
            up, down = lines[source], lines[target]
            due = now + up.delay + down.delay + random.random() * (up.jitter + down.jitter)
            # A radio link keeps the order of packets. TCP would take a change of order for loss.
            last_due[source, target] = due = max(due, last_due[source, target])
            heapq.heappush(flying, (due, next(order), target, packet))

        while True:
            ready = select.select(tuns, [], [], max(0, flying[0][0] - time.monotonic()) if flying else None)[0]
            now = time.monotonic()
            for tun in ready:
                with suppress(BlockingIOError):
                    while True:
                        packet = os.read(tun, 2048)
                        # The second byte of the destination address is the site's number.
                        target = packet[17]
                        refused = self.behind_cgnat[target] and packet[9] == socket.IPPROTO_TCP and packet[33] & (SYN | ACK) == SYN
                        if target in self.tuns and not refused and random.random() >= loss:
                            delay_packet(now, tun, self.tuns[target], packet)
            while flying and flying[0][0] <= now:
                due, _, tun, packet = heapq.heappop(flying)
                os.write(tun, packet)
                self.packets[0] += 1
                self.packets[1] += now - due > LATE_SECONDS
            # Batches need far less CPU time than one wake-up for each packet.
            time.sleep(self.batch_seconds)


class RequestCounter:
    """Counts the HTTP requests from a namespace to a port. It reads packets, because most clients do not report their retries."""

    def __init__(self, namespace: str, port: int) -> None:
        self.port, self.requests = port, 0
        self.failures: Counter[str] = Counter()
        # For each request without an answer: its beginning, the side that closed the connection, and the seconds until then.
        self.unanswered: list[tuple[str, str, float]] = []
        # Classic BPF: keep the packets that end a connection or a write, or that begin a request or a response.
        words = [int.from_bytes(word) for word in (b"HTTP", b"PUT ", b"POST", b"GET ", b"HEAD", b"DELE")]
        code = [
            (0x30, 0, 0, 33),  # ldb: TCP flags
            (0x45, len(words) + 5, 0, FIN | RST | PSH),  # jset
            (0x30, 0, 0, 32),  # ldb: TCP header length
            (0x74, 0, 0, 2),  # rsh
            (0x54, 0, 0, 0x3C),  # and
            (0x07, 0, 0, 0),  # tax
            (0x40, 0, 0, 20),  # ld: first word of the payload
            *((0x15, len(words) - 1 - at, int(word == words[-1]), word) for at, word in enumerate(words)),  # jeq
            (0x06, 0, 0, 256),  # ret: keep
            (0x06, 0, 0, 0),  # ret: drop
        ]
        program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in code))
        with enter_namespace(namespace):
            self.capture = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
        self.capture.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(code), ctypes.addressof(program)))
        self.capture.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
        self.capture.bind(("lan" if namespace.endswith("-lan") else "wan", ETH_P_ALL))
        threading.Thread(target=self.read_packets, daemon=True).start()

    def read_packets(self) -> None:
        waiting: dict[int, tuple[str, float]] = {}
        seen: set[tuple[int, int]] = set()
        while True:
            packet = self.capture.recv(256)
            if packet[0] != 0x45 or packet[9] != socket.IPPROTO_TCP:
                continue
            source, target, sequence = struct.unpack_from("!HHI", packet, 20)
            if self.port not in (source, target):
                continue
            client, payload = target if source == self.port else source, packet[20 + (packet[32] >> 4) * 4:]
            if (request := re.match(rb"[A-Z]{3,6} /[\w./-]*", payload)) and (client, sequence) not in seen:
                seen.add((client, sequence))
                waiting[client] = request[0].decode(), time.monotonic()
                self.requests += 1
            # Mews may have sent the beginning of a status line ahead, as heartbeats.
            elif source == self.port and client in waiting and (status := re.match(rb"(?:.*100 Continue\r\n\r\n)?[HTP/1. ]*([2-5]\d\d) ", payload)):
                del waiting[client]
                # Clients provoke 403, 404 and 409 when they probe for buckets and objects.
                if int(status[1]) >= 400 and int(status[1]) not in (403, 404, 409):
                    self.failures[status[1].decode()] += 1
            if packet[33] & (FIN | RST) and client in waiting:
                name, began = waiting.pop(client)
                self.unanswered.append((name, "server" if source == self.port else "client", time.monotonic() - began))
                self.failures["no answer"] += 1
