"""The parts of `ranges`. Each function `measure_…` runs in a worker of its own."""

import itertools
import os
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import geometric_mean, mean, median

import stores
from cluster import S3, WEB, Cluster, require
from device import create_image, mount_image, read_counters
from loopback import parse_counters
from readers import FILE_BYTES, KIB, LARGE_CONSECUTIVE, MIB, MULTIPART, PATTERNS, SMALL_SCATTERED, Client, Pattern
from scenario import HOMES
from servers import addresses, prepare_garage, prepare_mews, prepare_minio, quickstart, running, warm_up
from sites import Line, Network, run_batch
from stores import Contender, Store, start_single_node
from turns import FILL_SETTLE_MAX
from unequal import FIBRE, UNEQUAL_HOMES, limit_gateway_lines
from visitors import RATE, Endpoint, File, Listener, SlowClient, check_bytes, invent_file, route_addresses, run_clients
from workers import exit_with_parent

ROUNDS = 3
NODE_ROUNDS, RANGES_PER_TURN = 5, 100
# Ends a row of a store that fetches a block for each range.
GATEWAY_ROW_SECONDS = 15
QUIET_BYTES_PER_SECOND = 10_000
SEEK_SECONDS, DISK_RATE = 0.008, 150e6
# The downloads of this crowd need several times the memory that such a node has for them.
MEMORY, LISTENERS = 256 * MIB, 150
ARRIVAL_SECONDS, CROWD_SECONDS = 10, 40
# Longer than the silence after which a download gives its memory back.
PAUSE_SECONDS = 12

# Values by their unit: "seconds", "cpu", "line" or "disk".
Figures = dict[str, float]
# Figures by the name of their row.
Rows = dict[str, Figures]


def list_patterns(is_mews: bool) -> list[Pattern]:
    """The peers would process 2.6 GB to build the multipart object."""
    return [pattern for pattern in PATTERNS if is_mews or not pattern.is_multipart]


def take_turn(store: Store, pattern: Pattern, file: File, number: int) -> Figures:
    def read_usage() -> Figures:
        return {"cpu": store.read_cpu_seconds(), "disk": parse_counters(Path(f"/proc/{store.nodes[0].pid}/io").read_text())["rchar"]}

    client = Client(store.address, bucket=stores.BUCKET)
    starts = (start for seed in itertools.count() for start in pattern.list_starts(file, seed))
    before = read_usage()
    for start in itertools.islice(starts, number * RANGES_PER_TURN, (number + 1) * RANGES_PER_TURN):
        client.time_range(file, start, pattern.length, pattern.is_multipart)
    return {unit: (value - before[unit]) / RANGES_PER_TURN for unit, value in read_usage().items()}


def measure_node(programs: dict[str, str], folder: Path) -> dict[str, Rows]:
    """All stores run at once, and take turns."""
    exit_with_parent()
    run_batch("ip", "link set lo up")
    peers = {"garage": prepare_garage, "minio": prepare_minio}
    results: dict[str, Rows] = {name: {} for name in programs}
    with ExitStack() as stack:
        contenders = [Contender("", name, program, peers.get(name, prepare_mews), True) for name, program in programs.items()]
        servers = {each.name: stack.enter_context(start_single_node(each, str(folder))) for each in contenders}
        for pattern in PATTERNS:
            names = [name for name in servers if pattern in list_patterns(name not in peers)]
            files = {}
            for name in names:
                client = Client(servers[name].address, bucket=stores.BUCKET)
                files[name] = pattern.create_file(client)
                client.time_range(files[name], 0, FILE_BYTES, pattern.is_multipart)
                servers[name].wait_until_idle(FILL_SETTLE_MAX)
            rounds = [{name: take_turn(servers[name], pattern, files[name], number) for name in names} for number in range(NODE_ROUNDS)]
            for name in names:
                results[name][pattern.name] = {unit: median(each[name][unit] for each in rounds) for unit in ("cpu", "disk")}
    return results


@dataclass
class Setup:
    """One store in one part."""

    store: str
    binaries: Path
    folder: Path
    network: Network | None = None

    def start_cluster(self, lines: dict[str, Line]) -> Cluster:
        self.network = Network(lines, 0, "cubic", batch_seconds=0.002)
        exit_with_parent()
        cluster = Cluster(self.store, self.binaries, self.folder, self.network, list(lines), None, MEMORY)
        cluster.form()
        return cluster

    def start_gateway(self, files: list[File], homes: dict[str, Line] = HOMES) -> Cluster:
        cluster = self.start_cluster({**homes, "g": FIBRE})
        for file in files:
            connect(cluster, "a").upload_file(file)
        prepare_gateway(cluster)
        return cluster


