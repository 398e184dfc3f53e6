"""Stands in for systemctl on an imitated machine. It obeys a unit's command, user, directory and writable paths."""

import pwd
import re
import shlex
import sys
from pathlib import Path

from process import is_running, start_daemon, stop_daemon

FOLDERS = [Path("/etc/systemd/system"), Path("/usr/lib/systemd/system")]
# The unit as of the last daemon-reload.
LOADED = Path("/run/systemd/mewsd.loaded")


def load_unit():
    units = [file for folder in FOLDERS if (file := folder / "mewsd.service").exists()]
    files = [units[0], *sorted((FOLDERS[0] / "mewsd.service.d").glob("*.conf"))]
    LOADED.write_text("\n".join(file.read_text() for file in files))


def read_values(key):
    return re.findall(rf"^{key}=(.*)$", LOADED.read_text(), re.M)


def describe_sandbox():
    if read_values("ProtectSystem") != ["strict"]:
        return []
    writable = [f"/var/lib/{name}" for name in read_values("StateDirectory")]
    writable += [path.lstrip("-") for line in read_values("ReadWritePaths") for path in shlex.split(line)]
    others = [path for path in ["/", "/etc", "/usr", *map(str, Path("/mnt").iterdir())] if path not in writable]
    return [*(f"mount --bind {path} {path}" for path in writable), *(f"mount -o remount,bind,ro {path}" for path in others)]


def start():
    if is_running():
        return
    if not LOADED.exists():
        load_unit()
    user = pwd.getpwnam(read_values("User")[0])
    folder = [*read_values("WorkingDirectory"), "/"][0]
    run = f"exec setpriv --reuid {user.pw_uid} --regid {user.pw_gid} --init-groups {read_values('ExecStart')[0]}"
    start_daemon(["unshare", "--mount", "sh", "-ec", "\n".join([*describe_sandbox(), f"cd {folder}", run])])


match sys.argv[1:]:
    case ["daemon-reload"]:
        load_unit()
    case ["enable", "mewsd"]:
        pass
    case ["start", "mewsd"] | ["enable", "--now", "mewsd"]:
        start()
    case ["stop", "mewsd"]:
        stop_daemon()
    case ["try-restart", "mewsd"] if not is_running():
        pass
    case ["restart" | "try-restart", "mewsd"]:
        stop_daemon()
        start()
    case words:
        sys.exit(f"this systemctl does not know {words}")
