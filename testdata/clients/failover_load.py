"""Writes and reads an object twice a second, without retries, and logs the outcomes: failover_load.py ENDPOINT NAME."""

import json
import os
import sys
import threading
import time

import boto3
from botocore.config import Config

endpoint, name = sys.argv[1:]
config = Config(retries={"total_max_attempts": 1})
s3 = boto3.client("s3", endpoint_url=endpoint, aws_access_key_id="app", aws_secret_access_key="app-secret", region_name="mews", config=config)


def log(began, outcome):
    os.write(1, json.dumps({"began": began, "outcome": outcome}).encode() + b"\n")


def write_and_read():
    began, body = time.time(), os.urandom(20_000)
    key = f"{name}/{began}"
    log(began, "waiting")
    try:
        s3.put_object(Bucket="default", Key=key, Body=body)
        is_same = s3.get_object(Bucket="default", Key=key)["Body"].read() == body
    except Exception as error:
        log(began, repr(error))
        return
    # The log must not hide a request that has stalled, and has then been served.
    log(began, "wrong bytes" if not is_same else "ok" if time.time() - began < 5 else "stalled")


while True:
    threading.Thread(target=write_and_read, daemon=True).start()
    time.sleep(0.5)
