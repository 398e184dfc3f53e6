"""Runs a command at a terminal, because Mews shows its menus and asks its questions only there."""

import os
import pty
import re
import select
import signal
import subprocess
import time

# A line that waits for an answer.
QUESTION = r"(?:.*\? |.*\? \[\S+\] |.*decide later: )"
END_OF_INPUT = b"\x04"


def render_screen(written):
    """The text that remains visible, without the progress lines that were overwritten."""
    lines = written.decode(errors="replace").replace("\x1b[K", "").split("\r\n")
    return "\n".join(line.rpartition("\r")[2] for line in lines)


def converse(words, answers, timeout_secs, **options):
    """Types the answers in turn, and Ctrl-D for any further question. Returns the exit code and the screen."""
    master, terminal = pty.openpty()
    with open(master, "r+b", buffering=0) as keyboard:
        process = subprocess.Popen(words, stdin=terminal, stdout=terminal, stderr=terminal, start_new_session=True, **options)
        os.close(terminal)
        deadline, written = time.monotonic() + timeout_secs, b""
        lines = (f"{answer}\n".encode() for answer in answers)
        while select.select([master], [], [], max(0, deadline - time.monotonic()))[0]:
            try:
                written += os.read(master, 65536)
            except OSError:
                # Linux reports the end of a terminal as an error.
                return process.wait(), render_screen(written)
            if re.fullmatch(QUESTION, render_screen(written).rpartition("\n")[2]):
                keyboard.write(next(lines, END_OF_INPUT))
    os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    raise AssertionError(f"timed out: {words}\n{render_screen(written)}")
