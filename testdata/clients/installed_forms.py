"""The three ways to install Mews, with the commands of the page "Installation"."""

import json
import re
import shutil
import subprocess
import tarfile

from installed_machine import HERE, bind_read_only, run_shell
from manual_machine import Page

PROJECT = HERE.parents[1]
TEXT = Page("install.md").text


def pack_programs(folder, mewsd, mews):
    """Makes the .deb and the image as a release does. Returns their folder."""
    for name in ("programs", "dist", "tools"):
        (folder / name).mkdir(parents=True)
    # The best compression of the debug programs would take a minute.
    gzip = folder / "tools/gzip"
    gzip.write_text(f'#!/bin/sh\nexec {shutil.which("gzip")} "$@" -1\n')
    gzip.chmod(0o755)
    for name in ("shell-tokio", "core", "CHANGELOG.md", "LICENSE-MIT", "LICENSE-APACHE"):
        (folder / name).symlink_to(PROJECT / name)
    version = re.search(r'^version = "(.*)"', (PROJECT / "Cargo.toml").read_text(), re.M)[1]
    run_shell(f"""
        strip -o programs/mewsd {mewsd}; strip -o programs/mews {mews}
        . shell-tokio/packaging/target.sh
        describe "$machine"
        export daemon=mewsd version={version} notices=LICENSE-MIT SOURCE_DATE_EPOCH=1 DPKG_DEB_COMPRESSOR_TYPE=none
        PATH=$PWD/tools:$PATH TMPDIR=$PWD shell-tokio/packaging/pack.sh programs
    """, folder)
    unpack_image(next(folder.glob("dist/*.image.tar")), folder / "image")
    return folder


def unpack_image(file, folder):
    with tarfile.open(file) as image:
        (manifest,) = json.load(image.extractfile("./manifest.json"))
        (folder / "root").mkdir(parents=True)
        (folder / "config.json").write_bytes(image.extractfile(f"./{manifest['Config']}").read())
        for layer in manifest["Layers"]:
            subprocess.run(["tar", "--numeric-owner", "-xC", folder / "root"], input=image.extractfile(f"./{layer}").read(), check=True)
    # An engine makes the mount points. Only the programs of a release are static.
    run_shell("""
        mkdir -p proc dev etc/mews mnt/usb; touch etc/hosts
        ldd mewsd mews | grep -o '/[^ ]*' | sort -u | xargs -r cp --parents -t .
    """, folder / "root")


class Form:
    """One column of the table "Commands by installation method"."""

    column = 0

    def __init__(self, packed):
        self.packed = packed

    def look_up(self, task):
        cell = re.search(rf"^\| {task} \|(.*)", TEXT, re.M)[1].split("|")[self.column]
        return re.search(r"`(.*?)`", cell)[1]

    def find_user(self):
        return self.look_up("the node's user")

    def locate_node(self, machine):
        return machine.locate(self.look_up("the node's folder"))

    def create_store(self, machine):
        machine.run(self.look_up("create a store"))
        machine.run(self.look_up("copy the encryption key"))

    def prepare_for_cluster(self, machine):
        """What the manual asks for before the first invitation."""

    def join(self, machine, token):
        machine.run(self.look_up("join a cluster").replace("TOKEN", token))

    def start_at_boot(self, machine):
        """Step 4 of the tutorial."""

    def stop(self, machine):
        machine.run(self.look_up("stop the node"))

    def start(self, machine):
        machine.run(self.look_up("start the node"))

    def run_once(self, machine, command):
        """Runs a command that starts the node in the terminal, and then starts the node as usual."""
        machine.open_terminal(command).wait_for_node().press_control_c()
        self.start(machine)


class Folder(Form):
    column = 0

    def __init__(self, packed):
        super().__init__(packed)
        self.terminals = {}

    def install(self, machine):
        for name in ("mewsd", "mews"):
            shutil.copy(self.packed / "programs" / name, machine.locate("/usr/local/bin"))

    def find_user(self):
        return "me"

    def create_store(self, machine):
        self.terminals[machine] = machine.open_terminal(self.look_up("create a store")).wait_for_node()
        machine.run(self.look_up("copy the encryption key"))

    def join(self, machine, token):
        self.terminals[machine] = machine.open_terminal(self.look_up("join a cluster").replace("TOKEN", token)).wait_for_node()

    def start_at_boot(self, machine):
        self.terminals.pop(machine).press_control_c()
        page = Page("tutorial.md")
        machine.run(page.take("cat > mewsd.service"))
        machine.run(page.take("systemctl enable"))


class Package(Form):
    column = 1

    def install(self, machine):
        self.install_file(machine, next(self.packed.glob("dist/*.deb")))
        machine.write(".bashrc", Page("install.md").take("sudo mewsd"))

    def install_file(self, machine, file):
        shutil.copy(file, machine.locate("/tmp/mews.deb"))
        machine.run("sudo dpkg --no-triggers --force-unsafe-io --install /tmp/mews.deb")
        machine.locate("/tmp/mews.deb").unlink()

    def create_store(self, machine):
        shown = machine.run(self.look_up("create a store"))
        machine.write("encryption_key", re.search(r"^# +(\w{64})$", shown, re.M)[1])

    def run_once(self, machine, command):
        if not command.startswith("mewsd join "):
            return super().run_once(machine, command)
        advised = re.search(r"`(sudo mews-setup --join) TOKEN`", machine.run_refused(command, "mews-setup"))[1]
        machine.run(command.replace("mewsd join", advised))


class Container(Form):
    column = 2

    def install(self, machine):
        bind_read_only(self.packed / "image", machine.locate("/opt/image"))
        page = Page("install.md")
        machine.write("compose.yaml", page.take("services:", "yaml").replace("hostname: home", f"hostname: {machine.name}"))
        machine.write(".bashrc", page.take("docker compose exec"))

    def locate_node(self, machine):
        return machine.locate("/var/lib/volumes/mews")

    def use_cluster_variables(self, machine):
        variables = "".join(f"    {line}\n" for line in Page("install.md").take("MEWS_CREATE_STORE", "yaml").splitlines())
        machine.write("compose.yaml", re.sub(r"    environment:\n(      .*\n)+", variables, machine.read("compose.yaml")))

    def prepare_for_cluster(self, machine):
        machine.run_refused("mews node invite --address home.example.org", "MEWS_CREATE_STORE")
        self.use_cluster_variables(machine)
        self.start(machine)

    def join(self, machine, token):
        self.use_cluster_variables(machine)
        super().join(machine, token)
