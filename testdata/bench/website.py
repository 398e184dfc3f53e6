"""One row of `crowd`: starts a server, and measures it without and with the crowd."""

import fcntl
import math
import multiprocessing
import os
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from typing import Any

import visitors
from cluster import BUCKET, S3, S3_TLS, WEB, WEB_TLS, Cluster, require
from jobs import DAEMONS, MEMORY
from sites import Line, Network, prefix_command
from visitors import Endpoint, File, Listener, PausedViewer, Phone, SlowClient, StalledVisitor, invent_file, sleep_until

LISTENERS = {"1GiB": 500, "256MiB": 125}
PHONES = {"1GiB": 100, "256MiB": 25}
# At the faster pace, the clients' own handshakes would make them late.
ARRIVAL_SECONDS, TLS_ARRIVAL_SECONDS = 10, 25
STALLED_VISITORS, STALLED_SECONDS = 250, 15
VIEWERS, PAUSED_VIEWERS = 20, 200
# The variants that count loaded bytes, and the blocks that each client reads meanwhile. In the time of a whole number of blocks,
# each client crosses the same number of block boundaries, wherever it has begun.
COUNTED_BLOCKS = {"files": 2, "gateway": 2, "paused": 10}
# Before the count, the clients use up the bytes that the server has loaded at their arrival.
SETTLE_SECONDS = 15

EPISODE = File("episode.mp3", visitors.EPISODE_BYTES)
PICTURE = File("picture.jpg", 500_000)
LARGE_BYTES = 10_000_000
DOCUMENT = File("document.pdf", LARGE_BYTES, offset=1)
BASELINE_ROUNDS, ROUND_PAUSE = 10, 2


@dataclass(frozen=True)
class Row:
    server: str
    memory: str
    variant: str | None

    @property
    def name(self) -> str:
        return "-".join(filter(None, (self.server, self.memory, self.variant)))

    @property
    def store(self) -> str:
        return "mews" if self.server in DAEMONS else self.server


def time_request(send: Callable[[File], None], file: File) -> float:
    """A failed request takes for ever."""
    began = time.monotonic()
    try:
        send(file)
    except (OSError, HTTPException) as error:
        print(f"{file.name}: {error}", file=sys.stderr, flush=True)
        return math.inf
    return time.monotonic() - began


def sum_matches(pattern: str, text: str) -> float:
    return sum(map(float, re.findall(pattern, text, re.MULTILINE)))


