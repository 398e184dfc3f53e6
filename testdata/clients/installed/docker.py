"""Stands in for Docker Compose on an imitated machine: the image's files, user, command and variables, in a chroot.

A container shares the network of its machine. Its root is read-only, because nothing there would outlast it.
"""

import json
import os
import re
import shlex
import shutil
import sys
from pathlib import Path

import yaml
from process import PID, is_running, start_daemon, stop_daemon

ROOT = Path("/opt/image/root")
IMAGE = json.loads(Path("/opt/image/config.json").read_text())["config"]
VOLUMES = Path("/var/lib/volumes")
TEXT = re.sub(r"\$\{(\w+):-\}", lambda match: os.environ.get(match[1], '""'), Path("compose.yaml").read_text())
SERVICE = yaml.safe_load(TEXT)["services"]["mews"]


def list_mounts():
    """Each is a path of the machine, one in the container, and a propagation. A new volume gets the owner that the image has there."""
    for entry in SERVICE["volumes"]:
        source, target, *options = entry.split(":")
        if not (VOLUMES / source).exists():
            (VOLUMES / source).mkdir(parents=True)
            found = Path(f"{ROOT}{target}").stat()
            os.chown(VOLUMES / source, found.st_uid, found.st_gid)
        yield VOLUMES / source, target, options[0] if options else "rprivate"
    # As DNS would, the machine's file names the others.
    yield from ((Path(path), path, "rprivate") for path in ("/proc", "/dev", "/etc/hosts"))


def list_variables():
    given = [f"{name}={value}" for name, value in SERVICE["environment"].items()]
    return [*IMAGE["Env"], *given, "MEWSD_NO_DISK_WARNING=1", "NO_COLOR=1"]


def enter_running_container(words):
    user, group = IMAGE["User"].split(":")
    options = [f"--target={PID.read_text()}", "--mount", "--uts", "--root", "--wd", f"--setuid={user}", f"--setgid={group}"]
    return ["env", "-i", *list_variables(), shutil.which("nsenter"), *options, *words]


def enter_container(words):
    mounts = [f"mount --rbind --make-{propagation} {source} {ROOT}{target}" for source, target, propagation in list_mounts()]
    run = ["env", "-i", *list_variables(), shutil.which("chroot"), f"--userspec={IMAGE['User']}", "--groups=", str(ROOT), *words]
    script = [*mounts, f"echo {SERVICE['hostname']} > /proc/sys/kernel/hostname", f"exec {shlex.join(run)}"]
    return ["unshare", "--mount", "--propagation=slave", "--uts", "sh", "-ec", "\n".join(script)]


match sys.argv[1:]:
    case ["compose", "up", "-d"] | ["compose", "restart"]:
        stop_daemon()
        start_daemon(enter_container(IMAGE["Entrypoint"] + IMAGE["Cmd"]))
    case ["compose", "stop"]:
        stop_daemon()
    case ["compose", "exec", "mews", *words] if is_running():
        os.execvp("env", enter_running_container(words))
    case ["compose", "run", "--rm", "-T", "--entrypoint", program, "mews", *words]:
        os.execvp("unshare", enter_container([program, *words]))
    case ["compose", "cp", source, target]:
        copy = shutil.copy(source.replace("mews:/var/lib/mews", f"{VOLUMES}/mews"), target)
        os.chown(copy, Path().stat().st_uid, -1)
    case words:
        sys.exit(f"this docker cannot do {words} now")
