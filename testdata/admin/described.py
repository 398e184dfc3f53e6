"""Requests made up by schemathesis from the OpenAPI document of a running daemon, right ones and wrong ones.

Held against it: no answer that the document does not have, no field that it does not have, no wrong request that is done, nothing
done without a token, and never a 500.
"""

import json
import os
import subprocess
import sys
import urllib.request

ENDPOINT = os.environ["ADMIN"]
TOKEN = os.environ["TOKEN"]
WORK = os.environ["WORK"]
# These would connect to wherever a made-up address points.
LEFT_OUT = ["ConnectClusterNodes", "AddAlertTarget"]
# Not: that every request which follows the document is done. It cannot say which ids there are, or that two fields exclude each other.
CHECKS = [
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
    "negative_data_rejection",
    "ignored_auth",
    "unsupported_method",
]


def closed(value):
    """A schema that takes no fields but those that it names."""
    if isinstance(value, list):
        return [closed(each) for each in value]
    if not isinstance(value, dict):
        return value
    value = {name: closed(each) for name, each in value.items()}
    if "properties" in value and value.get("type") == "object":
        value.setdefault("additionalProperties", False)
    return value


opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
with opener.open(f"{ENDPOINT}/v2/openapi.json", timeout=60) as response:
    document = json.load(response)
document["components"]["schemas"] = closed(document["components"]["schemas"])
path = os.path.join(WORK, "openapi.json")
with open(path, "w", encoding="utf-8") as file:
    json.dump(document, file)
# TRACE is refused before anybody looks at its path, with 501. So is what a call does not do yet, which is no fault of the server's.
with open(os.path.join(WORK, "schemathesis.toml"), "w", encoding="utf-8") as file:
    file.write('[phases.coverage]\nunexpected-methods = ["PUT", "PATCH", "DELETE"]\n')
    file.write('[checks.not_a_server_error]\nexpected-statuses = ["2xx", "4xx", 501]\n')
command = [os.path.join(os.path.dirname(sys.executable), "schemathesis"), "run", path]
command += ["--url", ENDPOINT, "--header", f"Authorization: Bearer {TOKEN}"]
command += ["--checks", ",".join(CHECKS), "--phases", "coverage,fuzzing", "--mode", "all"]
command += ["--max-examples", os.environ.get("EXAMPLES", "5"), "--seed", "1", "--generation-deterministic"]
command += ["--request-timeout", "60", "--no-color"]
command += ["--suppress-health-check", "all"]
for name in LEFT_OUT:
    command += ["--exclude-operation-id", name]
sys.exit(subprocess.run(command, cwd=WORK).returncode)
