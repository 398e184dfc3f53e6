"""Turns the figures of `diskwork.py` into tables, for `terabytes`."""

import operator
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from background import HOUR
from diskwork import LARGE_BLOCK, Figures
from harddisk import Work
from report import format_bytes, markdown

# The figures of each measurement, at the smaller and the larger size.
Results = dict[str, list[Figures]]
# The function that formats each row of a table, for one size.
Rows = dict[str, Callable[[Figures], str]]

TERABYTES = (1, 4, 16)
BLOCKS_PER_TERABYTE = 1e12 / LARGE_BLOCK
SCRUB_DAYS = 30
# The upper end of the sizes in core/architecture/disks.md.
DATABASE_BYTES_PER_BLOCK = 900
# The requirement in core/docs/install.md. The daemon's memory does not grow with the store.
RAM_BYTES_MIN = 256 << 20

# The measurement, the job and the disk of each row.
JOBS = {
    "a whole scrub": ("scrub", "pass", "data"),
    "rebalance, old disk": ("scrub", "rebalance", "source"),
    "rebalance, new disk": ("scrub", "rebalance", "target"),
    "refill, sending node": ("scrub", "refill", "source"),
    "refill, receiving node": ("scrub", "refill", "target"),
    "search for orphans, data disk": ("chores", "orphans", "data"),
    "search for orphans, metadata disk": ("chores", "orphans", "meta"),
    "daily snapshot, data disk": ("chores", "snapshot", "data"),
    "daily snapshot, metadata disk": ("chores", "snapshot", "meta"),
}


def compute_work_per_block(sizes: list[Figures], job: str, disk: str) -> Work:
    """From the difference between both sizes, which cancels the 256 folders, and the inodes that a start has cached."""
    small, large = sizes
    added_blocks: int = large["blocks"] - small["blocks"]
    return (Work(**large[job][disk]) - Work(**small[job][disk])) / added_blocks


def compute_daily_seconds(results: Results) -> float:
    """The daily time of the data disk for each block, if the metadata is on an SSD."""
    scrub = compute_work_per_block(results["scrub"], "pass", "data").seconds
    return float(scrub / SCRUB_DAYS + sum(compute_work_per_block(results["chores"], job, "data").seconds for job in ("orphans", "snapshot")))


def compute_scrub_share(figures: Figures) -> float:
    return float(100 * figures["visited"]["bytes_per_second"] / figures["idle"]["bytes_per_second"])


def compute_download_share(figures: Figures) -> float:
    return float(100 * figures["download_beside"] / figures["download"])


def count_move_flushes(figures: Figures) -> float:
    return float(sum(figures["rebalance"][disk]["flushes"] for disk in ("source", "target")) / figures["blocks"])


@dataclass(frozen=True)
class Goal:
    title: str
    measurements: tuple[str, ...]
    read_figure: Callable[[Figures], float]
    # The comparison with the bound, which must hold at both sizes.
    compare: Callable[[float, float], bool]
    bound: float
    template: str

    def judge(self, results: Results) -> tuple[bool, str]:
        figures = [self.read_figure(each) for name in self.measurements for each in results[name]]
        worst = min(figures) if self.compare is operator.ge else max(figures)
        return self.compare(worst, self.bound), self.template.format(worst)


