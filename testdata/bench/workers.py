"""Runs each measurement of `lines`, `busy`, `crowd`, `ranges` and `terabytes` in namespaces of its own, so that many can share a machine.

A worker is the calling script with `--worker TASK`. It is the first process of a PID namespace, so its exit ends all that it has started.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any, NoReturn

from cluster import wait_until


def require_programs(stores: list[str], binaries: str, names: list[str]) -> None:
    """Exits unless workers can run these stores, with these programs of Mews."""
    if os.geteuid():
        sys.exit(f'network namespaces need root; run: sudo env PATH="$PATH" {sys.argv[0]}')
    for name in ("ip", "tc", "unshare", "nsenter", *(["garage"] if "garage" in stores else [])):
        if not shutil.which(name):
            sys.exit(f"{name} is not in PATH; install it, or add its folder to PATH")
    for name in names:
        if not shutil.which(f"{binaries}/{name}"):
            sys.exit(f"{name} is not in {binaries}; build it with `cargo build --release`, or set --bin")


def exit_on_signals() -> None:
    """A regular exit stops the workers and deletes their data."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit(1))


def run_in_namespaces(task: dict[str, Any], folder: Path, limit: float, stopping: threading.Event, logs: Path | None) -> dict[str, Any]:
    """Returns the worker's result, or else only an "error". Copies the logs in `folder` to `logs`."""
    command = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
               sys.executable, sys.argv[0], "--worker", json.dumps({**task, "folder": str(folder)})]
    # The end of this block closes the worker's stdin, which ends it. Its own session shields it from Ctrl-C until then.
    with (
        (folder / "worker.log").open("w") as log,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True) as worker,
    ):
        ended = wait_until(lambda: stopping.is_set() or worker.poll() is not None, limit)
    if logs:
        logs.mkdir(parents=True, exist_ok=True)
        for file in folder.glob("*.log"):
            shutil.copyfile(file, logs / file.name)
    try:
        return dict(json.loads((folder / "result.json").read_text()))
    except FileNotFoundError:
        return {"error": (folder / "worker.log").read_text().strip().rpartition("\n")[2] if ended else f"not done after {limit} s"}


def exit_with_parent() -> None:
    """Starts a thread, so a worker calls this after `Network` has forked."""

    def wait_for_parent() -> None:
        os.read(0, 1)
        os._exit(1)

    threading.Thread(target=wait_for_parent, daemon=True).start()


def exit_with_result(folder: Path, result: dict[str, Any]) -> NoReturn:
    (folder / "result.json").write_text(json.dumps(result))
    os._exit(0)
