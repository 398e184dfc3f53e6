"""Starts background jobs on the nodes of `loopback.py`, and waits for their end, for `housekeeping`, `large` and `terabytes`."""

import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from loopback import Clocks, Cluster, pause
from stores import call_admin

HOUR, DAY = 3600, 24 * 3600

# Their names in the Admin API.
REPAIRS = {"tables": "tables", "blocks": "blocks", "versions": "versions", "uploads": "uploads", "block-refs": "blockRefs",
           "counters": "counters", "objects": "objects", "encryption": "encryption", "rebalance": "rebalance"}

# Well below the timeouts between nodes.
UPTIME_STEP = 2
POLL_SECONDS = 0.5

# No object is due, so the pass reads all and removes none.
LIFECYCLE_RULE = (b"<LifecycleConfiguration><Rule><Filter></Filter><Status>Enabled</Status>"
                  b"<Expiration><Days>3650</Days></Expiration></Rule></LifecycleConfiguration>")

# Each piece of work is measured before the generator continues.
Steps = Iterator[tuple[str, Callable[[], object]]]


def call_nodes(cluster: Cluster, call: str, body: object) -> list[Any]:
    """Calls each node directly, so that no traffic between nodes results."""
    return [call_admin(node.admin, f"{call}?node=self", body)["success"][node.id] for node in cluster.nodes]


def list_workers(cluster: Cluster, name: str = "") -> list[dict[str, Any]]:
    workers = [worker for answer in call_nodes(cluster, "ListWorkers", {}) for worker in answer]
    return [worker for worker in workers if name in ("", worker["name"])]


def wait_until(cluster: Cluster, goal: str, is_reached: Callable[[], bool]) -> None:
    cluster.wait_for(goal, is_reached, interval=POLL_SECONDS)


def wait_for_jobs(cluster: Cluster, seconds_min: float = 0) -> None:
    until = time.monotonic() + seconds_min
    wait_until(cluster, "no job runs", lambda: all(each["state"] != "busy" for each in list_workers(cluster)) and time.monotonic() > until)


def list_waits(cluster: Cluster, job: str) -> list[float]:
    """The seconds until the job's next run on each node; 0 while it runs."""
    units = {"s": 1, "m": 60, "h": HOUR, "d": DAY}
    workers = (worker for answer in call_nodes(cluster, "ListWorkers", {}) for worker in answer if worker["name"] == job)
    texts = ("".join(line for line in worker["freeform"] if line.startswith("next run")) for worker in workers)
    return [sum(float(number) * units[unit] for number, unit in re.findall(r"([\d.]+) ?([smhd])", text)) for text in texts]


def skip_time(cluster: Cluster, clocks: Clocks, seconds: int) -> None:
    clocks.advance(date=seconds)
    if seconds >= DAY:
        call_nodes(cluster, "ConfirmNodeWarning", {"warning": "clock"})


def run_repair(cluster: Cluster, name: str) -> None:
    call_nodes(cluster, "LaunchRepairOperation", {"repairType": REPAIRS[name]})
    wait_for_jobs(cluster)


def run_scrub(cluster: Cluster, blocks_min: int) -> None:
    call_nodes(cluster, "LaunchRepairOperation", {"repairType": {"scrub": "start"}})
    wait_for_jobs(cluster, POLL_SECONDS)
    wait_until(cluster, "the scrub ends", lambda: all(worker["scrub"]["state"] == "complete" for worker in list_workers(cluster, "scrub")))
    if any(worker["scrub"]["checked"] < blocks_min for worker in list_workers(cluster, "scrub")):
        raise RuntimeError("the scrub has skipped blocks")


def list_timed_jobs(cluster: Cluster, clocks: Clocks) -> Steps:
    """No command starts these jobs, so the uptime runs fast until the next one is due."""
    def wait_for_run(job: str) -> None:
        wait_until(cluster, f"{job} has run", lambda: min(list_waits(cluster, job)) > 50)

    for job in ("uploads", "orphans", "lifecycle"):
        while min(list_waits(cluster, job)) > 2 * UPTIME_STEP:
            clocks.advance(uptime=UPTIME_STEP)
            pause(0.02)
        yield job, partial(wait_for_run, job)
