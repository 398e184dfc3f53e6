#!/usr/bin/env python3
"""Imports a real MinIO and a real Garage with random users, groups, policies and objects, and compares both stores.

After the import, and again after random changes and a second one, each version must be equal, and each user must get the
same verdict for each operation from both stores, or a refusal that the preview has named.

Needs boto3, and `minio`, `mc` and `garage` on the PATH.
"""

import argparse
import collections
import contextlib
import datetime
import json
import os
import random
import sys
import tempfile
from pathlib import Path

from botocore.exceptions import ClientError, ConnectionClosedError
from stores import Garage, Mews, Minio

BUCKETS = ["app", "app-logs", "photos"]
FOLDERS = ["", "docs/", "home/user0/"]
TAGS = {"TagSet": [{"Key": "team", "Value": "a b"}]}
RULES = {"Rules": [{"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 900}}]}
ACTIONS = """* * * Get* List* Put* Delete* *Object GetObject GetObject PutObject PutObject DeleteObject ListBucket ListBucket GetObjectVersion
    DeleteObjectVersion ListBucketVersions GetBucketLocation GetObjectTagging PutObjectTagging AbortMultipartUpload ListMultipartUploadParts
    ListBucketMultipartUploads GetBucketPolicy PutBucketPolicy CreateBucket PutLifecycleConfiguration GetBucketVersioning""".split()
BUCKET_PATTERNS = [*BUCKETS, *BUCKETS, "*", "app*", "a?p", "p*s", "*-logs"]
KEY_PATTERNS = ["", "/*", "/*", "/*", "/docs/*", "/home/${aws:username}/*", "/*.txt", "/docs/probe.txt"]
CONDITIONS = [
    {"StringEquals": {"aws:username": ["user0", "user1"]}},
    {"StringNotLike": {"aws:username": ["*2"]}},
    {"StringLike": {"aws:UserAgent": ["Boto3/*"]}},
    {"DateLessThan": {"aws:CurrentTime": ["2001-01-01T00:00:00Z"]}},
    {"StringEquals": {"aws:principaltype": ["User"]}},
]


def draw_statement(rng, is_anonymous=False):
    if rng.random() < 0.12:
        # The usual way to limit a listing.
        condition = {"StringLike": {"s3:prefix": [rng.choice(["docs/*", "home/${aws:username}/*"])]}}
        statement = {"Action": ["s3:ListBucket"], "Resource": [f"arn:aws:s3:::{rng.choice(BUCKETS)}"], "Condition": condition}
    else:
        resources = [f"arn:aws:s3:::{rng.choice(BUCKET_PATTERNS)}{rng.choice(KEY_PATTERNS)}" for _ in range(rng.randint(1, 3))]
        actions = [f"s3:{action}" for action in rng.sample(ACTIONS, rng.randint(1, 4))]
        # No NotAction: with such a policy, MinIO of January 2025 cannot export its users.
        statement = {"Action": actions, "Resource": resources}
        if rng.random() < 0.15 and not is_anonymous:
            statement["Condition"] = rng.choice(CONDITIONS)
    return statement | {"Effect": "Deny" if rng.random() < 0.25 else "Allow"}


def try_administer(minio, rng, *args):
    """Passes a random policy to a command. Draws again while MinIO refuses it."""
    for _ in range(50):
        file = minio.folder / "policy.json"
        file.write_text(json.dumps({"Version": "2012-10-17", "Statement": [draw_statement(rng) for _ in range(rng.randint(1, 4))]}))
        with contextlib.suppress(RuntimeError):
            return minio.administer(*args, file)
    raise RuntimeError(f"MinIO refuses each policy for {args}")


def set_public_policy(client, rng, bucket):
    statements = []
    for effect in ["Allow", rng.choice(["Allow", "Deny"])]:
        resources = [f"arn:aws:s3:::{bucket}{rng.choice(['/*', '/docs/*', '/*.txt'])}"] + [f"arn:aws:s3:::{bucket}"] * rng.randint(0, 1)
        actions = [f"s3:{action}" for action in rng.sample(["GetObject", "PutObject", "DeleteObject", "ListBucket", "GetBucketLocation"], 2)]
        statements.append({"Effect": effect, "Principal": {"AWS": ["*"]}, "Action": actions, "Resource": resources})
    with contextlib.suppress(ClientError):
        client.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))


def fill_minio(minio, rng):
    """Returns the secrets of all keys."""
    client = minio.connect(*minio.root)
    for bucket in BUCKETS:
        client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == "app-logs")
        client.put_bucket_tagging(Bucket=bucket, Tagging=TAGS)
        set_public_policy(client, rng, bucket)
    client.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    policies, users = [f"policy{n}" for n in range(6)], [f"user{n}" for n in range(5)] + ["o'dd+user@example.org"]
    for policy in policies:
        try_administer(minio, rng, "policy", "create", "old", policy)
    secrets = {user: f"secret-of-{user}" for user in users}
    for user in users:
        minio.administer("user", "add", "old", user, secrets[user])
        minio.administer("policy", "attach", "old", *rng.sample([*policies, "readwrite", "readonly"], rng.randint(1, 2)), "--user", user)
    for group in ["group0", "group1"]:
        minio.administer("group", "add", "old", group, *rng.sample(users, 2))
        minio.administer("policy", "attach", "old", rng.choice(policies), "--group", group)
    for number in range(4):
        key = f"account{number}"
        secrets[key] = f"secret-of-{key}"
        args = ["user", "svcacct", "add", "old", rng.choice([*users, minio.root[0]]), "--access-key", key, "--secret-key", secrets[key]]
        try_administer(minio, rng, *args, "--policy") if number else minio.administer(*args)
    return secrets | {None: None}


