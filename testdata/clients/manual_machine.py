"""The pages of the manual, and imitated machines that run their code blocks.

A machine is a folder and a loopback address. Commands run as written, except for paths, addresses and the names of nodes.
"""

import json
import os
import random
import re
import shutil
import socket
import subprocess
import sys
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from manual_samples import LANGUAGES, Sample
from manual_terminal import converse

DOCS = Path(__file__).resolve().parents[2] / "core/docs"
README = "../../README.md"
# The default ports in the pages, and the flags of quickstart for them.
FLAGS = {"3900": "--s3-addr", "3901": "--rpc-addr", "3902": "--web-addr", "3903": "--admin-addr"}
# Only a failure waits this long.
TIMEOUT_SECS = 180
# Their blocks of `text` are the generated help and a drawing.
PAGES_WITH_OTHER_TEXT = ("commands.md", "how-it-works.md")


def wait_until(what, condition):
    deadline = time.monotonic() + TIMEOUT_SECS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.2)
    return result


def find_token(output):
    return re.search(r"mewsd join (\S+)", output)[1]


def create_token(machine, command):
    return find_token(machine.run(command))


def follow_all(*parts):
    """Runs the parts concurrently, each with a folder and the programs. The arguments are MEWSD MEWS EMPTY_FOLDER."""
    mewsd, mews, work = (Path(argument).resolve() for argument in sys.argv[1:])
    programs = work / "bin"
    programs.mkdir()
    (programs / "mewsd").symlink_to(mewsd)
    (programs / "mews").symlink_to(mews)
    with ThreadPoolExecutor(len(parts)) as pool:
        runs = [pool.submit(follow, work / follow.__name__, programs) for follow in parts]
    if failures := [run.exception() for run in runs if run.exception()]:
        raise ExceptionGroup("the manual is wrong", failures)


class Page:
    def __init__(self, name):
        self.name = name
        self.text = (DOCS / name).read_text()
        found = re.findall(r"^ *```(\w*)\n(.*?)^ *```$", self.text, re.M | re.S)
        self.blocks = [(language, textwrap.dedent(text)) for language, text in found]

    def take(self, part, language="sh"):
        """Removes the first remaining block of this language that contains this text, and returns it."""
        block = next((block for block in self.blocks if block[0] == language and part in block[1]), None)
        assert block, f"{self.name} has no block with {part!r}"
        self.blocks.remove(block)
        return block[1]

    def take_sample(self, part, language="console"):
        return Sample(self.name, language, self.take(part, language))

    def assert_all_taken(self):
        left = [text for language, text in self.blocks if language == "sh"]
        assert not left, f"no test runs these commands of {self.name}: {left}"


def list_samples():
    """The samples of the README and of all pages. A block with a prompt counts however it is marked."""
    pages = [Page(name) for name in (README, *sorted(file.name for file in DOCS.glob("*.md")))]
    blocks = [Sample(page.name, language, text) for page in pages for language, text in page.blocks]
    return [
        block for block in blocks
        if block.text.startswith("$ ") or (block.language in LANGUAGES and block.page not in PAGES_WITH_OTHER_TEXT)
    ]


def start_without_invitations(machines):
    """Starts a node on each machine, as the section "Without invitations" says. They store nothing yet."""
    home, page = machines[0], Page("cluster.md")
    folders, secrets = page.take("openssl rand").splitlines()
    config = re.search(r"`(encryption_key_file = .*?)`", page.text)[1] + "\n" + page.take("metadata_dir", "toml")
    home.run(f"{folders}\n{secrets}")
    for machine in machines:
        if machine is not home:
            machine.run(folders)
            for name in ("rpc_secret", "encryption_key"):
                shutil.copy(home.folder / "etc/mews" / name, machine.folder / "etc/mews")
        peers = json.dumps([f"{other.name}.example.org:3901" for other in machines if other is not machine])
        own = config.replace('rpc_public_addr = "home.', f'rpc_public_addr = "{machine.name}.')
        machine.configure(re.sub(r"bootstrap_peers = .*", f"bootstrap_peers = {peers}", own))
        machine.start("mewsd serve --config /etc/mews/mews.toml")
    home.wait_for_nodes(len(machines))


class Network:
    """Machines in a loopback subnet of their own. Stops their daemons at the end."""

    def __init__(self, folder, programs, names):
        subnet = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}"
        self.machines = {name: Machine(self, name, folder / name, f"{subnet}.{at + 1}", programs) for at, name in enumerate(names)}

    def __enter__(self):
        return list(self.machines.values())

    def __exit__(self, _kind, failure, _traceback):
        for machine in self.machines.values():
            if machine.daemon:
                machine.daemon.kill()
                machine.daemon.wait()
            if failure and machine.log.exists():
                failure.add_note(f"The log of {machine.name}:\n{machine.log.read_text()}")


