"""Imitated machines on which Mews is really installed. Commands run as written, at a terminal of the ordinary user `me`.

Each machine has its own network, host name, accounts and files, over the programs of the real one. Needs root.
"""

import json
import os
import pty
import re
import select
import shlex
import shutil
import subprocess
import sys
import time
from pathlib import Path

from manual_machine import TIMEOUT_SECS

HERE = Path(__file__).resolve().parent
PATH = f"/usr/local/bin:/usr/sbin:/usr/bin:{sys.prefix}/bin"
BANNER_END = "Stop with Ctrl-C"


def isolate():
    """Runs this script again with its own mounts, network and processes, all of which end with it."""
    if "IS_ISOLATED" not in os.environ:
        # The shell collects the processes that have lost their parents.
        command = ["sh", "-c", '"$@"; exit', "sh", sys.executable, *sys.argv]
        options = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvpe("unshare", ["unshare", *options, *command], {**os.environ, "IS_ISOLATED": "1"})


def run_shell(script, folder=None):
    done = subprocess.run(["sh", "-ec", script], cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


def bind_read_only(source, target):
    run_shell(f"mkdir -p {target}; mount --bind {source} {target}; mount -o remount,bind,ro {target}")


class Lan:
    """A network in which NAME.example.org leads to each machine. This process has the address `own_ip` there."""

    def __init__(self, folder, number):
        self.folder, self.number, self.machines = folder, number, []
        self.own_ip = f"10.{number}.0.254"
        run_shell(f"ip link add lan{number} type bridge; ip address add {self.own_ip}/24 dev lan{number}; ip link set lan{number} up")

    def add_machine(self, name):
        machine = Machine(self, name, len(self.machines) + 1)
        self.machines.append(machine)
        hosts = "127.0.0.1 localhost\n" + "".join(f"{each.ip} {each.name}.example.org\n" for each in self.machines)
        for each in self.machines:
            each.write("/etc/hosts", hosts)
        return machine

    def read_logs(self):
        logs = [(each.name, each.locate("/run/mewsd.log")) for each in self.machines]
        return "".join(f"The log of {name} ends with:\n{log.read_text()[-4000:]}\n" for name, log in logs if log.exists())


class Machine:
    def __init__(self, lan, name, number):
        self.name, self.root = name, lan.folder / name / "root"
        self.ip, self.mac, self.cable = f"10.{lan.number}.0.{number}", f"02:00:00:00:00:{number:02x}", f"cable{lan.number}-{number}"
        # Files keep the namespaces, which have no process yet.
        self.namespaces = [f"--{kind}={self.root.parent / kind}" for kind in ("net", "uts")]
        self.root.mkdir(parents=True)
        run_shell(f"""
            touch net uts
            unshare {' '.join(self.namespaces)} hostname {name}
            ip link add {self.cable} type veth peer name eth0 address {self.mac} netns $PWD/net
            ip link set {self.cable} master lan{lan.number} up
        """, self.root.parent)
        self.create_files()
        self.run_as_root(f"""
            ip link set lo up; ip address add {self.ip}/24 dev eth0; ip link set eth0 up
            rm -rf /etc/mews; useradd --create-home --home-dir /home/me me; chmod 700 /home/me
        """)
        self.write(".bashrc", "")

    def create_files(self):
        run_shell("""
            mount --bind root root
            for path in usr etc var/lib/dpkg; do
              mkdir -p root/$path upper/$path work/$path
              mount -t overlay overlay -o lowerdir=/$path,upperdir=$PWD/upper/$path,workdir=$PWD/work/$path root/$path
            done
            cd root
            for name in bin sbin lib lib64; do ln -s usr/$name $name; done
            mkdir -p proc dev run tmp home mnt opt var/log
            chmod 1777 tmp
            mount --rbind /proc proc; mount --rbind /dev dev; mount -t tmpfs -o mode=755 tmpfs run
            mkdir -p run/systemd/system
            # In place of sudo. It is in memory, and no other mount namespace sees it.
            install -m 4755 /usr/bin/setpriv run/setpriv
            # As systemd does, so that later mounts can reach a container.
            mount --make-shared .
        """, self.root.parent)
        for prefix in {sys.prefix, sys.base_prefix} - {"/usr"}:
            bind_read_only(prefix, self.locate(prefix))
        shutil.copytree(HERE / "installed", self.locate("/opt/tools"))
        as_root = "exec /run/setpriv --reuid 0 --regid 0 --clear-groups"
        self.add_program("sudo", f'{as_root} env -i PATH="$PATH" SUDO_UID="$(id -u)" NO_COLOR=1 MEWSD_NO_DISK_WARNING=1 "$@"')
        self.add_program("docker", f'{as_root} {sys.executable} /opt/tools/docker.py "$@"')
        self.add_program("systemctl", f'exec {sys.executable} /opt/tools/systemctl.py "$@"')

    def add_program(self, name, script):
        self.write(f"/usr/local/bin/{name}", f"#!/bin/sh\n{script}\n").chmod(0o755)

    def locate(self, path):
        """A path of this machine as this process sees it. A relative one begins at the user's home."""
        return self.root / Path("/home/me", path).relative_to("/")

    def write(self, path, text):
        file = self.locate(path)
        file.write_text(text)
        return file

    def read(self, path):
        return self.locate(path).read_text()

    def mount_disk(self, path, owner):
        self.run_as_root(f"mkdir -p {path}; mount -t tmpfs -o size=2G,mode=755 tmpfs {path}; chown {owner} {path}")

    def enter_network(self, *words):
        return ["nsenter", *self.namespaces, *map(str, words)]

    def run_as_root(self, script):
        """For what the world does to a machine, not its operator."""
        return run_shell(shlex.join(self.enter_network("chroot", self.root, "env", "-i", f"PATH={PATH}", "sh", "-ec", script)))

    def open_terminal(self, commands):
        return Terminal(self, commands)

    def attempt(self, commands, reply=None):
        """Returns the exit code and the output."""
        terminal = self.open_terminal(f"{commands}\nexport -p > ~/.exports")
        terminal.read(reply)
        return terminal.close(), terminal.shown

    def run(self, commands, expect="", reply=None):
        code, shown = self.attempt(commands, reply)
        assert code == 0 and expect in shown, f"{self.name}, expecting {expect!r}:\n{commands}\n{shown}"
        return shown

    def run_refused(self, commands, expect):
        code, shown = self.attempt(commands)
        assert code != 0 and expect in shown, f"{self.name}, expecting the error {expect!r}:\n{commands}\n{shown}"
        return shown

    def read_status(self):
        return json.loads(self.run("mews json-api GetClusterStatus"))


class Terminal:
    """A shell with the aliases of ~/.bashrc, and with the variables that earlier commands have exported."""

    def __init__(self, machine, commands):
        self.what, self.shown = f"{machine.name}: {commands}", ""
        self.master, terminal = pty.openpty()
        script = f"cd; shopt -s expand_aliases; touch .exports; . ./.exports; . ./.bashrc\nset -e\n{commands}"
        variables = [f"PATH={PATH}", "HOME=/home/me", "LANG=C.UTF-8", "NO_COLOR=1", "MEWSD_NO_DISK_WARNING=1", "AWS_EC2_METADATA_DISABLED=true"]
        user = ["setpriv", "--reuid", "me", "--regid", "me", "--init-groups"]
        command = machine.enter_network("chroot", machine.root, "setsid", "--ctty", "env", "-i", *variables, *user, "bash", "-c", script)
        self.shell = subprocess.Popen(command, stdin=terminal, stdout=terminal, stderr=terminal)
        os.close(terminal)

    def read(self, reply=None, until=None):
        """Reads to the end, or to a text. The user accepts each plan; `reply` gets the output since the last answer, and gives the others."""
        deadline, answered = time.monotonic() + TIMEOUT_SECS, len(self.shown)
        while not (until and until in self.shown):
            assert select.select([self.master], [], [], max(0, deadline - time.monotonic()))[0], f"timed out: {self.what}\n{self.shown}"
            try:
                piece = os.read(self.master, 65536)
            except OSError:
                # Linux reports the end of a terminal as an error.
                return
            self.shown += re.sub(r"\r|\x1b\[K", "", piece.decode(errors="replace"))
            question = self.shown[answered:]
            answer = "y" if question.endswith("[y/N] ") else reply and reply(question)
            if answer is not None:
                answered = len(self.shown)
                os.write(self.master, f"{answer}\n".encode())

    def wait_for_node(self):
        self.read(until=BANNER_END)
        assert BANNER_END in self.shown, f"the node does not start: {self.what}\n{self.shown}"
        return self

    def press_control_c(self):
        os.write(self.master, b"\x03")
        self.read()
        self.close()

    def close(self):
        code = self.shell.wait()
        os.close(self.master)
        return code