def change_minio(minio, rng, secrets):
    client = minio.connect(*minio.root)
    minio.administer(*rng.choice([("user", "disable", "old", "user3"), ("group", "disable", "old", "group1"), ("group", "enable", "old", "group1")]))
    try_administer(minio, rng, "policy", "create", "old", f"policy{rng.randrange(6)}")
    set_public_policy(client, rng, rng.choice(BUCKETS))
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    client.put_object_lock_configuration(Bucket="app-logs", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
    for bucket in BUCKETS:
        for version in client.list_object_versions(Bucket=bucket)["Versions"]:
            at = {"Bucket": bucket, "Key": version["Key"], "VersionId": version["VersionId"]}
            if rng.random() < 0.3:
                client.put_object_tagging(Tagging={"TagSet": [{"Key": "later", "Value": str(rng.random())}]}, **at)
            if rng.random() < 0.3 and bucket == "app-logs":
                client.put_object_legal_hold(LegalHold={"Status": rng.choice(["ON", "OFF"])}, **at)


def fill_garage(garage, rng):
    secrets = {f"GK{number:024}": f"{number:064}" for number in range(1, 7)}
    for key, secret in secrets.items():
        garage.administer("key", "import", "--yes", "-n", f"key {key[-1]}", key, secret)
    garage.administer("key", "allow", "--create-bucket", rng.choice(list(secrets)))
    for bucket in BUCKETS:
        garage.administer("bucket", "create", bucket)
        garage.administer("bucket", "allow", bucket, "--key", garage.root[0], "--read", "--write", "--owner")
    change_garage(garage, rng, secrets)
    return secrets | {None: None}


def change_garage(garage, rng, secrets):
    for bucket in BUCKETS:
        for key in rng.sample([key for key in secrets if key], 4):
            flags = rng.sample(["--read", "--write", "--owner"], rng.randint(1, 2))
            garage.administer("bucket", rng.choice(["allow", "allow", "deny"]), bucket, "--key", key, *flags)


def write_objects(client, rng, is_minio):
    for bucket in BUCKETS:
        client.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration=RULES)
        for _ in range(12):
            at = {"Bucket": bucket, "Key": rng.choice(["a", "a b+c", "ü/€", "dir/x", "dir-x", "100%", "q?&=<"])}
            options = {"Metadata": {f"field{n}": rng.choice(["", "two words", "v"]) for n in range(rng.choice([0, 1, 66]))}}
            options |= rng.choice([{}, {"ContentType": "text/x-odd"}, {"CacheControl": "no-store", "ContentEncoding": "gzip"}])
            if is_minio:
                options |= rng.choice([{}, {"Tagging": "k=v&e="}]) | rng.choice([{}, {"ServerSideEncryption": "AES256"}])
            is_locked = is_minio and bucket == "app-logs"
            if is_locked and rng.random() < 0.4:
                until = datetime.datetime(2100, 1, 1, tzinfo=datetime.UTC)
                options |= {"ObjectLockMode": rng.choice(["GOVERNANCE", "COMPLIANCE"]), "ObjectLockRetainUntilDate": until}
            kind = rng.random()
            if kind < 0.15 and is_minio and bucket != "app":
                client.delete_object(**at)
            elif kind > 0.9 and not is_locked:
                upload = client.create_multipart_upload(**at, **options)["UploadId"]
                sizes = zip(rng.choice([(1, 2, 3), (1, 3, 7)]), (5 << 20, 100) if is_minio else (3000, 5, 70000), strict=False)
                answers = {n: client.upload_part(**at, UploadId=upload, PartNumber=n, Body=rng.randbytes(size)) for n, size in sizes}
                parts = [{"PartNumber": n, "ETag": answer["ETag"]} for n, answer in answers.items()]
                client.complete_multipart_upload(**at, UploadId=upload, MultipartUpload={"Parts": parts})
            else:
                client.put_object(Body=rng.randbytes(rng.choice([0, 10, 20000])), ChecksumAlgorithm="CRC32", **at, **options)