def connect(cluster: Cluster, site: str = "g") -> Client:
    return Client(cluster.lan_address(cluster.nodes[site], S3), f"{site}-lan")


def wait_until_quiet(cluster: Cluster, site: str = "g") -> int:
    """Returns the bytes on the site's line so far, in both directions. Hedged requests and prefetches outlast their client."""
    counts = [sum(cluster.network.count_bytes(site))]

    def is_quiet() -> bool:
        time.sleep(1)
        counts.append(sum(cluster.network.count_bytes(site)))
        return counts[-1] - counts[-2] < QUIET_BYTES_PER_SECOND

    require(is_quiet, "the line is still busy")
    return counts[-1]


def prepare_gateway(cluster: Cluster) -> None:
    """Limits the lines once each home has all blocks. A first download lets the gateway measure them."""
    file = invent_file("first", 8 * MIB)
    connect(cluster, "a").upload_file(file)
    require(lambda: len({cluster.nodes[site].count_stored_bytes() for site in HOMES}) == 1, "copies are missing")
    limit_gateway_lines(cluster)
    connect(cluster).time_download(file)
    wait_until_quiet(cluster)


def read_over_lines(cluster: Cluster, site: str, pattern: Pattern, file: File) -> Figures:
    client = connect(cluster, site)
    before = wait_until_quiet(cluster, site)
    times = []
    for start in pattern.list_starts(file):
        times.append(client.time_range(file, start, pattern.length, pattern.is_multipart))
        if sum(times) > GATEWAY_ROW_SECONDS:
            break
    return {"line": (wait_until_quiet(cluster, site) - before) / len(times), "seconds": mean(times)}


def measure_gateway(setup: Setup) -> Rows:
    cluster = setup.start_cluster({**HOMES, "g": FIBRE})
    files = {}
    for pattern in list_patterns(setup.store == "mews"):
        size = FILE_BYTES if pattern.is_scattered else max(MIB, 64 * pattern.length)
        files[pattern] = pattern.create_file(connect(cluster, "a"), size)
    prepare_gateway(cluster)
    rows = {pattern.name: read_over_lines(cluster, "g", pattern, file) for pattern, file in files.items()}
    if MULTIPART in files:
        rows["the same, at a home with a copy"] = read_over_lines(cluster, "a", MULTIPART, files[MULTIPART])
    return rows


def invent_files(size: int, count: int = ROUNDS, is_compressible: bool = False) -> list[File]:
    """Each round needs another file, or the gateway's cache would answer."""
    return [invent_file(f"file-{size}-{number}", size, is_compressible) for number in range(count)]


def measure_mount(setup: Setup) -> Rows:
    files = invent_files(8 * MIB)
    client = connect(setup.start_gateway(files))
    times = [sum(client.time_range(file, start, LARGE_CONSECUTIVE.length) for start in LARGE_CONSECUTIVE.list_starts(file)) for file in files]
    return {"a mount reads 8 MiB in ranges of 128 KiB": {"seconds": median(times)}}


def measure_readers(setup: Setup) -> Rows:
    readers, length = 24, 64 * KIB
    # More rounds, because the time varies with the blocks that the slow home sends.
    files = invent_files(12 * MIB, 9)
    cluster = setup.start_gateway(files)

    def time_reader(file: File, number: int) -> float:
        client = connect(cluster)
        first = random.Random(number).randrange(file.size - 2 * MIB)
        return sum(client.time_range(file, start, length) for start in range(first, first + 2 * MIB, length))

    with ThreadPoolExecutor(readers) as pool:
        times = [mean(pool.map(time_reader, [file] * readers, range(readers))) for file in files]
    return {f"{readers} readers at different positions of one file": {"seconds": median(times)}}


def measure_disk(setup: Setup) -> Rows:
    """Calculates the time of a hard disk from the requests to a loop device, as if each needed a seek."""
    exit_with_parent()
    run_batch("ip", "link set lo up")
    image, disk = setup.folder / "image", setup.folder / "disk"
    disk.mkdir()
    create_image(image)
    files = invent_files(FILE_BYTES)
    at = addresses(4)

    @contextmanager
    def start_node() -> Iterator[Client]:
        with mount_image(image, disk), running(quickstart(setup.binaries / "mewsd", disk / "store", at), at[0]):
            warm_up(at[0])
            yield Client(at[0], bucket=stores.BUCKET)

    def time_cold_download(client: Client, file: File) -> float:
        evict_files(disk / "store/data")
        before = read_counters(disk)
        client.time_download(file)
        used = {name: count - before[name] for name, count in read_counters(disk).items()}
        if used["read sectors"] * 512 < file.size:
            raise RuntimeError("the download came from a cache")
        return used["reads"] * SEEK_SECONDS + used["read sectors"] * 512 / DISK_RATE

    with start_node() as client:
        for file in files:
            client.upload_file(file)
    with start_node() as client:
        # Only the second download finds the hashes of the pieces, and so could read piece by piece.
        times = [max(time_cold_download(client, file) for _ in range(2)) for file in files]
    return {"a download of 20 MiB from a hard disk, calculated": {"seconds": median(times)}}


