"""The scenarios of `lines` in which the homes have very different lines."""

import os
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from statistics import median

from cluster import Cluster, Node, require, wait_until
from report import short
from scenario import HOMES, MB, Run, Scenario, format_bytes, format_seconds, format_transfer_time, report_upload, upload_object, wait_for_copies
from sites import OVERHEAD, Line

FIBRE, CABLE, DSL = Line(200, 200), HOMES["a"], Line(1, 16, queue=0.4)
DISTANT = Line(20, 100, delay=0.125 - CABLE.delay)
MOBILE = Line(5, 30, jitter=0.08, queue=0.4)
UNEQUAL_HOMES = {"a": CABLE, "b": Line(10, 50), "c": DSL}
SIZE, SMALL_SIZE = 60 * MB, 20_000
# The time for new connections to measure their round trips.
CONNECT_SECONDS = 10


def write_three_copies(size: int, run: Run) -> None:
    body, before = os.urandom(size), run.network.count_bytes("a")[0]
    run.start_clock()
    failure = upload_object(run, run.cluster.first, body)
    report_upload(run, failure)
    if not failure:
        wait_for_copies(run, size, [])
    sent = run.network.count_bytes("a")[0] - before
    run.report(f"{format_bytes(sent)} sent", sent_bytes=sent)


def measure_third_copy(size: int, run: Run) -> None:
    run.start_cluster()
    write_three_copies(size, run)


def measure_delay(run: Run) -> None:
    """Reports the median queue of the home that suffers more, from the beginning of a PUT to its third copy."""
    run.start_cluster()
    samples = [run.network.measure_queues()]
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write_three_copies, SIZE, run)
        while not writing.done():
            time.sleep(0.5)
            samples.append(run.network.measure_queues())
        writing.result()
    up, down = (max(median(sample[site][direction] for sample in samples) for site in "bc") for direction in range(2))
    run.notes.insert(0, f"{format_seconds(up)} up, {format_seconds(down)} down")
    run.figures.update(uplink_delay_seconds=up, downlink_delay_seconds=down)


def fill_cluster(run: Run, count: int, size: int) -> None:
    """Stores three copies of each object, while the lines are unlimited."""
    cluster = run.cluster
    cluster.form()
    with ThreadPoolExecutor(8 if size < MB else 1) as pool:
        list(pool.map(lambda number: cluster.put_object(cluster.first, f"old-{number}", size), range(count)))
    require(lambda: all(cluster.nodes[name].count_stored_bytes() >= count * size for name in "abc"), "copies are missing", 300)


def limit_gateway_lines(cluster: Cluster) -> None:
    gateway = cluster.nodes["g"]
    # The restart ends the connections that know the unlimited lines.
    gateway.stop()
    cluster.network.limit_lines()
    cluster.start_node(gateway)
    require(lambda: cluster.count_reachable_nodes(gateway) == len(cluster.nodes), "the gateway is not connected")
    time.sleep(CONNECT_SECONDS)


def measure_restore(run: Run) -> None:
    cluster, gateway = run.cluster, run.cluster.nodes["g"]
    fill_cluster(run, 1, SIZE)
    limit_gateway_lines(cluster)
    before = {site: run.network.count_bytes(site)[0] for site in "abc"}
    run.start_clock()
    # A socket's timeout does not limit a download that trickles. The thread ends with this process.
    download = ThreadPoolExecutor(1).submit(cluster.request_s3, gateway, "GET", "old-0", b"", run.remaining)
    try:
        status, body = download.result(run.remaining)
    except TimeoutError:
        status, body = 0, b""
    report_upload(run, None if (status, len(body)) == (200, SIZE) else f"status {status}, {len(body)} bytes")
    sent = {site: run.network.count_bytes(site)[0] - before[site] for site in before}
    run.report(f"{' + '.join(short(count / MB) for count in sent.values())} MB sent", sent_bytes=sent)


def replace_data_disk(run: Run, node: Node) -> None:
    data = node.folder / "data"
    if run.cluster.store == "mews":
        shutil.rmtree(data)
        data.mkdir()
        subprocess.run([run.cluster.binaries / "mewsd", "init-disk", "--force", data], check=True)
    else:
        # Garage starts only with its marker file.
        for folder in data.glob("??"):
            shutil.rmtree(folder)


def measure_heal(count: int, size: int, run: Run) -> None:
    """C starts with its metadata and an empty data disk."""
    cluster, node, total = run.cluster, run.cluster.nodes["c"], count * size
    fill_cluster(run, count, size)
    # After a kill, Mews would restore small blocks from its journal.
    node.stop(is_graceful=True)
    replace_data_disk(run, node)
    run.network.limit_lines()
    before = run.network.count_bytes("c")[1]
    run.start_clock()
    cluster.start_node(node)
    if cluster.store == "garage":
        require(lambda: cluster.count_reachable_nodes(node) == len(cluster.nodes), "C is not connected")
        if errors := cluster.call_admin(node, "LaunchRepairOperation?node=self", {"repairType": "blocks"})["error"]:
            raise RuntimeError(f"the repair did not start: {errors}")
    # The traffic comes first, because a count of thousands of files takes CPU time from the nodes.
    is_done = wait_until(lambda: run.network.count_bytes("c")[1] - before >= total and node.count_stored_bytes() >= total, run.remaining)
    seconds, received = run.elapsed, run.network.count_bytes("c")[1] - before
    report_upload(run, None if is_done else "blocks are missing")
    stored = node.count_stored_bytes()
    mbit = stored * 8 / 1e6 / seconds
    run.report(f"{format_bytes(stored)} at {short(mbit)} Mbit/s", stored_bytes=stored, mbit=mbit)
    run.report(f"{format_bytes(received)} received", received_bytes=received)


def list_unequal_scenarios() -> dict[str, Scenario]:
    parents = {"a": FIBRE, "b": DSL, "c": DSL}

    def define_small_heal(count: int, place: str, line: Line) -> Scenario:
        return Scenario(f"heal of {count:,} × 20 KB{place}", format_transfer_time(count * SMALL_SIZE, 2 * CABLE.up),
                        partial(measure_heal, count, SMALL_SIZE), lines={**HOMES, "c": line})

    return {
        "fibre-dsl": Scenario("fibre writes 60 MB to two DSL homes: third copy", format_transfer_time(SIZE, DSL.down),
                              partial(measure_third_copy, SIZE), lines=parents),
        "dsl-delay": Scenario("delay in a DSL home meanwhile", "0 ms", measure_delay, lines=parents),
        "third-copy": Scenario("cable, cable, VDSL, 100 MB: third copy", format_transfer_time(100 * MB, CABLE.up),
                               partial(measure_third_copy, 100 * MB)),
        "restore": Scenario("restore of 60 MB from uplinks of 20, 10 and 1 Mbit/s",
                            format_transfer_time(SIZE, sum(line.up for line in UNEQUAL_HOMES.values())),
                            measure_restore, lines={**UNEQUAL_HOMES, "g": FIBRE}, nodes="a b c g"),
        "heal-small": define_small_heal(6000, "", HOMES["c"]),
        "heal-far": define_small_heal(1500, ", 250 ms away", DISTANT),
        "heal-jitter": Scenario("heal of 60 MB under 80 ms of jitter", f"{short(MOBILE.down / OVERHEAD)} Mbit/s",
                                partial(measure_heal, 6, SIZE // 6), lines={**HOMES, "c": MOBILE}),
    }
