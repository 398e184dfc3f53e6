"""Tables for the documentation, for the scripts beside this file."""

import math
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "core/docs"
RESULTS = Path(__file__).resolve().with_name("results.md")


def short(number):
    return f"{number:.0f}" if number >= 100 else f"{number:.3g}"


def duration(micros):
    return f"{short(micros)} µs" if micros < 1000 else f"{short(micros / 1000)} ms"


def mebibytes(size):
    return f"{size:.0f} MiB"


def size(count):
    """A number of bytes, in a suitable unit."""
    power = min(3, int(math.log(max(count, 1), 1024)))
    return f"{short(count / 1024 ** power)} {('B', 'KiB', 'MiB', 'GiB')[power]}"


def format_bytes(count: float) -> str:
    """In decimal units. A difference from a control may be negative."""
    power = sum(abs(count) >= 999.5 * 1000**power for power in range(3))
    return f"{short(count / 1000**power)} {('B', 'kB', 'MB', 'GB')[power]}"


def markdown(lines):
    """A table that is also readable in a terminal. The first line is its head."""
    widths = [max(map(len, column)) for column in zip(*lines)]
    rule = ["-" * widths[0], *("-" * (width - 1) + ":" for width in widths[1:])]
    padded = ([cells[0].ljust(widths[0]), *map(str.rjust, cells[1:], widths[1:])] for cells in (lines[0], rule, *lines[1:]))
    return "\n".join(f"| {' | '.join(cells)} |" for cells in padded)


def document(name, text, page=RESULTS):
    """Replaces what the script of this name has written into the documentation."""
    page = DOCS / page
    begin, end = f"<!-- begin of testdata/bench/{name} -->\n", "<!-- end -->\n"
    before, rest = page.read_text().split(begin)
    page.write_text(f"{before}{begin}\n{text}\n\n{end}{rest.split(end, 1)[1]}")
