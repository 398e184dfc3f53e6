"""Copies and completions that fail after more than nine seconds. Each client must report that, also behind a proxy.

The arguments are MEWSD MEWS EMPTY_FOLDER. Each case has its own daemon, whose disk gives a block a second and then fails:

    client ─▶ proxy, if any ─▶ Relay ─▶ daemon ─▶ pipes in place of the block files
"""

import base64
import contextlib
import errno
import itertools
import os
import random
import re
import shutil
import socket
import socketserver
import subprocess
import sys
import threading
import time
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from manual_machine import FLAGS, TIMEOUT_SECS, Page, wait_until

KEY, SECRET, REGION, BUCKET = "late-key", "late-secret", "mews", "late"
# mc uploads in parts from 16 MiB on.
DATA = random.Random(1).randbytes(17 << 20)
# The disk gives this many blocks, one a second. The early head is due after nine.
SLOW_BLOCKS = 11
CONCURRENT_CASES = 8

BOTO3 = "import boto3; s3 = boto3.client('s3'); "
RCLONE = ["rclone", "--retries", "1", "--low-level-retries", "1"]
# A copy renames `source` to `target`. A completion ends the upload of the file `data` to `target`.
COMMANDS = {
    ("mc", "copy"): ["mc", "mv", "mews/late/source", "mews/late/target"],
    ("mc", "completion"): ["mc", "cp", "data", "mews/late/target"],
    ("aws-cli", "copy"): ["aws", "s3", "mv", "s3://late/source", "s3://late/target"],
    ("aws-cli", "completion"): ["aws", "s3", "cp", "data", "s3://late/target"],
    ("boto3", "copy"): [sys.executable, "-c", BOTO3 + "s3.copy_object(Bucket='late', Key='target', CopySource='late/source')"],
    ("boto3", "completion"): [sys.executable, "-c", BOTO3 + "s3.upload_file('data', 'late', 'target')"],
    ("rclone", "copy"): [*RCLONE, "moveto", "mews:late/source", "mews:late/target"],
    ("rclone", "completion"): [*RCLONE, "copyto", "--s3-upload-cutoff", "5M", "data", "mews:late/target"],
}

# The least that S3 needs. nginx then buffers, and speaks HTTP/1.0 to the daemon. That is the default of nginx 1.22.
PLAIN_NGINX = """client_max_body_size 0;
proxy_http_version 1.0;
proxy_set_header Host $http_host;
location / { proxy_pass http://127.0.0.1:3900; }"""
NGINX_SERVERS = {"nginx of the manual": Page("ports.md").take("proxy_pass", "nginx"), "plain nginx": PLAIN_NGINX}
ROUTES = ["direct", "Caddy", *NGINX_SERVERS]


class FailingDisk:
    """Replaces the block files by pipes, so that the daemon reads them at the pace of `feed_and_fail`."""

    def __init__(self, folder):
        self.spare = folder / "spare"
        self.blocks = {path: path.read_bytes() for path in (folder / "store/data/blocks").glob("*/*")}
        assert len(self.blocks) > SLOW_BLOCKS, f"only {len(self.blocks)} block files"
        for path in self.blocks:
            os.mkfifo(self.spare)
            self.spare.rename(path)

    def feed_and_fail(self):
        for _ in range(SLOW_BLOCKS):
            path, pipe = wait_until("the daemon reads a block", self.open_awaited_pipe)
            time.sleep(1)
            with open(pipe, "wb") as file:
                os.set_blocking(pipe, True)
                file.write(self.blocks.pop(path))
                self.damage(path)
        time.sleep(1)
        for path in self.blocks:
            # Closing the pipe ends a read that waits for it.
            with open(path, "r+b", buffering=0):
                self.damage(path)

    def open_awaited_pipe(self):
        for path in self.blocks:
            try:
                return path, os.open(path, os.O_WRONLY | os.O_NONBLOCK)
            except OSError as error:
                if error.errno != errno.ENXIO:
                    raise
        return None

    def damage(self, path):
        self.spare.write_bytes(b"damaged")
        self.spare.rename(path)


