"""Starts servers and measures them, for the scripts beside this file."""

import json
import os
import re
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

KEY, SECRET = "GK" + secrets.token_hex(12), secrets.token_hex(32)
ENV = {**os.environ, "AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_REGION": "us-east-1",
       "MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": SECRET, "MINIO_UPDATE": "off", "AWS_EC2_METADATA_DISABLED": "true"}
START_MAX = 60  # seconds; SeaweedFS needs about ten


def program(name):
    """The path of a program, or None."""
    return shutil.which(os.environ.get(name.upper().replace("-", "_"), name))


def addresses(count):
    """Free addresses on this machine."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [each.getsockname()[1] for each in sockets]
    for each in sockets:
        each.close()
    return [f"127.0.0.1:{port}" for port in ports]


def quickstart(daemon, folder, at):
    """The command that starts Mews on four free addresses. The first one is for the S3 API."""
    command = [daemon, "quickstart", "--dir", folder, "--access-key", KEY, "--secret-key", SECRET]
    for api, addr in zip(("s3", "rpc", "web", "admin"), at):
        command += [f"--{api}-addr", addr]
    return command


def output(command):
    done = subprocess.run(command, env=ENV, capture_output=True, text=True)
    if done.returncode:
        raise RuntimeError(f"{command[0]} {command[-1]} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


@contextmanager
def running(command, addr):
    """Runs a server, from when it accepts connections."""
    with tempfile.TemporaryFile("w+") as log:
        server = subprocess.Popen(command, env=ENV, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            until = time.monotonic() + START_MAX
            while not accepts(addr):
                if server.poll() is not None or time.monotonic() > until:
                    log.seek(0)
                    raise RuntimeError(f"{command[0]} did not start:\n{log.read()[-2000:]}")
                time.sleep(0.01)
            yield server
        finally:
            server.terminate()
            try:
                server.wait(30)
            except subprocess.TimeoutExpired:
                server.kill()
                server.wait()


def accepts(addr):
    host, port = addr.split(":")
    with socket.socket() as client:
        return client.connect_ex((host, int(port))) == 0


def memory(server, field):
    """The server's memory in MiB: `VmRSS` now, `VmHWM` at most so far."""
    status = Path(f"/proc/{server.pid}/status").read_text()
    return int(re.search(rf"{field}:\s*(\d+) kB", status)[1]) / 1024


def bench(addr, *arguments):
    """Runs `mews bench`, and returns its rows."""
    command = [program("mews"), "bench", "--endpoint", f"http://{addr}", "--keep", "--json", *arguments]
    done = subprocess.run(command, env=ENV, capture_output=True, text=True)
    if not done.stdout:
        raise RuntimeError(done.stderr)
    return json.loads(done.stdout)["rows"]


def work(addr, *arguments):
    """The result of one kind of operation. None of them may fail."""
    row = bench(addr, *arguments)[0]
    if row["failed"]:
        raise RuntimeError(f"{row['work']} failed: {row['errors']}")
    return row


def warm_up(addr):
    """Writes some objects. A store may refuse that for some seconds after its start."""
    until = time.monotonic() + START_MAX
    while True:
        try:
            if not bench(addr, "put", "--count", "20")[0]["failed"]:
                return
            reason = "writes fail"
        except RuntimeError as error:
            reason = error
        if time.monotonic() > until:
            raise RuntimeError(f"not ready after {START_MAX} seconds: {reason}")
        time.sleep(0.5)


# How to start each store. `at` are free addresses; the first one is for the S3 API.


def prepare_mews(daemon, folder, at, synced):
    create = quickstart(daemon, folder, at)
    if synced:
        return create
    # Only a configuration file can disable the syncs.
    with running(create, at[0]):
        warm_up(at[0])
    config = Path(folder, "mews.toml")
    config.write_text(f"""
        metadata_dir = "{folder}/meta"
        data_dir = "{folder}/data"
        replication_factor = 1
        metadata_fsync = false
        data_fsync = "off"
        rpc_bind_addr = "{at[1]}"
        [s3_api]
        api_bind_addr = "{at[0]}"
    """)
    return [daemon, "serve", "--config", config]


def prepare_garage(daemon, folder, at, synced):
    config = Path(folder, "garage.toml")
    config.write_text(f"""
        metadata_dir = "{folder}/meta"
        data_dir = "{folder}/data"
        replication_factor = 1
        metadata_fsync = {str(synced).lower()}
        data_fsync = {str(synced).lower()}
        rpc_bind_addr = "{at[1]}"
        rpc_public_addr = "{at[1]}"
        rpc_secret = "{SECRET}"
        [s3_api]
        api_bind_addr = "{at[0]}"
        s3_region = "us-east-1"
    """)
    command = [daemon, "-c", config]
    with running([*command, "server"], at[0]):
        node = output([*command, "node", "id", "-q"]).split("@")[0]
        output([*command, "layout", "assign", "-z", "here", "-c", "100G", node])
        output([*command, "layout", "apply", "--version", "1"])
        output([*command, "key", "import", "--yes", KEY, SECRET])
        output([*command, "key", "allow", "--create-bucket", KEY])
    return [*command, "server"]


def prepare_minio(daemon, folder, at, synced):
    return [daemon, "server", "--quiet", f"--address={at[0]}", f"--console-address={at[1]}", f"{folder}/data"]


def prepare_seaweedfs(daemon, folder, at, synced):
    config = Path(folder, "s3.json")
    key = {"accessKey": KEY, "secretKey": SECRET}
    config.write_text(json.dumps({"identities": [{"name": "bench", "credentials": [key], "actions": ["Admin"]}]}))
    names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
    ports = [f"-{name}={addr.split(':')[1]}" for name, addr in zip(names, at)]
    # A new bucket gets volumes of its own, more than the default maximum allows.
    options = [f"-dir={folder}", "-ip=127.0.0.1", "-volume.max=100", "-s3", f"-s3.config={config}"]
    return [daemon, "server", *options, *ports]
