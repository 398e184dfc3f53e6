"""Runs the code blocks of the manual's pages, and checks what the pages promise: manual.py MEWSD MEWS EMPTY_FOLDER.

Each block that is marked `sh` on these pages must be taken by a step here, or in manual_disasters.py.
Each sample of output, on any page, must be compared with a real run here.
"""

import re
import shutil
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from manual_audits import follow_audits, take_audit_blocks
from manual_examples import EXAMPLES
from manual_machine import README, Network, Page, create_token, find_token, follow_all, list_samples, start_without_invitations, wait_until
from manual_offsite import follow_rclone_copy, follow_restic_copy
from manual_samples import assert_all_compared, check_comparison
from manual_websites import follow_websites

# Too large for the metadata, so it is stored in a block.
PHOTO = "a cat\n" * 5000
LETTER = "a letter\n"


def write_user_files(machine):
    for path, text in {"cat.jpg": PHOTO, "Pictures/cat.jpg": PHOTO, "Documents/letter.txt": LETTER}.items():
        machine.write(path, text)


def assert_restored(machine):
    assert [file.read_text() for file in (machine.folder / "restored").rglob("letter.txt")] == [LETTER]


def follow_readme(home):
    page = Page(README)
    shown = home.run(page.take("mews undo", ""))
    page.take_sample("Restored", "text").compare(shown)
    assert shown.endswith("\nhello\n"), shown
    home.open_terminal()


def follow_buckets(home):
    page = Page("buckets.md")
    home.run(page.take("key create owner"))
    home.write("upload/shared/cat.jpg", PHOTO)
    home.write("upload/archive/cat.jpg", PHOTO)
    home.run("aws s3 sync upload s3://files")
    publish, withdraw = page.take("bucket public").splitlines()
    download = "curl http://127.0.0.1:3900/files/shared/cat.jpg"
    home.run(f"{publish}\n{download}", expect=PHOTO)
    home.run_refused(download.replace("shared", "archive"), "403")
    home.run(withdraw)
    home.run_refused(download, "403")

    home.run(page.take("--max-size 10M"))
    home.write("large", "x" * 11_000_000)
    home.run_refused("aws s3 cp large s3://files/", "QuotaExceeded")
    home.run(page.take("bucket expire").replace("--days", "--yes --days"), expect="delete objects after 30 days")
    for part in ("bucket versioning", "bucket cors"):
        home.run(page.take(part))
    preflight = "--request OPTIONS --header 'Origin: https://app.example.org' --header 'Access-Control-Request-Method: PUT'"
    home.run(f"{download} --include {preflight}", expect="access-control-allow-origin: https://app.example.org")
    page.assert_all_taken()


def follow_access(home):
    """Continues with the key and the bucket of `follow_buckets`."""
    page = Page("access.md")
    for part in ("key create phone", "key rotate", "put-bucket-policy"):
        home.run(page.take(part))
    home.run_refused("aws s3 rm s3://files/archive/cat.jpg", "AccessDenied")
    home.run("aws s3 rm s3://files/shared/cat.jpg")
    home.write("cluster.toml", page.take("[buckets.", "toml"))
    home.run(page.take("mews apply"))
    home.run("mews bucket info photos", expect="reader")
    take_audit_blocks(page)
    page.assert_all_taken()


def follow_applications(home):
    page = Page("applications.md")
    write_user_files(home)
    home.open_terminal()
    home.run(page.take("mews bucket create"))
    key = home.query("""GetKeyInfo '{"search": "app", "showSecretKey": true}'""")

    def take_with_key(part):
        return page.take(part).replace("=KEY_ID", f"={key['accessKeyId']}").replace("=SECRET_KEY", f"={key['secretAccessKey']}")

    home.run(take_with_key("aws s3 cp"), expect="cat.jpg")
    link = home.run(page.take("presign")).strip()
    home.run(f"curl --fail --silent '{link}' | cmp - cat.jpg")
    home.run(take_with_key("rclone sync"), expect="0 differences found")
    home.run(take_with_key("restic init"))
    assert_restored(home)
    page.assert_all_taken()


def follow_references(home):
    home.run(Page("admin-api.md").take("Authorization"), expect='"storageNodes"')
    page = Page("alerts.md")
    home.run(page.take("metrics alerts"))
    take_audit_blocks(page)
    page.assert_all_taken()


