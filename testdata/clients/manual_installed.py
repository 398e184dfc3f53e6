"""Follows the tutorial and "Bad days" in a folder, with the .deb and with the image: manual_installed.py MEWSD MEWS EMPTY_FOLDER [FORM...].

The operator types only commands that the manual or Mews prints. All others cause a disaster, let time pass, or check the outcome.
"""

import re
import shutil
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from installed_forms import PROJECT, TEXT, Container, Folder, Package, pack_programs
from installed_machine import Lan, isolate, run_shell
from manual_machine import Page, wait_until

# Too large for the metadata, so it is stored in a block.
PHOTO = "a cat\n" * 5000
AWS = "aws --endpoint-url http://127.0.0.1:3900 s3"


class AlertReceiver(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


def find_tokens(text):
    return re.findall(r"mewsd join (mews1-\S+)", text)


def choose_answer(label):
    """An operator at home who gives this answer where it is offered, and leaves all other questions open."""

    def reply(question):
        if question.endswith("reach this one? "):
            return "home.example.org"
        if question.endswith("decide later: "):
            found = re.search(rf"(\d+)  {label}", question)
            return found[1] if found else ""
        return None

    return reply


class Story:
    """The life of one cluster."""

    def __init__(self, form, lan):
        self.form, self.lan = form, lan
        self.home, self.parents, self.office = (self.buy_machine(name) for name in ("home", "parents", "office"))
        self.page = Page("disasters.md")

    def list_machines(self):
        return [self.home, self.parents, self.office]

    def buy_machine(self, name):
        machine = self.lan.add_machine(name)
        self.form.install(machine)
        machine.mount_disk("/mnt/usb", self.form.find_user())
        machine.write("cat.jpg", PHOTO)
        return machine

    def join_new_machine(self, name, token):
        machine = self.buy_machine(name)
        self.form.join(machine, token)
        self.form.start_at_boot(machine)
        return machine

    def wait_for_copies(self):
        def has_copies():
            status = self.home.read_status()
            is_up = all(node["isUp"] for node in status["nodes"] if node["role"])
            return is_up and status["completeCopies"] == 3 and not status["waitingFor"]

        wait_until("three copies", has_copies)

    def wait_for_photo(self, machine, name="cat.jpg"):
        machine.write("laptop.env", self.home.read("laptop.env"))
        wait_until(f"{machine.name} serves {name}", lambda: machine.attempt(f". ./laptop.env; {AWS} cp s3://photos/{name} -") == (0, PHOTO))

    def wait_until_missed(self, count):
        def count_missed():
            return sum(not node["isUp"] for node in self.home.read_status()["nodes"] if node["role"])

        wait_until("home misses the nodes", lambda: count_missed() >= count)

    def wait_for_next_day(self, machine):
        """Returns the name of a new daily snapshot."""
        for value in ("off", "on"):
            machine.run(f"mews worker set metadata-daily-snapshot {value}")
        return wait_until("a daily snapshot", lambda: self.list_daily_snapshots(machine))[0]

    def list_daily_snapshots(self, machine):
        folder = self.form.locate_node(machine) / "data/metadata-snapshots"
        return sorted(file.parent.name for file in folder.glob("*-daily/db.redb"))

    def take_inline(self, command):
        assert f"`{command}`" in self.page.text, f"disasters.md lacks {command}"
        return command

    def follow_tutorial(self):
        form, home, page = self.form, self.home, Page("tutorial.md")
        folder = Folder(None)

        def take_commands(part):
            return page.take_sample(part).join_commands()

        assert take_commands("$ mewsd quickstart").strip() == folder.look_up("create a store")
        form.create_store(home)
        for part in ("bucket create photos", "s3 cp cat.jpg"):
            home.run(take_commands(part))
        home.run(take_commands("mews undo"), expect="Restored 1 object.")
        form.prepare_for_cluster(home)
        (token,) = find_tokens(home.run(take_commands("node invite")))
        assert take_commands("$ mewsd join").strip() == folder.look_up("join a cluster")
        for machine in (self.parents, self.office):
            form.join(machine, token)
        status = take_commands("Everything is safe")
        wait_until("everything is safe", lambda: home.run(status).startswith("Everything is safe"))
        self.office.write("laptop.env", home.read("laptop.env"))
        download = take_commands("from-home.jpg")
        self.office.run(download)
        assert self.office.read("from-home.jpg") == PHOTO

        for part in ("cat > mewsd.service", "systemctl enable"):
            page.take(part)
        for machine in self.list_machines():
            form.start_at_boot(machine)
        self.wait_for_copies()
        receiver = HTTPServer((self.lan.own_ip, 80), AlertReceiver)
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        home.run(take_commands("alert add").replace("https://ntfy.sh", f"http://{self.lan.own_ip}"))

        form.stop(home)
        step = page.take_sample("unreachable").text.splitlines()[-1]
        wait_until("the status names the next step", lambda: step in self.office.attempt(status)[1])
        self.office.run(f"rm from-home.jpg\n{download}")
        home.run_refused(download, "Could not connect")
        form.start(home)
        self.wait_for_copies()

        home.run(take_commands("$ mews backup"), expect="The backup is complete")
        home.run(take_commands("mews restore"), expect="30000 cat.jpg")
        page.assert_all_taken()

    def undelete_bucket(self):
        home = self.home
        self.wait_for_next_day(home)
        wait_until("the status tells about the snapshot", lambda: (undo := home.read_status()["undo"])["since"] or undo["nearlyFullNodes"])
        # Switching the snapshots off has emptied the only trash that was as old as the bucket.
        since = home.run("date -u +%FT%T.%3NZ").strip()
        home.run("mews bucket delete photos --force")
        self.parents.run(Page("undo.md").take("--since 2h").replace("2h", since), expect="Restored 1 object.")
        self.wait_for_photo(self.office)

        home.run("mews bucket delete photos --force")
        home.run(Page("undo.md").take("mewsd export").replace("2h", "0s"))
        self.wait_for_photo(self.office)

    def repair_database(self):
        form, machine = self.form, self.parents
        snapshot = self.wait_for_next_day(machine)
        for command in ("mewsd salvage", "mewsd restore --from SNAPSHOT"):
            form.stop(machine)
            machine.run(self.take_inline(command).replace("SNAPSHOT", snapshot))
            form.start(machine)
            self.wait_for_copies()
        form.stop(machine)
        (form.locate_node(machine) / "meta/db.redb").unlink()
        form.run_once(machine, self.take_inline("mewsd --adopt-data"))
        self.wait_for_copies()
        self.wait_for_photo(machine)

    def invite_at_joined_node(self):
        """That node was never told its address."""
        shown = self.parents.run("mews node invite", reply=lambda question: "1" if question.endswith("reach this one? ") else None)
        assert f"They connect to {self.parents.ip}:3901" in shown, shown

    def rejoin_after_lost_metadata(self):
        form, machine = self.form, self.office
        form.stop(machine)
        shutil.rmtree(form.locate_node(machine) / "meta")
        machine.run_refused(form.look_up("start the node"), "metadata")
        self.wait_until_missed(1)
        _, shown = self.home.attempt("mews fix", choose_answer("It is destroyed or has lost its metadata"))
        (token,) = find_tokens(shown)
        form.run_once(machine, f"mewsd join {token}")
        self.wait_for_copies()
        self.wait_for_photo(machine)

    def replace_stolen_node(self):
        self.form.stop(self.office)
        self.wait_until_missed(1)
        self.home.run(self.page.take("node ban"), expect="The ban holds")
        (token,) = find_tokens(self.home.run(self.page.take("node replace")))
        self.office = self.join_new_machine("bought", token)
        self.wait_for_copies()
        self.wait_for_photo(self.office)

    def rebuild_all_metadata(self):
        form, home = self.form, self.home
        home.run(f"{AWS} cp --sse AES256 cat.jpg s3://photos/secret.jpg")
        self.wait_for_next_day(home)
        wait_until("each node has a daily snapshot", lambda: all(map(self.list_daily_snapshots, self.list_machines())))
        for machine in self.list_machines():
            form.stop(machine)
            shutil.rmtree(form.locate_node(machine) / "meta")
        snapshot = re.findall(r"[\w.-]+Z-daily", home.run_refused(self.page.take("mewsd\n"), "snapshots exist"))[-1]
        restore, adopt = self.page.take("mewsd --adopt-data").splitlines()
        home.run(restore.replace("SNAPSHOT", snapshot))
        form.run_once(home, adopt)
        (token,) = find_tokens(home.run(Page("cluster.md").take("node invite")))
        restore, join = self.page.take("mewsd join").replace("TOKEN", token).splitlines()
        for machine in (self.parents, self.office):
            machine.run(restore.replace("OWN_SNAPSHOT", self.list_daily_snapshots(machine)[-1]))
            form.run_once(machine, join)
        self.wait_for_copies()
        for name in ("cat.jpg", "secret.jpg"):
            self.wait_for_photo(self.office, name)

    def replace_two_homes(self):
        home = self.home
        home.run("mews bucket create backups")
        for machine in (self.parents, self.office):
            self.form.stop(machine)
        self.wait_until_missed(2)
        _, shown = home.attempt(self.page.take("mews fix"), choose_answer("It is destroyed or has lost its metadata"))
        self.wait_for_photo(home)
        # After a loss, that command also fails if it can name no object.
        lost = self.page.take("mews lost")
        wait_until("no lost object", lambda: re.search(r"No object is lost|[Nn]one of \d+ object", home.attempt(lost)[1]))
        # Only their way to the node is checked here. manual_disasters.py loses a primary zone.
        home.run(self.page.take("kept list"))
        first, second = find_tokens(shown)
        self.parents, self.office = self.join_new_machine("cabin", first), self.join_new_machine("cellar", second)
        self.wait_for_copies()
        self.wait_for_photo(self.office)

    def add_disk(self):
        home = self.home
        home.mount_disk("/mnt/disk2", "root")
        command = Page("disks.md").take_sample("$ mews disk add").join_commands()
        home.run_refused(command.replace("/mnt/disk2", "/run/media/unmounted"), "Mount the new disk")
        home.run(re.search(r"sudo install .*", home.run_refused(command, "may not write"))[0])
        for printed in re.findall(r"^  (.*)", home.run(command), re.M):
            home.run(printed)
        self.wait_for_copies()
        wait_until("the node has the disk", lambda: re.search(r"/mnt/disk2 +data +ok", home.run("mews disk list")))

    def check_files(self):
        """No command has left a file of another user with the node or the backup, or a folder that hides the node."""
        for machine in self.lan.machines:
            node = self.form.locate_node(machine)
            folders = [node, *machine.locate("/mnt/usb").glob("mews")]
            foreign = [file for folder in folders for file in folder.rglob("*") if file.lstat().st_uid != node.stat().st_uid]
            assert not foreign, foreign
            assert machine.locate("mews-data").exists() == isinstance(self.form, Folder), machine.name

    def check_listeners(self):
        for port in (3900, 3902):
            host = "127.0.0.1" if isinstance(self.form, Folder) else "home.example.org"
            self.home.run(f"curl --silent --output /dev/null http://{host}:{port}/")

    def follow(self):
        self.follow_tutorial()
        self.check_listeners()
        self.invite_at_joined_node()
        self.undelete_bucket()
        self.repair_database()
        self.rejoin_after_lost_metadata()
        self.replace_stolen_node()
        self.rebuild_all_metadata()
        self.replace_two_homes()
        self.add_disk()
        # The drill needs no installation, so manual_disasters.py runs it.
        for part in ("restore --dir drill", "--dir drill lost"):
            self.page.take(part)
        self.page.assert_all_taken()
        self.check_files()


def check_package(form, lan):
    """An upgrade opens no port, and the daily backup continues one that was made with sudo."""
    machine = lan.add_machine("upgraded")
    old = lan.folder / "old"
    config = re.sub(r"\[s3_web\]\n(.+\n)+", "", (PROJECT / "shell-tokio/packaging/mews.toml").read_text())
    control = "Package: mews\nVersion: 0.5.0\nArchitecture: all\nMaintainer: nobody <mews@localhost>\nDescription: its configuration\n"
    for path, text in {"etc/mews/mews.toml": config, "DEBIAN/conffiles": "/etc/mews/mews.toml\n", "DEBIAN/control": control}.items():
        (old / path).parent.mkdir(parents=True, exist_ok=True)
        (old / path).write_text(text)
    run_shell("dpkg-deb --build old old.deb", lan.folder)
    form.install_file(machine, lan.folder / "old.deb")
    form.install(machine)
    form.start(machine)
    assert machine.read("/etc/mews/mews.toml") == config
    machine.run_refused("curl http://127.0.0.1:3902/", "Failed to connect")

    machine.run_refused("command mews status", "with sudo")
    machine.run_refused("command mewsd salvage", "with sudo")
    machine.run("mewsd check", expect="/etc/mews/mews.toml is valid")
    form.create_store(machine)
    machine.mount_disk("/mnt/usb", "mews")
    daily = "runuser -u mews -- mews backup /mnt/usb/mews"
    for name in ("first", "second"):
        machine.run(f"mews bucket create {name}; mews backup /mnt/usb/mews")
        machine.run_as_root(daily)
    machine.run("mews backup /tmp/backup", expect="this backup belongs to root")

    # On exFAT, the files of root's first export belong to the user of the mount.
    export = "mewsd export /tmp/rescue --at 0s"
    machine.run(f"mews meta snapshot; {export}; sudo chown -R me /tmp/rescue; {export}")
    # As on root's sshfs, the owner of the files cannot reach the mount.
    machine.run_as_root("mkdir -m 700 /closed")
    machine.mount_disk("/closed/nas", "mews")
    for command in ("mews backup /closed/nas/backup", "mewsd export /closed/nas/rescue --at 0s"):
        machine.run(f"{command}; sudo chown -R mews /closed/nas; {command}")
    # By closing its own folder, a user must not make root write there.
    machine.run_as_root("chown mews /closed; chmod 0 /closed")
    machine.run_refused("mews backup /closed/nas/backup", "Permission denied")
    form.stop(machine)
    machine.run_refused("mkdir linked; cd linked; ln -s /mnt/unmounted mews-data; mewsd salvage", "./mews-data")
    machine.write("/etc/mews/mews.toml", f'rpc_secret_file = "/run/credentials/secret"\n{config}')
    machine.run("mewsd salvage --dir /var/lib/mews", expect="Salvaged")
    machine.write("/etc/mews/mews.toml", config)
    check_starts_as_root(form, machine)


def check_starts_as_root(form, machine):
    """The service starts after a first start with sudo, and a daemon that needs root keeps it."""
    serve = "mewsd serve --config /etc/mews/mews.toml"
    machine.run_as_root("rm -r /var/lib/mews/meta /var/lib/mews/data")
    machine.open_terminal(serve).wait_for_node().press_control_c()
    form.start(machine)
    form.stop(machine)

    # A service has neither sudo nor a terminal. Its files still belong to the user of the package.
    machine.run_as_root("chmod 600 /etc/mews/mews.toml")
    machine.open_terminal(f"sudo env --unset=SUDO_UID {serve} < /dev/null").wait_for_node().press_control_c()
    # Root has now started the node last.
    machine.open_terminal("mewsd").wait_for_node().press_control_c()


def check_package_with_data_disk(form, lan):
    """The node gets the capacity of its data disk, not that of its metadata disk."""
    machine = lan.add_machine("board")
    form.install(machine)
    machine.mount_disk("/mnt/disk1", "root")
    section = TEXT.split("### Data on a large disk")[1]
    create, option, drop_in, restart = re.findall(r"^\d\. .*`((?:sudo|data_dir|ReadWritePaths).*?)`", section, re.M)[:4]
    machine.write("/etc/mews/mews.toml", re.sub(r"(?m)^data_dir.*", option, machine.read("/etc/mews/mews.toml")))
    machine.run_as_root("mkdir -p /etc/systemd/system/mewsd.service.d")
    machine.write("/etc/systemd/system/mewsd.service.d/override.conf", f"[Service]\n{drop_in}\n")
    machine.run(f"{create}; sudo systemctl daemon-reload; {restart}")
    form.create_store(machine)
    (node,) = machine.read_status()["nodes"]
    assert 1 << 30 < node["role"]["capacity"] <= 2 << 30, node
    form.stop(machine)


def check_backup_disks_of_container(form, lan):
    """A first backup fails without its disk, and reaches a disk that is mounted later."""
    machine = lan.add_machine("plugged")
    form.install(machine)
    machine.mount_disk("/mnt/usb", form.find_user())
    form.create_store(machine)
    machine.run("docker compose exec mews mews status")
    give_disk = Page("install.md").take("chown 65532")

    def swap_disk(name, after_change):
        backup = f"mews backup /mnt/usb/{name}"
        machine.run(f"sudo umount /mnt/usb; {after_change}")
        machine.attempt(give_disk)
        machine.run_refused(backup, "Check that its disk is mounted")
        machine.mount_disk("/mnt/usb", "root")
        machine.run(f"{give_disk}\n{after_change}\n{backup}")
        assert machine.locate(f"/mnt/usb/{name}/.mews").is_dir()

    swap_disk("shared", "")
    machine.write("compose.yaml", machine.read("compose.yaml").replace("/mnt:/mnt:rslave", "/mnt/usb:/mnt/usb"))
    form.start(machine)
    swap_disk("private", "docker compose restart")
    form.stop(machine)


def check_container(form, lan):
    """The file in the volume overrides the image's addresses, and one at the place of a package is named."""
    machine = lan.add_machine("secured")
    form.install(machine)
    machine.mount_disk("/mnt/usb", form.find_user())
    form.create_store(machine)
    (form.locate_node(machine) / "mews.toml").write_text('[s3_api]\ntls_bind_addr = "[::]:3943"\n[tls]\nself_signed = true\n')
    machine.run_as_root("mkdir /etc/mews; touch /etc/mews/mews.toml")
    machine.write("compose.yaml", machine.read("compose.yaml").replace('"/mnt:/mnt:rslave"', '"/etc/mews:/etc/mews"'))
    form.start(machine)
    machine.run("curl --insecure --silent --output /dev/null https://secured.example.org:3943/")
    assert "ignoring /etc/mews/mews.toml" in machine.read("/run/mewsd.log")


def follow(form, lan):
    try:
        Story(form, lan).follow()
        for machine in lan.machines:
            form.stop(machine)
        if isinstance(form, Package):
            check_package(form, lan)
            check_package_with_data_disk(form, lan)
        if isinstance(form, Container):
            check_container(form, lan)
            check_backup_disks_of_container(form, lan)
    except Exception as failure:
        failure.add_note(f"In the form {type(form).__name__}.\n{lan.read_logs()}")
        raise


isolate()
mewsd, mews, work = (Path(argument).resolve() for argument in sys.argv[1:4])
packed = pack_programs(work / "packed", mewsd, mews)
forms = [form(packed) for form in (Folder, Package, Container) if form.__name__ in sys.argv[4:] or not sys.argv[4:]]
with ThreadPoolExecutor() as pool:
    runs = [pool.submit(follow, form, Lan(work / type(form).__name__, form.column)) for form in forms]
if failures := [run.exception() for run in runs if run.exception()]:
    raise ExceptionGroup("the manual is wrong", failures)