def read_history(client, bucket, is_versioned):
    """All versions of each key, the newest first."""
    fields = "ContentType CacheControl ContentEncoding Metadata ServerSideEncryption ObjectLockMode ObjectLockRetainUntilDate".split()
    history = collections.defaultdict(list)
    listing = client.list_object_versions(Bucket=bucket) if is_versioned else client.list_objects_v2(Bucket=bucket)
    for entry in listing.get("Versions" if is_versioned else "Contents", []):
        at = {"Bucket": bucket, "Key": entry["Key"]} | ({"VersionId": entry["VersionId"]} if is_versioned else {})
        answer = client.get_object(**at)
        tags = client.get_object_tagging(**at)["TagSet"] if answer.get("TagCount") else []
        version = {name: answer.get(name) for name in fields} | {"tags": sorted(map(str, tags)), "is current": entry.get("IsLatest")}
        # Mews has a default for the type, and Garage has none.
        version["ContentType"] = (version["ContentType"] or "binary/octet-stream").replace("application/octet", "binary/octet")
        history[entry["Key"]].append(version | {"content": hash(answer["Body"].read()), "hold": answer.get("ObjectLockLegalHoldStatus") == "ON"})
    for entry in listing.get("DeleteMarkers", []):
        history[entry["Key"]].append({"marker is current": entry["IsLatest"]})
    return {key: versions for key, versions in history.items() if "probe" not in key}


def list_operations(root, is_minio):
    """Name and arguments of each operation. Those that write touch only keys with `probe`, or repeat a setting."""
    for bucket in BUCKETS:
        at = {"Bucket": bucket}
        reads = ["head_bucket", "get_bucket_location", "get_bucket_versioning", "list_multipart_uploads", "get_bucket_lifecycle_configuration"]
        reads += ["get_bucket_acl"] + (["list_object_versions", "get_bucket_tagging", "get_bucket_policy"] if is_minio else ["get_bucket_cors"])
        yield from ((name, at) for name in [*reads, "list_objects_v2", "delete_bucket"])
        yield "put_bucket_lifecycle_configuration", at | {"LifecycleConfiguration": RULES}
        if is_minio:
            yield "put_bucket_tagging", at | {"Tagging": TAGS}
            yield "put_bucket_policy", at | {"Policy": "{}"}
        for folder in FOLDERS if is_minio else FOLDERS[:1]:
            key = at | {"Key": f"{folder}probe.{'txt' if folder == 'docs/' else 'bin'}"}
            version = root.put_object(**key, Body=b"", ChecksumAlgorithm="CRC32").get("VersionId")
            upload = key | {"UploadId": root.create_multipart_upload(**key)["UploadId"]}
            yield "list_objects_v2", at | {"Prefix": folder}
            yield "get_object", key
            if is_minio:
                yield "get_object", key | {"VersionId": version or "null"}
                yield "get_object_tagging", key
                yield "put_object_tagging", key | {"Tagging": TAGS}
            yield "put_object", key | {"Body": b"x", "ACL": "private", "ChecksumAlgorithm": "CRC32"}
            yield "copy_object", key | {"CopySource": f"{bucket}/{key['Key']}", "MetadataDirective": "REPLACE"}
            yield "list_parts", upload
            yield "abort_multipart_upload", upload
            yield "delete_object", key
            if is_minio:
                yield "delete_object", key | {"VersionId": "null"}


def collect_verdicts(store, root, key, secret, is_minio):
    """Whether the store allows each operation."""
    client, verdicts = store.connect(key, secret), {}
    for name, args in [("create_bucket", {"Bucket": "probe-bucket"})] if key else []:
        verdicts[name, "", ""] = is_allowed(client, name, args)
        if verdicts[name, "", ""]:
            client.delete_bucket(**args)
    for name, args in list_operations(root, is_minio):
        detail = args.get("Key", args.get("Prefix", "")) + (" by version" if "VersionId" in args else "")
        verdicts[name, args["Bucket"], detail] = is_allowed(client, name, args)
    return verdicts