def follow_disks(home):
    page = Page("disks.md")
    home.run(page.take("scrub-hours"), expect="Scrub complete")
    follow_move(home, page.take("cp -a"))
    page.assert_all_taken()


def follow_move(home, copy):
    """The objects and the undo survive the move, without the old files. Uses the key of `follow_applications`."""
    home.run("aws s3 cp cat.jpg s3://app/moved.jpg; aws s3 cp Documents/letter.txt s3://app/moved.txt")
    home.run("aws s3 rm s3://app/moved.txt; mkdir -p /mnt/disk2")
    home.stop()
    home.run(f"{copy}rm -r mews-data.old")
    home.start("mewsd quickstart")
    wait_until("the copy is checked", lambda: "Each object has" in home.attempt("mews status").stdout)
    home.run("aws s3 cp s3://app/moved.jpg -", expect=PHOTO)
    home.run("mews undo app --since 1h --yes; aws s3 cp s3://app/moved.txt -", expect=LETTER)


def follow_undo(home):
    page = Page("undo.md")
    home.run(page.take("settings undo"), expect="8 daily snapshots")
    snapshot, restore = page.take("meta snapshot").splitlines()
    home.run(snapshot)
    home.stop()
    (name,) = (home.folder / "mews-data/meta/snapshots").iterdir()
    home.run(restore.replace("SNAPSHOT", name.name))
    # manual_disasters.py runs these.
    for part in ("--since 2h", "mewsd export"):
        page.take(part)
    take_audit_blocks(page)
    page.assert_all_taken()


def follow_single_node_pages(folder, programs):
    with Network(folder, programs, ["home"]) as (home,):
        home.start("mewsd quickstart")
        for follow in (follow_readme, follow_buckets, follow_access, follow_applications, follow_references, follow_disks, follow_undo):
            follow(home)


def follow_configuration_file(folder, programs):
    """The complete file works as it stands."""
    with Network(folder, programs, ["home", "office"]) as (home, _office):
        home.run("mkdir -p /etc/mews /var/lib/mews; openssl rand -hex 32 > /etc/mews/rpc_secret; chmod 600 /etc/mews/rpc_secret")
        home.configure(Page("cluster.md").take("metadata_dir", "toml"))
        home.run("mewsd check --config /etc/mews/mews.toml")
        home.start("mewsd serve --config /etc/mews/mews.toml")
        home.run("mews --config /etc/mews/mews.toml node id", expect=home.node_id)
        home.run_refused("mews lost", "has no role")


def start_service(machine):
    """Does what systemd does with the tutorial's unit."""
    unit = dict(line.split("=", 1) for line in machine.read("mewsd.service").splitlines() if "=" in line)
    assert unit["WorkingDirectory"] == str(machine.folder), unit
    machine.start(unit["ExecStart"])


def receive_alert(machine, sample):
    """Follows the sample with a receiver on this machine in place of ntfy. Returns the first message."""
    messages = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            messages.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(204)
            self.end_headers()

    with HTTPServer((machine.ip, 0), Receiver) as server:
        (url,) = re.findall(r"https://\S+", sample.join_commands())
        threading.Thread(target=server.serve_forever, daemon=True).start()
        machine.follow(sample, {url: f"http://{machine.ip}:{server.server_port}/TOPIC"})
        server.shutdown()
    return messages[0]


def assert_three_copies(machine):
    assert machine.query("GetClusterLayout")["parameters"]["replicationFactor"] == 3
    wait_until("all copies exist", lambda: machine.query("GetClusterHealth")["status"] == "healthy")