class Relay(socketserver.ThreadingTCPServer):
    """Passes bytes on. At the first copy or completion, it lets the disk fail, and records the response."""

    daemon_threads = True

    def __init__(self, folder, daemon_port):
        super().__init__(("127.0.0.1", 0), RelayedConnection)
        self.folder, self.daemon_port = folder, daemon_port
        self.late_response = None

    def watch_request(self, is_long):
        """Returns the buffer for the response."""
        if not is_long or self.late_response is not None:
            return bytearray()
        self.late_response = bytearray()
        threading.Thread(target=FailingDisk(self.folder).feed_and_fail, daemon=True).start()
        return self.late_response


class RelayedConnection(socketserver.StreamRequestHandler):
    def handle(self):
        self.response = bytearray()
        with socket.create_connection(("127.0.0.1", self.server.daemon_port)) as daemon, contextlib.suppress(ConnectionError):
            threading.Thread(target=self.relay_responses, args=[daemon], daemon=True).start()
            while head := b"".join(itertools.takewhile(bytes.strip, self.rfile)).decode():
                self.relay_request(daemon, head)

    def relay_request(self, daemon, head):
        line, *fields = head.splitlines()
        fields = {name.lower(): value.strip() for name, value in (field.split(":", 1) for field in fields)}
        length = int(fields.get("content-length", 0))
        is_completion = line.startswith("POST") and "uploadId=" in line
        self.response = self.server.watch_request(is_completion or "x-amz-copy-source" in fields)
        if is_completion:
            daemon.sendall(add_checksum(line, fields, self.rfile.read(length)))
        else:
            # The client may wait for `100 Continue`.
            daemon.sendall(f"{head}\r\n".encode())
            daemon.sendall(self.rfile.read(length))

    def relay_responses(self, daemon):
        with contextlib.suppress(OSError):
            while piece := daemon.recv(65536):
                self.response += piece
                self.connection.sendall(piece)
        with contextlib.suppress(OSError):
            self.connection.shutdown(socket.SHUT_RDWR)


def add_checksum(line, fields, body):
    """A completion is long only if it names a checksum that its parts lack. mc and rclone have no option for that."""
    checksum = base64.b64encode(zlib.crc32(DATA).to_bytes(4)).decode()
    request = AWSRequest("POST", f"http://{fields['host']}{line.split()[1]}", {"x-amz-checksum-crc32": checksum}, body)
    S3SigV4Auth(Credentials(KEY, SECRET), "s3", REGION).add_auth(request)
    kept = [(name, value) for name, value in fields.items() if not name.startswith(("x-amz-", "authorization"))]
    lines = [line, *(f"{name}: {value}" for name, value in [*kept, *request.headers.items()])]
    return "\r\n".join([*lines, "", ""]).encode() + body


@contextlib.contextmanager
def run_server(folder, command):
    with (folder / f"{Path(command[0]).name}.log").open("w") as log:
        environment = {"PATH": os.environ["PATH"], "HOME": str(folder)}
        server = subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield Path(log.name)
    finally:
        server.kill()
        server.wait()


def start_daemon(stack, folder, mewsd):
    """Returns the port of its S3 API."""
    addresses = [word for flag in FLAGS.values() for word in (flag, "127.0.0.1:0")]
    command = [mewsd, "quickstart", "--dir", folder / "store", "--bucket", BUCKET, "--access-key", KEY, "--secret-key", SECRET, *addresses]
    log = stack.enter_context(run_server(folder, command))
    return int(wait_until("the daemon starts", lambda: re.search(r"endpoint +http://127.0.0.1:(\d+)\n", log.read_text()))[1])


def start_proxy(stack, folder, route, upstream):
    """Returns the address for the client."""
    if route == "direct":
        return upstream
    # On a loopback address of its own, nobody takes the port before the proxy does.
    ip = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}.{random.randint(1, 254)}"
    with socket.create_server((ip, 0)) as listener:
        port = listener.getsockname()[1]
    if route == "Caddy":
        config = f"{{\n admin off\n}}\nhttp://{ip}:{port} {{\n bind {ip}\n reverse_proxy {upstream}\n}}\n"
        command = ["caddy", "run", "--adapter", "caddyfile", "--config", folder / "proxy.conf"]
    else:
        paths = "".join(f"{kind}_temp_path {kind}; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        server = NGINX_SERVERS[route].replace("127.0.0.1:3900", upstream)
        config = f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths} server {{ listen {ip}:{port};\n{server} }} }}"
        command = ["nginx", "-e", "stderr", "-p", folder, "-c", folder / "proxy.conf"]
    (folder / "proxy.conf").write_text(config)
    stack.enter_context(run_server(folder, command))
    wait_until(f"{route} listens", lambda: is_listening(ip, port))
    return f"{ip}:{port}"