def evict_files(folder: Path) -> None:
    """Drops the folder's files from the page cache."""
    for path in filter(Path.is_file, folder.rglob("*")):
        with suppress(FileNotFoundError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def measure_restore(setup: Setup) -> Rows:
    indexes, packs = invent_files(6 * MIB), invent_files(28 * MIB)
    client = connect(setup.start_gateway(indexes + packs, UNEQUAL_HOMES))
    times = []
    for index, pack in zip(indexes, packs, strict=True):
        # Small loads must not spoil the gateway's estimates of the lines.
        for start in SMALL_SCATTERED.list_starts(index):
            client.time_range(index, start, SMALL_SCATTERED.length)
        times.append(client.time_download(pack))
    return {"a restore of 28 MiB from uplinks of 20, 10 and 1 Mbit/s": {"seconds": median(times)}}


def measure_downloads(setup: Setup) -> Rows:
    groups = [invent_files(size, 9) for size in (100_000, 300_000, 1_000_000, 2_000_000)]
    client = connect(setup.start_gateway([file for files in groups for file in files]))
    # In an arithmetic mean, the large files would hide a further round trip of the small ones.
    seconds = geometric_mean(median(map(client.time_download, files)) for files in groups)
    return {"a download of 100 kB to 2 MB": {"seconds": seconds}}


def run_crowd(cluster: Cluster, site: str, files: list[File], rate: int = RATE) -> float:
    """Returns the mean time that a listener needs, with its longest wait."""
    route_addresses(cluster.network, site)
    node = cluster.nodes[site]
    endpoint = Endpoint(f"{site}-lan", cluster.lan_address(node, S3), cluster.lan_address(node, WEB), None)
    start = time.monotonic()
    end = start + ARRIVAL_SECONDS + CROWD_SECONDS
    listeners: list[SlowClient] = [
        Listener(endpoint, number, files[number % len(files)], start + ARRIVAL_SECONDS * number / LISTENERS, (start, end), rate)
        for number in range(LISTENERS)
    ]
    if failures := [each.failure for each in run_clients(listeners) if each.failure]:
        raise RuntimeError(f"{len(failures)} listeners failed: {failures[0]}")
    return mean(end - each.arrival + each.lag for each in listeners)


def measure_compressed(setup: Setup) -> Rows:
    files = invent_files(8 * MIB, 15, is_compressible=True)
    cluster = setup.start_cluster({"a": FIBRE})
    for file in files:
        connect(cluster, "a").upload_file(file)
    if cluster.first.count_stored_bytes() > sum(file.size for file in files) / 2:
        raise RuntimeError("the node has not compressed the files")
    store = Store("", [node.process for node in cluster.nodes.values() if node.process])
    store.wait_until_idle(FILL_SETTLE_MAX)
    before = store.read_cpu_seconds()
    seconds = run_crowd(cluster, "a", files, 2 * RATE)
    return {f"{LISTENERS} slow readers of compressed files": {"seconds": seconds, "cpu": store.read_cpu_seconds() - before}}


def measure_listeners(setup: Setup) -> Rows:
    episode = invent_file("episode", 24 * MIB)
    cluster = setup.start_gateway([episode])
    before = wait_until_quiet(cluster)
    seconds = run_crowd(cluster, "g", [episode])
    return {f"{LISTENERS} listeners of one file": {"seconds": seconds, "line": wait_until_quiet(cluster) - before}}


def measure_resume(setup: Setup) -> Rows:
    episode, videos = invent_file("episode", 6 * MIB), invent_files(FILE_BYTES)
    cluster = setup.start_gateway([episode, *videos])
    clients = [connect(cluster) for _ in videos]
    for client in clients:
        client.limit_buffer()
    responses = [client.call("GET", video.name) for client, video in zip(clients, videos, strict=True)]
    times = []
    with ThreadPoolExecutor(1) as pool:
        crowd = pool.submit(run_crowd, cluster, "g", [episode])
        time.sleep(PAUSE_SECONDS)
        for response, video in zip(responses, videos, strict=True):
            began = time.monotonic()
            check_bytes(response.read(), video.contents)
            times.append(time.monotonic() - began)
        crowd.result()
    return {"a client pauses in a crowd, and then reads 20 MiB": {"seconds": median(times)}}