def is_allowed(client, name, args, attempts=3):
    try:
        answer = getattr(client, name)(**args)
    except ConnectionClosedError:
        # A store may close a connection after a refusal, without saying so.
        if attempts == 1:
            raise
        return is_allowed(client, name, args, attempts - 1)
    except ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        if status >= 500:
            raise
        return status != 403
    if "Body" in answer:
        answer["Body"].read()
    return True


def is_named(preview, key, operation, bucket):
    """Whether the preview has announced a refusal for this key and bucket."""
    if "lifecycle" in operation and any("only owners" in line for line in preview["notes"]):
        return True
    if not key and operation == "copy_object":
        return any(line.startswith(f"bucket {bucket}: policy: unsigned requests") for line in preview["notes"])
    about = [line for line in preview["omissions"] if (f"key {key}" in line if key else "policy: " in line)]
    if operation == "create_bucket":
        return any("create buckets" in line for line in about)
    return any("create buckets" not in line and (not line.startswith("bucket ") or line.startswith(f"bucket {bucket}:")) for line in about)


def compare_stores(source, mews, secrets, options, counts):
    """Imports, and yields each violation."""
    is_minio = isinstance(source, Minio)
    options = ["--exclude", "*probe*", *options]
    _, preview = mews.run_import(source, "--diff", *options)
    status, summary = mews.run_import(source, "--yes", *options)
    omissions = preview["omissions"]
    counts["omissions"] += len(omissions)
    yield from (f"failure: {line}" for line in summary["failures"])
    yield from (f"not in the preview: {line}" for line in summary["omissions"] if line not in omissions)
    if status != bool(omissions):
        yield f"exit code {status} with the omissions {omissions}"
    _, verified = mews.run_import(source, "--verify", *options[:2])
    has_work = verified["changes"] or any(bucket["objects"] or bucket["updates"] for bucket in verified["buckets"])
    if has_work or set(verified["omissions"]) - set(omissions) or not (omissions or verified["verified"]):
        yield f"--verify finds more: {verified}"
    roots = [store.connect(*source.root) for store in (source, mews)]
    for bucket in BUCKETS:
        old, new = (read_history(root, bucket, is_minio and bucket != "app") for root in roots)
        counts["versions"] += sum(map(len, old.values()))
        yield from (f"{bucket}/{key}: {old.get(key)} became {new.get(key)}" for key in old | new if old.get(key) != new.get(key))
    for key, secret in secrets.items():
        old, new = (collect_verdicts(store, root, key, secret, is_minio) for store, root in zip((source, mews), roots, strict=True))
        for operation, allowed in old.items():
            if new[operation] == allowed:
                counts["allowed by both" if allowed else "refused by both"] += 1
            elif allowed and is_named(preview, key, *operation[:2]):
                counts["named refusals"] += 1
            else:
                yield f"{'less' if allowed else 'MORE'} access for {key}: {operation}"


def run_seed(kind, seed, programs, folder, counts):
    rng = random.Random(f"{kind} {seed}")
    start, fill, change = {"minio": (Minio, fill_minio, change_minio), "garage": (Garage, fill_garage, change_garage)}[kind]
    with contextlib.ExitStack() as stack:
        source, mews = start(stack, folder / kind), Mews(stack, folder / "mews", programs)
        secrets = fill(source, rng)
        write_objects(source.connect(*source.root), rng, kind == "minio")
        yield from compare_stores(source, mews, secrets, [], counts)
        write_objects(source.connect(*source.root), rng, kind == "minio")
        change(source, rng, secrets)
        # The probes have written to the buckets, so further access needs consent.
        options = ["--overwrite", "--allow-access"]
        yield from (f"second import: {line}" for line in compare_stores(source, mews, secrets, options, counts))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, help="the folder of mews and mewsd, such as target/release")
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--sources", nargs="+", choices=["minio", "garage"], default=["minio", "garage"])
    args = parser.parse_args()
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    has_failed = False
    for kind in args.sources:
        for seed in args.seeds:
            counts = collections.Counter()
            with tempfile.TemporaryDirectory() as folder:
                for violation in run_seed(kind, seed, args.programs.resolve(), Path(folder), counts):
                    counts["violations"] += 1
                    print(f"  {violation}", flush=True)
            has_failed |= counts["violations"] > 0
            print(f"{kind}, seed {seed}: " + ", ".join(f"{count} {what}" for what, count in sorted(counts.items())), flush=True)
    return has_failed


if __name__ == "__main__":
    sys.exit(main())