def is_listening(ip, port):
    with socket.socket() as probe:
        return probe.connect_ex((ip, port)) == 0


def run_client(folder, command, operation, address):
    (folder / "data").write_bytes(DATA)
    # Otherwise, aws-cli copies in parts.
    (folder / "aws.conf").write_text("[default]\ns3 =\n  multipart_threshold = 1GB\n" if operation == "copy" else "")
    rclone = {"TYPE": "s3", "PROVIDER": "Other", "REGION": REGION, "ENDPOINT": f"http://{address}", "NO_CHECK_BUCKET": "true"}
    rclone |= {"ACCESS_KEY_ID": KEY, "SECRET_ACCESS_KEY": SECRET}
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_ENDPOINT_URL": f"http://{address}",
        "AWS_CONFIG_FILE": str(folder / "aws.conf"),
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_MAX_ATTEMPTS": "1",
        "AWS_REQUEST_CHECKSUM_CALCULATION": "when_required",
        "MC_HOST_mews": f"http://{KEY}:{SECRET}@{address}",
        **{f"RCLONE_CONFIG_MEWS_{name}": value for name, value in rclone.items()},
    }
    return subprocess.run(
        command, cwd=folder, env=environment, timeout=TIMEOUT_SECS,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )


def check_response(route, response, log):
    """Proves that the client has met the late failure, and not another one."""
    if route == "plain nginx":
        assert re.match(rb"HTTP/1.0 500 ", response), f"HTTP/1.0 must get its status: {response}\n{log}"
    else:
        is_broken = re.fullmatch(rb"HTTP/1.1 200 .*\?>[^<]*<!-- InternalError[^>\r]*\r\n", response, re.S)
        assert is_broken, f"an early answer must break off without a document: {response}\n{log}"


def run_case(session_lock, folder, mewsd, client, operation, route):
    folder.mkdir()
    with contextlib.ExitStack() as stack:
        port = start_daemon(stack, folder, mewsd)
        with session_lock:
            s3 = boto3.client("s3", REGION, endpoint_url=f"http://127.0.0.1:{port}", aws_access_key_id=KEY, aws_secret_access_key=SECRET)
        if operation == "copy":
            s3.put_object(Bucket=BUCKET, Key="source", Body=DATA)
            # Only a copy that encrypts reads its source.
            rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
            s3.put_bucket_encryption(Bucket=BUCKET, ServerSideEncryptionConfiguration={"Rules": [rule]})
        relay = stack.enter_context(Relay(folder, port))
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        stack.callback(relay.shutdown)
        address = start_proxy(stack, folder, route, f"127.0.0.1:{relay.server_address[1]}")
        done = run_client(folder, COMMANDS[client, operation], operation, address)
        keys = [entry["Key"] for entry in s3.list_objects_v2(Bucket=BUCKET).get("Contents", [])]
    assert done.returncode != 0, f"the client reports a success, and the bucket has {keys}"
    assert keys == (["source"] if operation == "copy" else []), f"the bucket has {keys}"
    assert relay.late_response is not None, f"the client has failed before its {operation}: {done.stdout}"
    check_response(route, bytes(relay.late_response), (folder / f"{mewsd.name}.log").read_text())
    shutil.rmtree(folder)
    return done.stdout.strip().splitlines()[-1]


def main():
    mewsd, _, work = (Path(argument).resolve() for argument in sys.argv[1:])
    os.environ["PATH"] += os.pathsep + "/usr/sbin"
    for program, source in {"mc": "minio-client of conda-forge", "caddy": "caddy of Debian", "nginx": "nginx of Debian"}.items():
        assert shutil.which(program), f"{program} is missing; install the package {source}"
    cases = [(*command, route) for route in ROUTES for command in COMMANDS]
    # boto3 cannot create clients concurrently.
    session_lock = threading.Lock()
    with ThreadPoolExecutor(CONCURRENT_CASES) as pool:
        runs = [pool.submit(run_case, session_lock, work / str(number), mewsd, *case) for number, case in enumerate(cases)]
    for case, run in zip(cases, runs, strict=True):
        name = ", ".join(case)
        print(f"FAILED {name}: {run.exception()!r}" if run.exception() else f"ok {name}: {run.result()}")
    sys.exit(any(run.exception() for run in runs))


if __name__ == "__main__":
    main()