class Machine:
    def __init__(self, network, name, folder, ip, programs):
        self.network, self.name, self.folder, self.ip = network, name, folder, ip
        self.daemon, self.node_id, self.log = None, None, folder / "daemon.log"
        listeners = {port: socket.create_server((ip, 0)) for port in FLAGS}
        self.addresses = {port: f"{ip}:{listener.getsockname()[1]}" for port, listener in listeners.items()}
        for listener in listeners.values():
            listener.close()
        self.environment = {
            "PATH": os.pathsep.join([str(programs), os.environ["PATH"]]),
            "MEWSD_NO_DISK_WARNING": "1",
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "AWS_EC2_METADATA_DISABLED": "true",
            "RESTIC_PASSWORD": "the answer to its prompt",
        }
        # In place of DNS, for the host names of websites.
        self.write(".curlrc", f'connect-to = "::{ip}:"\nsilent\nshow-error\nfail\n')
        self.open_terminal()

    def write(self, path, text):
        file = self.folder / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def read(self, path):
        return (self.folder / path).read_text()

    def open_terminal(self):
        """Forgets the variables that earlier commands have exported."""
        self.write(".exports", "")

    def translate(self, text):
        machines = self.network.machines

        def replace_address(match):
            host, port = match.groups()
            if host.endswith(".localhost"):
                return f"{host}:{self.addresses[port].split(':')[1]}"
            owners = {"127.0.0.1": self, "[::]": self, "192.168.1.5": machines["home"]}
            return (owners.get(host) or machines[host.removesuffix(".example.org")]).addresses[port]

        def replace_nodes(match):
            # All daemons have the host name of the real machine.
            return " ".join([match[1], *(machines[name].node_id for name in match[2].split())])

        text = text.replace("--address home.example.org", f"--address {self.ip}")
        text = re.sub(r"(\[::\]|[\w.]+):(390[0-3])\b", replace_address, text)
        text = re.sub(rf"(mews (?:layout|node) [a-z-]+)((?: (?:{'|'.join(machines)})\b)+)", replace_nodes, text)
        return re.sub(r"(?<![\w/])/(etc/mews|var/lib/mews|mnt/usb|mnt/disk2)", rf"{self.folder}/\1", text)

    def prepare_shell(self, commands):
        return ["bash", "-euo", "pipefail", "-c", f". ./.exports\n{self.translate(commands)}\nexport -p > .exports"]

    def attempt(self, commands):
        return subprocess.run(
            self.prepare_shell(commands), cwd=self.folder, env=self.environment, timeout=TIMEOUT_SECS,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )

    def run(self, commands, expect=""):
        """Runs commands that must all succeed, and whose output must contain `expect`. Returns the output."""
        done = self.attempt(commands)
        assert done.returncode == 0 and expect in done.stdout, f"{self.name}, expecting {expect!r}:\n{commands}\n{done.stdout}"
        return done.stdout

    def run_refused(self, command, expect):
        done = self.attempt(command)
        assert done.returncode != 0 and expect in done.stdout, f"{self.name}, expecting the error {expect!r}:\n{command}\n{done.stdout}"

    def follow(self, sample, changes=None, code=0):
        """Types the commands and answers of a sample at a terminal, and compares the output. Returns the last output.

        `changes` maps parts of the commands to their replacements. `code` is the exit code of each command.
        """
        outputs = []
        environment = self.environment | {"NO_COLOR": "1"}
        for step in sample.list_steps():
            command = step.command
            for old, new in (changes or {}).items():
                command = command.replace(old, new)
            real_code, output = converse(self.prepare_shell(command), step.list_answers(), TIMEOUT_SECS, cwd=self.folder, env=environment)
            assert real_code == code, f"{self.name}, exit code {real_code}:\n{command}\n{output}"
            outputs.append(output)
        sample.compare(*outputs)
        return outputs[-1]

    def wait_for_sample(self, sample):
        """Repeats commands that change nothing, until the cluster has reached the state that the sample shows."""
        deadline = time.monotonic() + TIMEOUT_SECS
        while True:
            try:
                return self.follow(sample)
            except AssertionError:
                if time.monotonic() > deadline:
                    raise
            time.sleep(1)

    def read_banner(self):
        """What the daemon has printed at its start, without the lines of its log."""
        return re.sub(r"(?m)^\S+Z (INFO|WARN) .*\n", "", self.log.read_text())

    def query(self, call):
        return json.loads(self.run(f"mews json-api {call}"))

    def list_choices(self, kind):
        remedies = [problem["remedy"] for problem in self.query("GetClusterStatus")["problems"]]
        questions = [remedy for remedy in remedies if remedy["kind"] == "question" and not remedy.get("causedBy")]
        return [choice for remedy in questions for choice in remedy["choices"] if choice["kind"] == kind]

    def answer(self, kind, fix="mews fix", options=""):
        """Runs the command that `mews fix` prints for the first answer of this kind. Returns its output."""
        command = wait_until(f"{self.name} offers {kind}", lambda: self.list_choices(kind))[0]["command"]
        self.run_refused(fix, command)
        return self.run(f"{command} {options} --yes")

    def configure(self, config):
        self.write("etc/mews/mews.toml", self.translate(config))
        # `mews` searches ./mews-data in the same way as /var/lib/mews, which a test may not write.
        (self.folder / "mews-data").symlink_to("var/lib/mews")

    def start(self, command):
        words = self.translate(command).split()
        # Without this folder, a join would use a node that the real machine has.
        if words[1:2] == ["join"]:
            (self.folder / "mews-data").mkdir(exist_ok=True)
        # With `--adopt-data` as its only word, the node has lost its addresses with its metadata.
        if words[1:2] in (["quickstart"], ["join"], ["--adopt-data"]):
            for port, flag in FLAGS.items():
                words += [] if flag in words else [flag, self.addresses[port]]
        with self.log.open("w") as log:
            self.daemon = subprocess.Popen(words, cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until(f"the start of {self.name}", lambda: re.search(r"\n  node +\w{64}@", self.log.read_text()) or self.daemon.poll() is not None)
        assert self.daemon.poll() is None, f"{self.name} does not start"
        self.node_id = re.search(r"(\w{64})@", self.log.read_text())[1]

    def stop(self):
        self.daemon.terminate()
        assert self.daemon.wait(TIMEOUT_SECS) == 0, f"{self.name} does not stop cleanly"

    def wait_for_nodes(self, count):
        wait_until(f"{count} nodes are up", lambda: sum(node["isUp"] for node in self.query("GetClusterStatus")["nodes"]) == count)
