"""Compares the manual's samples of output with real runs.

A block that is marked `console` has commands after `$ `, each with its output, in which a line `[...]` stands for omitted lines.
A block that is marked `text` is an excerpt of an output.
"""

import difflib
import itertools
import re
import socket
from dataclasses import dataclass

from manual_terminal import QUESTION

OMISSION = "[...]"
LANGUAGES = ("console", "text")

# Remarks that only the test causes, because its programs are debug builds and its machines share the loopback interface.
TEST_REMARKS = [
    r"This build is unoptimised, .*\n",
    r"Note: an unoptimised build runs on .*\n",
    r"(?<=Everything is safe) if the zones fail independently",
    r" The nodes .* seem to be in one place, so they may fail together\.",
]

DURATION = r"\d+(?:\.\d+)? (?:µs|ms|s|min|h|d)\b(?: \d+ (?:s|min|h)\b)?"
MACHINES = ["home", "parents", "office", re.escape(socket.gethostname())]
# The values that differ between runs, in the order in which they are masked. Counts are not among them.
VALUES = [
    ("TIME", r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z| UTC)?"),
    ("AGE", rf"\((?:in {DURATION}|{DURATION} ago)\)"),
    ("DURATION", DURATION),
    ("ID", r"\bmews1-[\w-]+|\b(?:GK)?[0-9a-f]{8,}\b"),
    # A build without Git has no commit.
    ("", r" \(\w+\)(?= is running)"),
    ("ADDRESS", r"(?:https?://)?(?:\b\d+(?:\.\d+){3}|\w+\.example\.org|ntfy\.sh)(?::\d+)?"),
    ("PATH", r"(?<![\w/])\.?/[\w.-]+(?:/[\w.-]+)*(?<!\.)"),
    # The last form is that of `aws s3 ls`.
    ("SIZE", r"\b\d+(?:\.\d+)?(?: [kKMGT]?i?B(?:/s)?|[MGT])\b|(?<=^TIME )\d+(?= )"),
    ("NAME", rf"\b(?:{'|'.join(MACHINES)})\b"),
]


def mask_lines(text):
    """The lines of an output, without the values that differ between runs and the column widths that depend on them."""
    text = re.sub(r"(?<=\S) +", " ", text)
    for placeholder, pattern in VALUES:
        text = re.sub(pattern, placeholder, text, flags=re.M)
    lines = [line.rstrip() for line in text.strip("\n").splitlines()]
    # A table of nodes is sorted by their names.
    return [line for is_row, group in itertools.groupby(lines, is_node_row) for line in (sorted(group) if is_row else group)]


def is_node_row(line):
    return line.startswith("NAME ") and not line.endswith(".")


def find_difference(sample, output):
    """A diff of the sample and the real output, or an empty text if the sample is true. All pages are compared by this function."""
    for remark in TEST_REMARKS:
        output = re.sub(remark, "", output)
    expected, real = mask_lines(sample), mask_lines(output)
    pattern = "".join(r"(?:.*\n)*" if line == OMISSION else re.escape(f"{line}\n") for line in expected)
    if re.fullmatch(pattern, "".join(f"{line}\n" for line in real)):
        return ""
    return "\n".join(difflib.unified_diff(expected, real, "the manual", "the real run", lineterm="")) + f"\nThe real output:\n{output}"


@dataclass(frozen=True)
class Step:
    command: str
    output: str

    def list_answers(self):
        """What the user has typed after each question."""
        return re.findall(rf"^{QUESTION}(\S+)$", self.output, re.M)


@dataclass(frozen=True)
class Sample:
    page: str
    language: str
    text: str

    def list_steps(self):
        if self.language == "text":
            return [Step("", f"{OMISSION}\n{self.text}{OMISSION}\n")]
        assert self.text.startswith("$ "), f"this sample of {self.page} does not begin with a command:\n{self.text}"
        return [Step(*part.split("\n", 1)) for part in re.split(r"^\$ ", self.text, flags=re.M)[1:]]

    def join_commands(self):
        return "".join(f"{step.command}\n" for step in self.list_steps())

    def compare(self, *outputs):
        """Takes the real output of each command."""
        for step, output in zip(self.list_steps(), outputs, strict=True):
            difference = find_difference(step.output, output)
            assert not difference, f"a sample of {self.page} is wrong: {step.command}\n{difference}"
        COMPARED.add(self)


COMPARED = set()


def assert_all_compared(samples):
    left = "".join(f"\n{sample.page}:\n{sample.text}" for sample in samples if sample not in COMPARED)
    assert not left, f"no test compares these samples with a real run:{left}"


def check_comparison():
    """Other values leave a sample true, but any other change makes it false."""
    sample = 'home has 2 objects (5.9 MiB) in /mnt/usb since 2026-01-31T09:14:02Z (3 min ago):\n  "cat.jpg"\nDone.\n'
    output = 'office has 2 objects (12 B) in ./usb since 2027-12-01T10:00:00Z (1 h 0 min ago):\n  "cat.jpg"\nDone.\n'
    assert not find_difference(sample, output)
    assert not find_difference(sample.replace('  "cat.jpg"', OMISSION), output)
    falsifications = [("has", "had"), ("2 objects", "3 objects"), (" (5.9 MiB)", ""), ("cat", "dog"), ("Done.\n", ""), ("Done.", "Done.\nBye.")]
    for true, false in falsifications:
        assert find_difference(sample.replace(true, false), output), f"{false!r} passes for {true!r}"