DELETIONS = ("deletion", "deletion three")
KEY_ORDERS = ("adjacent", "scattered")
GOALS = [
    Goal("a PUT during a mass deletion waits for under 200 seeks of reads", DELETIONS, lambda each: each["films"]["put_seeks"],
         operator.lt, 200, "{:.0f}"),
    Goal("no disk is `hung` meanwhile, and no PUT fails", DELETIONS, lambda each: each["films"]["is_hung"] + each["films"]["refusals"],
         operator.lt, 1, "{} errors"),
    Goal("a PUT beside `DeleteObjects` waits for under 200 seeks of reads", DELETIONS,
         lambda each: max(each[keys]["put_seeks"] for keys in KEY_ORDERS), operator.lt, 200, "{:.0f}"),
    Goal("no disk is `hung` meanwhile, and neither request fails", DELETIONS,
         lambda each: sum(each[keys]["is_hung"] + each[keys]["refusals"] for keys in KEY_ORDERS), operator.lt, 1, "{} errors"),
    Goal("the scrub keeps 20 % of its speed beside a light client", ("scrub",), compute_scrub_share, operator.ge, 20, "{:.0f} %"),
    Goal("a download keeps 60 % of its speed beside the scrub", ("scrub",), compute_download_share, operator.ge, 60, "{:.0f} %"),
    Goal("a start with an added disk examines no more files than a later one", ("chores",),
         lambda each: each["examined"]["added"] - each["examined"]["later"], operator.le, 0, "{:.0f} more"),
    Goal("a rebalance needs under 0.2 flushes for each block", ("scrub",), count_move_flushes, operator.lt, 0.2, "{:.2f}"),
    Goal("an undo sends under 200 bytes for each untouched object", ("undo",), lambda each: each["bytes_per_object"], operator.lt, 200, "{:.0f} B"),
]
DAILY_HOURS_MAX = 6


def judge_goals(results: Results) -> list[tuple[str, bool, str]]:
    """Omits the goals whose measurements have not run."""
    verdicts = [(goal.title, *goal.judge(results)) for goal in GOALS if results.keys() >= set(goal.measurements)]
    if results.keys() >= {"scrub", "chores"}:
        hours = compute_daily_seconds(results) * BLOCKS_PER_TERABYTE * TERABYTES[-1] / HOUR
        title = f"an idle node with {TERABYTES[-1]} TB uses its data disk for at most {DAILY_HOURS_MAX} hours a day, computed"
        verdicts.append((title, hours <= DAILY_HOURS_MAX, f"{hours:.1f} h"))
    return verdicts


def format_goals(verdicts: list[tuple[str, bool, str]]) -> str:
    rows = [[title, f"{'met' if is_met else '**missed**'}: {figure}"] for title, is_met, figure in verdicts]
    return str(markdown([["goal, in the worst case", "result"], *rows]))


def format_table(title: str, columns: dict[str, str], rows: Rows, results: Results) -> str:
    """`columns` has the heading of each measurement. A cell has both sizes."""
    columns = {name: heading for name, heading in columns.items() if name in results}
    if not columns:
        return ""
    lines = [[row, *(" / ".join(map(format_cell, results[name])) for name in columns)] for row, format_cell in rows.items()]
    return str(markdown([[title, *columns.values()], *lines]))


def format_figure(template: str, *path: str) -> Callable[[Figures], str]:
    def format_cell(figures: Any) -> str:
        for name in path:
            figures = figures[name]
        return template.format(figures)

    return format_cell


def format_job(title: str, sizes: list[Figures], job: str, disk: str) -> list[str]:
    """A row with the work of one disk for each block."""
    works = [Work(**figures[job][disk]) / figures["blocks"] for figures in sizes]
    counts = (" / ".join(f"{getattr(work, name):.3f}" for work in works) for name in ("read_seeks", "write_seeks", "flushes"))
    return [title, *counts, " / ".join(format_bytes(work.read_bytes + work.written_bytes) for work in works)]


def format_jobs(results: Results) -> str:
    rows = [format_job(title, results[name], job, disk) for title, (name, job, disk) in JOBS.items() if name in results]
    return str(markdown([["Mews, for each block", "seeks of reads", "seeks of writes", "flushes", "bytes"], *rows])) if rows else ""


def format_wait(case: str, figures: Figures) -> str:
    return f"{figures[case]['put_seeks']:,.0f} ({figures[case]['put_seconds']:.1f} s)"


def format_trouble(case: str, figures: Figures) -> str:
    found = {"`hung`": figures[case]["is_hung"], "503": figures[case]["refusals"]}
    return ", ".join(f"**{name}**" for name, count in found.items() if count) or "none"