class Website:
    """The clients are in the server's LAN. No line has a limit or a delay."""

    def __init__(self, row: Row, binaries: Path, folder: Path) -> None:
        self.row, self.folder = row, folder
        sites = "abcg" if row.variant == "gateway" else "a"
        self.network = Network(dict.fromkeys(sites, Line(math.inf, math.inf)), 0, "cubic")
        self.site = sites[-1]
        tls_files = self.create_certificate() if row.variant == "https" else None
        # nginx uses only the addresses of this cluster.
        self.cluster = Cluster(row.store, binaries, folder, self.network, list(sites), None, MEMORY[row.memory],
                               DAEMONS.get(row.server, ""), tls_files)
        self.node = self.cluster.nodes[self.site]
        s3, web = (self.cluster.lan_address(self.node, api) for api in ((S3_TLS, WEB_TLS) if tls_files else (S3, WEB)))
        self.endpoint = Endpoint(f"{self.site}-lan", s3, web, tls_files[0] if tls_files else None)
        visitors.route_addresses(self.network, self.site)

    def create_certificate(self) -> tuple[Path, Path]:
        certificate, key = self.folder / "certificate.pem", self.folder / "key.pem"
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=crowd",
                        "-addext", f"subjectAltName=IP:{self.network.lan_address(self.site)}", "-out", certificate, "-keyout", key], check=True)
        return certificate, key

    def start_nginx(self) -> None:
        """Debian's settings, with more connections and without the access log. Uploads use WebDAV, which ignores their signatures."""
        root, tls_files = self.node.folder, self.cluster.tls_files
        (root / BUCKET).mkdir(parents=True)
        certificate = "ssl_certificate {}; ssl_certificate_key {};".format(*tls_files) if tls_files else ""
        protocol = "ssl" if tls_files else ""
        (root / "nginx.conf").write_text(f"""
            daemon off;
            user root;
            pid {root}/pid;
            worker_processes auto;
            events {{ worker_connections 2048; }}
            http {{
                sendfile on;
                tcp_nopush on;
                access_log off;
                client_max_body_size 0;
                client_body_temp_path {root}/uploads;
                ssl_protocols TLSv1.3;
                {certificate}
                server {{ listen {self.endpoint.s3} {protocol}; root {root}; dav_methods PUT; }}
                server {{ listen {self.endpoint.web} {protocol}; root {root}/{BUCKET}; }}
            }}
        """)
        self.node.process = subprocess.Popen([*prefix_command(self.site), "nginx", "-e", "stderr", "-c", root / "nginx.conf"])
        require((root / "pid").exists, "nginx has not started", 20)

    @contextmanager
    def take_turn(self) -> Iterator[None]:
        """Rows overlap, but only one at a time sends fast requests."""
        with self.folder.with_name("turn").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield

    def time_fast_requests(self) -> dict[str, float]:
        return {
            "read": time_request(self.endpoint.download_file, DOCUMENT),
            "picture": time_request(self.endpoint.visit_file, PICTURE),
            "upload": time_request(self.endpoint.upload_file, invent_file(f"upload-{time.monotonic_ns()}", LARGE_BYTES)),
        }

    def read_process_files(self, name: str) -> list[str]:
        """This file in /proc, of the server and its workers."""
        process = self.node.process
        if not process or process.poll() is not None:
            raise RuntimeError("the server has exited")
        workers = subprocess.run(["pgrep", "--parent", str(process.pid)], capture_output=True, text=True).stdout.split()
        return [Path(f"/proc/{pid}/{name}").read_text() for pid in (process.pid, *workers)]

    def read_memory(self) -> tuple[float, float]:
        """In MiB: the server's anonymous memory, and the received, queued and reserved bytes of its sockets."""
        anonymous = sum_matches(r"^RssAnon:\s*(\d+)", "".join(self.read_process_files("status")))
        sockets = subprocess.check_output([*prefix_command(self.site), "ss", "--tcp", "--memory", "--numeric"], text=True)
        return anonymous / 2**10, sum_matches(r"[(,][rwf](\d+)", sockets) / 2**20

    def count_cpu_seconds(self) -> float:
        ticks = sum(int(field) for stat in self.read_process_files("stat") for field in stat.split()[13:15])
        return ticks / os.sysconf("SC_CLK_TCK")

    def count_loaded_bytes(self) -> float:
        """The bytes from files, or at a gateway from other nodes."""
        if self.row.store == "nginx":
            return 0
        if self.row.variant == "gateway":
            return sum_matches(r"^ *wan: *(\d+)", self.read_process_files("net/dev")[0])
        # The kernel's count also includes any read that the server's own metrics miss.
        return sum_matches(r"^rchar: (\d+)", self.read_process_files("io")[0])

    def watch_server(self, begin: float, end: float) -> dict[str, float]:
        samples = []

        def sample_memory(until: float) -> None:
            while time.monotonic() < until:
                samples.append(self.read_memory())
                sleep_until(min(until, time.monotonic() + 1))

        at_arrival = self.count_loaded_bytes()
        sample_memory(begin)
        loaded, cpu_seconds = self.count_loaded_bytes(), self.count_cpu_seconds()
        sample_memory(end)
        anonymous, sockets = max(samples, key=sum)
        return {"anonymous_mib": anonymous, "socket_mib": sockets, "loaded_bytes": self.count_loaded_bytes() - loaded,
                "earlier_loaded_bytes": loaded - at_arrival, "cores": (self.count_cpu_seconds() - cpu_seconds) / (end - begin)}

    def plan_crowd(self, episodes: list[File]) -> list[SlowClient]:
        # The crowd's process needs a moment to start.
        start = time.monotonic() + 0.5
        if self.row.variant == "stalled":
            window = (start + 0.5, start + STALLED_SECONDS)
            return [StalledVisitor(self.endpoint, number, EPISODE, start, window) for number in range(STALLED_VISITORS)]
        complete = start + (TLS_ARRIVAL_SECONDS if self.row.variant == "https" else ARRIVAL_SECONDS)
        window = (complete, complete + visitors.PHOTO_SECONDS)
        rate = visitors.VIDEO_RATE if self.row.variant == "paused" else visitors.RATE
        if self.row.variant in COUNTED_BLOCKS:
            settled = complete + SETTLE_SECONDS
            window = (settled, settled + COUNTED_BLOCKS[self.row.variant] * visitors.BLOCK_BYTES / rate)
        groups: dict[type[SlowClient], list[File]] = {Listener: episodes}
        if self.row.variant == "paused":
            groups[PausedViewer] = [EPISODE] * PAUSED_VIEWERS
        else:
            groups[Phone] = [invent_file(f"photo-{number}.jpg", visitors.PHOTO_BYTES) for number in range(PHONES[self.row.memory])]
        clients: list[SlowClient] = []
        for kind, files in groups.items():
            for index, file in enumerate(files):
                arrival = start + (complete - start) * index / len(files)
                clients.append(kind(self.endpoint, len(clients), file, arrival, window, rate if kind is Listener else visitors.RATE))
        return clients

    def time_rounds(self, begin: float, end: float) -> list[dict[str, float]]:
        rounds = []
        sleep_until(begin)
        while True:
            with self.take_turn():
                if time.monotonic() > end:
                    break
                times = self.time_fast_requests()
            # A long round also counts for those that it has displaced, or a percentile would hide a stall.
            seconds = min(sum(times.values()), end - begin)
            rounds += [times] * math.ceil(seconds / ROUND_PAUSE)
            time.sleep(ROUND_PAUSE)
        if not rounds:
            raise RuntimeError("other rows left no turn for fast requests; use --jobs 1")
        return rounds

    def measure(self) -> dict[str, Any]:
        if self.row.store == "nginx":
            self.start_nginx()
        else:
            self.cluster.form()
        episodes = [EPISODE] * LISTENERS[self.row.memory]
        if self.row.variant == "files":
            episodes = [invent_file(f"episode-{number}.mp3", visitors.OWN_FILE_BYTES) for number in range(len(episodes))]
        if self.row.variant == "paused":
            episodes = [invent_file(f"video-{number}.mp4", visitors.VIDEO_BYTES) for number in range(VIEWERS)]
        # Fast requests would add to the loaded bytes.
        counts_loads = self.row.variant in COUNTED_BLOCKS
        with self.take_turn():
            for file in {PICTURE, DOCUMENT, EPISODE, *episodes}:
                self.endpoint.upload_file(file)
            alone = [] if counts_loads else [self.time_fast_requests() for _ in range(BASELINE_ROUNDS)]
        clients = self.plan_crowd(episodes)
        window = clients[0].window
        # In this process, the crowd would delay the fast requests.
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process, ThreadPoolExecutor(1) as thread:
            crowd = process.submit(visitors.run_clients, clients)
            server = thread.submit(self.watch_server, *window)
            crowded = [] if counts_loads else self.time_rounds(*window)
        return {"alone": alone, "crowded": crowded, **server.result(), **summarize_clients(crowd.result())}


def summarize_clients(clients: list[SlowClient]) -> dict[str, Any]:
    def list_lags(kind: type[SlowClient]) -> list[float]:
        return [math.inf if each.failure else each.lag for each in clients if isinstance(each, kind)]

    return {
        "listener_lags": list_lags(Listener),
        "phone_lags": list_lags(Phone),
        "received_bytes": sum(each.bytes_in_window for each in clients if isinstance(each, Listener)),
        "all_received_bytes": sum(each.moved_bytes for each in clients if type(each) is Listener),
        "oversleep": max(each.oversleep for each in clients),
        "failures": Counter(f"{type(each).__name__}: {each.failure}" for each in clients if each.failure),
    }
