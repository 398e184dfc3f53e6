"""The daemon of an imitated machine, for the stand-ins of systemctl and Docker."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

PID = Path("/run/mewsd.pid")
LOG = Path("/run/mewsd.log")


def is_running():
    """The main thread can be a zombie while other threads still hold the lock of the database."""
    try:
        process = Path("/proc", PID.read_text())
        return ") Z " not in (process / "stat").read_text() or len(os.listdir(process / "task")) > 1
    except (FileNotFoundError, ProcessLookupError):
        return False


def start_daemon(command):
    """Returns once the node serves."""
    with LOG.open("a") as log:
        begin = log.tell()
        environment = {**os.environ, "MEWSD_NO_DISK_WARNING": "1"}
        daemon = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment, start_new_session=True)
    PID.write_text(str(daemon.pid))
    while b"is running. " not in LOG.read_bytes()[begin:]:
        if daemon.poll() is not None:
            sys.exit(LOG.read_bytes()[begin:].decode())
        time.sleep(0.1)


def stop_daemon():
    if is_running():
        os.kill(int(PID.read_text()), signal.SIGTERM)
    while is_running():
        time.sleep(0.1)
    PID.unlink(missing_ok=True)
