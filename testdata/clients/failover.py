"""Cuts off the node that boto3 uses, behind the manual's proxy and behind a gateway: failover.py MEWSD MEWS EMPTY_FOLDER."""

import json
import re
import shutil
import sys
import time
from pathlib import Path

from installed_machine import HERE, Lan, isolate, run_shell
from manual_machine import Page, wait_until

# The promise of the manual.
FAIL_OVER_SECS = 10
ENDPOINTS = {"gateway": "http://127.0.0.1:3900", "proxy": "http://127.0.0.1:9000", "direct": "http://home.example.org:3900"}


def start_cluster(lan, programs):
    machines = [lan.add_machine(name) for name in ("home", "parents", "office", "app")]
    home, parents, office, app = machines
    for machine in machines:
        for program in programs:
            machine.write(f"/usr/local/bin/{program.name}", "")
            run_shell(f"mount --bind {program} {machine.locate('/usr/local/bin') / program.name}")
        # Otherwise, a neighbour would soon notice that nobody has the address, and refuse connections at once.
        machine.run_as_root("\n".join(f"ip neighbour add {other.ip} lladdr {other.mac} dev eth0" for other in machines))
    start_node(home, "mewsd quickstart --s3-addr :3900 --access-key app --secret-key app-secret")
    token = invite(home)
    for machine in (parents, office):
        start_node(machine, f"mewsd join {token} --s3-addr :3900")
    wait_until_safe(home)
    start_node(app, Page("ports.md").take("--gateway").replace("TOKEN", invite(home)).strip())
    wait_until_safe(home)
    return home, app


def start_node(machine, command):
    log = machine.write("/run/mewsd.log", "")
    log.chmod(0o666)
    machine.open_terminal(f"{command} > /run/mewsd.log 2>&1")
    wait_until(f"the start of {machine.name}", lambda: "is running. " in log.read_text())


def invite(machine):
    return re.search(r"mews1-\S+", machine.run(Page("cluster.md").take("node invite")))[0]


def wait_until_safe(machine):
    wait_until("everything is safe", lambda: machine.run("mews status").startswith("Everything is safe") and not machine.read_status()["waitingFor"])


def start_client(app, endpoint):
    app.locate("/opt/load.py").write_text((HERE / "failover_load.py").read_text())
    log = app.locate(f"/tmp/{endpoint}.jsonl")
    app.open_terminal(f"{sys.executable} /opt/load.py {ENDPOINTS[endpoint]} {endpoint} > /tmp/{log.name}")
    return log


def read_requests(log):
    """The time at which each request has begun, with its outcome if it has ended."""
    lines = log.read_text().split("\n")[:-1] if log.exists() else []
    return {event["began"]: event["outcome"] for event in map(json.loads, lines)}


def wait_until_served(endpoint, log):
    try:
        wait_until(f"the client of {endpoint} is served", lambda: list(read_requests(log).values()).count("ok") >= 5)
    except AssertionError as failure:
        failure.add_note(f"Its outcomes: {set(read_requests(log).values())}")
        raise


def check_fail_over(lan, programs):
    home, app = start_cluster(lan, programs)
    app.write("Caddyfile", Page("ports.md").take("reverse_proxy", "caddyfile"))
    app.open_terminal(f"{shutil.which('caddy')} run > caddy.log 2>&1")
    wait_until("the proxy serves", lambda: app.attempt(f"curl --fail {ENDPOINTS['proxy']}/minio/health/ready")[0] == 0)
    logs = {endpoint: start_client(app, endpoint) for endpoint in ENDPOINTS}
    for endpoint, log in logs.items():
        wait_until_served(endpoint, log)

    run_shell(f"ip link set {home.cable} nomaster")
    cut = time.time()
    end = cut + FAIL_OVER_SECS + 20
    # The last requests need time to end.
    time.sleep(end + 10 - time.time())
    for endpoint, log in logs.items():
        requests = read_requests(log)
        outcomes = [outcome for began, outcome in requests.items() if cut + FAIL_OVER_SECS <= began <= end]
        last_miss = max((began - cut for began, outcome in requests.items() if outcome != "ok" and began <= end), default=None)
        print(f"{endpoint}: {outcomes.count('ok')} of {len(outcomes)} are served; the last one that is not began at {last_miss} s")
        expected = "waiting" if endpoint == "direct" else "ok"
        assert len(outcomes) >= 10 and set(outcomes) == {expected}, f"{endpoint}: {outcomes}"


isolate()
mewsd, mews, work = (Path(argument).resolve() for argument in sys.argv[1:])
lan = Lan(work, 0)
try:
    check_fail_over(lan, [mewsd, mews])
except Exception as failure:
    failure.add_note(lan.read_logs())
    raise