def format_figures(results: Results) -> str:
    deletion: Rows = {
        "films: seeks during the worst PUT": partial(format_wait, "films"),
        "films: errors": partial(format_trouble, "films"),
        "films: seeks of the whole cleanup": format_figure("{:,.0f}", "films", "work", "read_seeks"),
        "films: flushes": format_figure("{:,.0f}", "films", "work", "flushes"),
        "films: bytes written": lambda each: format_bytes(each["films"]["work"]["written_bytes"]),
    }
    for case in KEY_ORDERS:
        deletion[f"{case} keys: seeks during the worst PUT"] = partial(format_wait, case)
        deletion[f"{case} keys: errors"] = partial(format_trouble, case)
        deletion[f"{case} keys: duration of `DeleteObjects`"] = format_figure("{:.1f} s", case, "seconds")
    scrub: Rows = {
        "scrub alone, MB/s": lambda each: f"{each['idle']['bytes_per_second'] / 1e6:.1f}",
        "scrub alone: seeks for each block": format_figure("{:.1f}", "idle", "work", "read_seeks"),
        "scrub beside the light client, MB/s": lambda each: f"{each['visited']['bytes_per_second'] / 1e6:.1f} ({compute_scrub_share(each):.0f} %)",
        "download alone, MB/s": lambda each: f"{each['download'] / 1e6:.1f}",
        "download beside the scrub, MB/s": lambda each: f"{each['download_beside'] / 1e6:.1f} ({compute_download_share(each):.0f} %)",
    }
    starts: Rows = {
        "peak memory during the daily jobs, MiB": format_figure("{:.0f}", "memory_mib"),
        "files that a start with an added disk examines": format_figure("{}", "examined", "added"),
        "files that a later start examines": format_figure("{}", "examined", "later"),
    }
    tables = [
        format_table("deletion", {"deletion": "Mews", "deletion three": "Mews, three nodes", "deletion garage": "Garage"}, deletion, results),
        format_table("scrub", {"scrub": "Mews", "scrub garage": "Garage"}, scrub, results),
        format_jobs(results),
        format_table("memory and starts", {"chores": "Mews"}, starts, results),
        format_table("undo", {"undo": "one change a day", "undo changed": "1 % of the objects change each day"},
                     {"bytes for each untouched object": format_figure("{:,.0f}", "bytes_per_object")}, results),
    ]
    return "\n\n".join(filter(None, tables))


def format_duration(seconds: float) -> str:
    hours = seconds / HOUR
    if hours < 1:
        return f"{seconds / 60:.0f} min"
    return f"{hours / 24:.1f} days" if hours >= 48 else f"{hours:.{int(hours < 10)}f} h"


def format_advice(results: Results) -> str:
    """Scales the disks' time for one block up to whole nodes."""
    scrub = compute_work_per_block(results["scrub"], "pass", "data").seconds
    rebalance, refill = ([compute_work_per_block(results["scrub"], job, disk).seconds for disk in ("source", "target")]
                         for job in ("rebalance", "refill"))
    metadata = sum(compute_work_per_block(results["chores"], job, "meta").seconds for job in ("orphans", "snapshot"))
    seconds_per_block = {
        "a full scrub, without clients": scrub,
        "refilling a new disk from another node, over a fast network": max(refill),
        # A rebalance either reads or writes.
        "moving the data to another disk of the node": sum(rebalance),
        "daily work of an idle data disk": compute_daily_seconds(results),
        "additional daily work if the metadata is on a hard disk": metadata,
    }
    blocks = [count * BLOCKS_PER_TERABYTE for count in TERABYTES]
    return str(markdown([
        ["computed, for the data of one node", *(f"{count} TB" for count in TERABYTES)],
        ["metadata database", *(f"{count * DATABASE_BYTES_PER_BLOCK / 1e9:.1f} GB" for count in blocks)],
        ["RAM, with the metadata on an SSD", *(f"{RAM_BYTES_MIN >> 20} MiB" for _ in blocks)],
        ["RAM that also caches the whole database", *(f"{(RAM_BYTES_MIN + count * DATABASE_BYTES_PER_BLOCK) / 1e9:.1f} GB" for count in blocks)],
        *([title, *(format_duration(seconds * count) for count in blocks)] for title, seconds in seconds_per_block.items()),
    ]))
