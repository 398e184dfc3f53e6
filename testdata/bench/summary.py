"""The short tables of `run`: Mews divided by its peers and by another build, and the work of the device."""

from dataclasses import dataclass
from statistics import median

from report import markdown
from turns import CLUSTER, DEVICE, LARGE, SYNCED, UNSYNCED, Results, Round

BASELINE = "Mews (baseline)"
CPU, RATE, PEAK = "server_cpu_us_per_operation", "operations_per_second", "peak"


@dataclass(frozen=True)
class Comparison:
    group: str
    row: str
    peer: str
    peer_group: str


HEADLINES = [
    Comparison(LARGE, "large-get", "Garage", LARGE),
    Comparison(LARGE, "large-head", "Garage", LARGE),
    Comparison(CLUSTER, "cluster-get", "Garage", CLUSTER),
    Comparison(SYNCED, "put-1k", "Garage", UNSYNCED),
    Comparison(CLUSTER, "cluster-put", "Garage", CLUSTER),
    Comparison(LARGE, "large-list", "Garage", LARGE),
    Comparison(CLUSTER, "cluster-list", "Garage", CLUSTER),
    Comparison(SYNCED, "get-16m", "MinIO", SYNCED),
    Comparison(SYNCED, "put-16m", "MinIO", SYNCED),
]


def find_turns(rounds: list[Round], row: str) -> list[Round]:
    """The result of a row in each round. Results of older versions of the script have no IDs."""
    return [turn for each in rounds for turn in each["rows"] if turn.get("id") == row]


def format_ratio(ours: list[Round], theirs: list[Round], field: str) -> str:
    """The median of the rounds' ratios: both values of a round saw about the same machine."""
    ratios = [one[field] / other[field] for one, other in zip(ours, theirs, strict=False) if other[field]]
    return f"{median(ratios):.2f}" if ratios else "-"


def format_quotient(ours: list[Round], theirs: list[Round], field: str) -> str:
    """The ratio of the medians, so that the documentation's ratios agree with its other tables."""
    divisor = median(turn[field] for turn in theirs) if theirs else 0
    return f"{median(turn[field] for turn in ours) / divisor:.2f}" if ours and divisor else "-"


def name_row(group: str, turn: Round) -> str:
    return f"{turn['name']}, three nodes" if group == CLUSTER else str(turn["name"])


def format_headlines(results: Results) -> str:
    """Empty if none of these rows was measured."""
    builds = [name for name in ("Mews (smol)", BASELINE) if any(name in stores for stores in results.values())]
    head = ["Mews, divided by its peer", "peer", "CPU time", "operations per second", *(f"CPU time of {name}" for name in builds)]
    lines = []
    for each in HEADLINES:
        stores = results.get(each.group, {})
        ours = find_turns(stores.get("Mews", []), each.row)
        theirs = find_turns(results.get(each.peer_group, {}).get(each.peer, []), each.row)
        if ours and theirs:
            peer = f"{each.peer}, not synced" if theirs[0]["kind"] == "put" and not theirs[0]["synced"] else each.peer
            others = (format_quotient(find_turns(stores.get(name, []), each.row), theirs, CPU) for name in builds)
            lines.append([name_row(each.group, ours[0]), peer, format_quotient(ours, theirs, CPU), format_quotient(ours, theirs, RATE), *others])
    if not lines:
        return ""
    peaks = [f"{format_quotient(stores['Mews'], stores['Garage'], PEAK)} {where}"
             for group, where in ((SYNCED, "on one node"), (LARGE, "with the large bucket"), (CLUSTER, "on three nodes"))
             if {"Mews", "Garage"} <= (stores := results.get(group, {})).keys()]
    memory = f"\n\nMaximum memory of Mews, divided by that of Garage: {', '.join(peaks)}." if peaks else ""
    return f"{markdown([head, *lines])}{memory}"


def format_change(results: Results) -> str:
    """Mews divided by its other build. Empty without one."""
    lines = []
    for group, where in ((SYNCED, "one node"), (LARGE, "large bucket"), (CLUSTER, "three nodes")):
        new, old = (results.get(group, {}).get(name) for name in ("Mews", BASELINE))
        if new and old:
            for turn in new[0]["rows"]:
                ours, theirs = find_turns(new, turn["id"]), find_turns(old, turn["id"])
                lines.append([name_row(group, turn), format_ratio(ours, theirs, CPU), format_ratio(ours, theirs, RATE), ""])
            lines.append([f"all rows, {where}", "", "", format_ratio(new, old, PEAK)])
    return str(markdown([["Mews, divided by the baseline", "CPU time", "operations per second", "maximum memory"], *lines])) if lines else ""


def format_device(results: Results) -> str:
    """Empty if the device was not measured."""
    columns = {name: rounds[0] for name, rounds in results.get(DEVICE, {}).items()}
    if not columns:
        return ""
    names = next(iter(columns.values()))
    return str(markdown([["For each object", *columns], *([name, *(f"{counts[name]:.2f}" for counts in columns.values())] for name in names)]))
