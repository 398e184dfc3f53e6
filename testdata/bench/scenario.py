"""The parts that all scenarios of `lines` share."""

import argparse
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster import Cluster, Node, wait_until
from report import short
from sites import OVERHEAD, Line, Network

MB = 10**6
HOMES = {"a": Line(20, 100), "b": Line(20, 100), "c": Line(5, 50)}


@dataclass
class Run:
    """One scenario with one store. `notes` make up its cell in the table; `figures` go into the JSON file."""

    args: argparse.Namespace
    folder: Path
    network: Network
    cluster: Cluster
    notes: list[str] = field(default_factory=list)
    figures: dict[str, Any] = field(default_factory=dict)
    began: float = 0

    def report(self, note: str, **figures: object) -> None:
        self.notes.append(note)
        self.figures.update(figures)

    def start_cluster(self, primary_zone: str | None = None) -> None:
        # Limit first, so that TCP never learns the rate of an unlimited line.
        self.network.limit_lines()
        self.cluster.form(primary_zone)

    def start_clock(self) -> None:
        self.began = time.monotonic()

    @property
    def elapsed(self) -> float:
        return time.monotonic() - self.began

    @property
    def remaining(self) -> float:
        return max(0, float(self.args.limit) - self.elapsed)


@dataclass
class Scenario:
    title: str
    allowed: str
    measure: Callable[[Run], None]
    client: str | None = None
    lines: dict[str, Line] = field(default_factory=HOMES.copy)
    nodes: str = "a b c"


def format_bytes(count: float) -> str:
    return f"{short(count / 1e9)} GB" if count >= 1e9 else f"{short(count / MB)} MB"


def format_seconds(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else f"{short(seconds)} s"


def format_transfer_time(size: float, mbit: float) -> str:
    return format_seconds(size * OVERHEAD * 8 / (mbit * 1e6))


def wait_for_copies(run: Run, size: int, health_nodes: list[Node], has_objects: Callable[[], bool] = lambda: True) -> None:
    """Waits until each node stores `size` bytes. Reports a health of "healthy" before that."""
    claims: list[tuple[float, int]] = []

    def check_copies() -> bool:
        # Health first: data that is missing afterwards was also missing at the time of the claim.
        healthy = any(run.cluster.read_health(node) == "healthy" for node in health_nodes)
        missing = sum(max(0, size - node.count_stored_bytes()) for node in run.cluster.nodes.values())
        run.figures["missing_bytes"] = missing
        if not missing and has_objects():
            return True
        if healthy:
            claims.append((run.elapsed, missing))
        return False

    if wait_until(check_copies, run.remaining):
        run.report(f"3 copies after {format_seconds(run.elapsed)}", copies_seconds=run.elapsed)
    else:
        run.report(f"3 copies take **over {run.args.limit} s** ({format_bytes(run.figures['missing_bytes'])} missing)", copies_seconds=None)
    if claims:
        (first, missing), last = claims[0], claims[-1][0]
        run.report(f'"healthy" too early from {first:.0f} to {last:.0f} s, with {format_bytes(missing) if missing else "objects"} missing',
                   healthy_too_early={"first_seconds": first, "last_seconds": last, "missing_bytes": missing})
    elif health_nodes:
        run.report('never "healthy" too early', healthy_too_early=None)


def upload_object(run: Run, node: Node, body: bytes) -> str | None:
    """Sends a single PUT. Returns the reason of a failure."""
    status = run.cluster.request_s3(node, "PUT", "upload", body, run.remaining)[0]
    return None if status == 200 else f"status {status}" if status else "no answer"


def report_upload(run: Run, failure: str | None) -> None:
    if not failure:
        run.report(format_seconds(run.elapsed), seconds=run.elapsed)
    elif run.remaining:
        run.report(f"**failed after {format_seconds(run.elapsed)}** ({failure})", seconds=None)
    else:
        run.report(f"**over {run.args.limit} s**", seconds=None)