def follow_tutorial(folder, programs):
    page = Page("tutorial.md")
    with Network(folder, programs, ["home", "parents", "office"]) as machines:
        home, parents, office = machines
        write_user_files(home)
        quickstart = page.take_sample("$ mewsd quickstart")
        home.start(quickstart.join_commands())
        quickstart.compare(home.read_banner())
        for part in ("bucket create photos", "s3 cp cat.jpg", "mews undo"):
            home.follow(page.take_sample(part))
        token = find_token(home.follow(page.take_sample("node invite")))
        join = page.take_sample("$ mewsd join")
        for machine in (parents, office):
            # On loopback, a connection does not come from the address of its machine.
            machine.environment["MEWS_ADDRESS"] = machine.addresses["3901"]
            machine.start(f"{join.join_commands().replace('TOKEN', token)} --name {machine.name}")
        join.compare(office.read_banner())
        safe = page.take_sample("Everything is safe")

        def wait_until_safe():
            wait_until("three copies", lambda: home.query("GetClusterStatus")["completeCopies"] == 3)
            home.wait_for_sample(safe)

        wait_until_safe()

        shutil.copy(home.folder / "laptop.env", office.folder)
        download = page.take_sample("from-home.jpg")
        office.follow(download)
        assert office.read("from-home.jpg") == PHOTO

        describe_service = page.take("mewsd.service")
        page.take("systemctl enable")  # A test may not change the machine's services.
        for machine in machines:
            machine.stop()
            machine.run(describe_service)
        for machine in machines:
            start_service(machine)
        wait_until_safe()
        assert "test" in receive_alert(home, page.take_sample("alert add")).lower()

        # All connections on loopback come from 127.0.0.1, so nodes cannot see each other's addresses.
        office.run(f"mews node connect {parents.node_id}@parents.example.org:3901")
        home.stop()
        office.run(f"rm from-home.jpg\n{download.join_commands()}")
        assert office.read("from-home.jpg") == PHOTO
        office.wait_for_sample(page.take_sample("unreachable"))
        start_service(home)
        assert_three_copies(home)

        home.run("mkdir -p /mnt/usb")
        home.follow(page.take_sample("$ mews backup"), {"sudo ": ""})
        assert "30000 cat.jpg" in home.follow(page.take_sample("mews restore"))
    page.assert_all_taken()


def wait_for_change(machine):
    wait_until("the change has ended", lambda: not machine.query("GetClusterStatus")["waitingFor"])
    assert_three_copies(machine)


def follow_cluster(folder, programs):
    page = Page("cluster.md")
    invite = page.take("node invite")
    page.take("openssl rand")  # `start_without_invitations` runs it.
    page.take("serve --config")  # manual_disasters.py runs it.
    names = ["home", "parents", "office", "cabin", "cellar", "attic"]
    with Network(folder, programs, names) as (home, parents, office, cabin, cellar, attic):
        start_without_invitations([home, parents, office])
        home.run(page.take("layout assign home"))
        write_user_files(home)
        for part in ("bucket create photos", "s3 cp cat.jpg"):
            home.run(Page("tutorial.md").take_sample(part).join_commands())
        wait_until("three copies", lambda: "Each object has 3 copies" in home.run("mews status --verbose"))
        assert_three_copies(home)

        home.run("mews settings copies 2 --yes")
        home.run(f"{page.take('settings copies').strip()} --yes")
        wait_for_change(home)

        cabin.start(f"mewsd join {create_token(home, invite)} --name cabin")
        home.answer("apply", page.take("mews fix"))
        wait_for_change(home)
        home.run(f"{page.take('node remove').strip()} --yes", expect="switch it off")
        cabin.stop()

        # A node does not offer a loopback address by itself.
        options = "--address home.example.org --yes"
        replace = page.take("node replace").strip()
        cellar.start(f"mewsd join {create_token(home, f'{replace} {options}')} --name cellar")
        release = re.compile(f"no longer needs .*{office.node_id[:16]}.*: switch it off")
        wait_until("the old node may be switched off", lambda: release.search(home.run("mews status")))
        office.stop()
        wait_for_change(home)
        assert {role["id"] for role in home.query("GetClusterLayout")["roles"]} == {home.node_id, parents.node_id, cellar.node_id}

        ban, replace = (Page("disasters.md").take(part).replace("office", parents.node_id).strip() for part in ("node ban", "node replace"))
        home.run(f"{ban} --yes", expect="The ban holds")
        attic.start(f"mewsd join {create_token(home, f'{replace} --destroyed {options}')} --name attic")
        wait_for_change(home)
        # All connections on loopback come from 127.0.0.1, so nodes cannot see each other's addresses.
        cellar.run(f"mews node connect {attic.node_id}@attic.example.org:3901")
        wait_until("no relay is needed", lambda: not cellar.query("GetClusterStatus")["relayed"])
        # The object outlives the first three nodes.
        home.stop()
        home.run("aws --endpoint-url http://cellar.example.org:3900 s3 cp s3://photos/cat.jpg -", expect=PHOTO)
    page.assert_all_taken()


check_comparison()
follow_all(
    follow_single_node_pages, follow_websites, follow_configuration_file, follow_tutorial, follow_restic_copy, follow_rclone_copy, follow_cluster,
    follow_audits, *EXAMPLES,
)
assert_all_compared(list_samples())
