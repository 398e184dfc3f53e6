"""Checks a store against AWS's model of S3: each operation and input member is honoured, refused by name, or harmless.

Usage: aws_model.py ENDPOINT, with an access key in the environment that may create buckets.

Each supported operation is called as it is, and then once for each header, parameter and element with a value for it.
That value must change the response, or the state that a following read shows. This finds members that are ignored;
other tests check that the effect is the right one. An error other than 501 shows that the member is read.
"""

import collections
import copy
import datetime
import itertools
import json
import re
import sys
from email.utils import formatdate
from urllib.parse import quote

import botocore.session
from botocore.config import Config
from botocore.exceptions import ClientError

# Members without an effect, and why that is right.
HARMLESS = {
    "RequestPayer": "nobody pays for requests",
    "OptionalObjectAttributes": "asks for the restore status, and no object is archived",
    "AnnotationDirective": "no object has annotations",
    "PutBucketPolicy.ConfirmRemoveSelfBucketAccess": "an owner can always change the policy",
    "PutObjectLockConfiguration.Token": "object lock needs no token",
    "DisplayName": "the ID identifies an owner or a grantee",
    "Grantee.Type": "follows from the other elements",
    "Grants.Permission": "the owner keeps full control, whatever it grants to itself",
    **{f"ListBucket{kind}Configurations.ContinuationToken": "the list is always empty"
       for kind in ("Analytics", "IntelligentTiering", "Inventory", "Metrics")},
}

# Members whose effect needs more than this script sets up, and the tests that use them, in core.
TESTED_ELSEWHERE = {"BypassGovernanceRetention": "s3/src/tests/lock.rs", "SkipDestinationValidation": "src/tests/events.rs"}

# Operations that are not called, and why.
SKIPPED = {
    "GetBucketLifecycle": "the same request as GetBucketLifecycleConfiguration",
    "PutBucketLifecycle": "the same request as PutBucketLifecycleConfiguration",
    "GetBucketNotification": "the same request as GetBucketNotificationConfiguration",
    "PutBucketNotification": "the same request as PutBucketNotificationConfiguration",
    "WriteGetObjectResponse": "goes to a host of Object Lambda",
    "ListDirectoryBuckets": "goes to a host of S3 Express",
}

FUTURE = datetime.datetime(2099, 1, 1, tzinfo=datetime.UTC)
PAST = "Thu, 01 Jan 2015 00:00:00 GMT"

# Values for the members that may ignore an arbitrary one. The others get one by their type.
VALUES = {
    "IfNoneMatch": "*",
    "CopySourceIfNoneMatch": "*",
    "IfModifiedSince": "NOW",
    "CopySourceIfModifiedSince": "NOW",
    "IfUnmodifiedSince": PAST,
    "CopySourceIfUnmodifiedSince": PAST,
    "Range": "bytes=0-0",
    "ChecksumMode": "ENABLED",
    "PartNumberMarker": "1",
    "MFADelete": "Enabled",
}

TAGS = {"Tagging": {"TagSet": [{"Key": "k", "Value": "v"}]}}
STATEMENT = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::BUCKET/*"}

# A valid request for each operation that needs more than a bucket, a key and an upload.
ARGUMENTS = {
    "CopyObject": {"CopySource": "BUCKET/k", "MetadataDirective": "REPLACE", "TaggingDirective": "REPLACE"},
    "DeleteObjects": {"Delete": {"Objects": [{"Key": "k"}]}},
    "GetObjectAttributes": {"ObjectAttributes": ["ObjectParts"]},
    "ListMultipartUploads": {"KeyMarker": "k"},
    "PutBucketCors": {"CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}},
    "PutBucketEncryption": {
        "ServerSideEncryptionConfiguration": {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    },
    "PutBucketLifecycleConfiguration": {
        "LifecycleConfiguration": {"Rules": [{"ID": "r", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}]}
    },
    "PutBucketNotificationConfiguration": {"NotificationConfiguration": {}},
    "PutBucketOwnershipControls": {"OwnershipControls": {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}},
    "PutBucketPolicy": {"Policy": json.dumps({"Statement": [STATEMENT]})},
    "PutBucketTagging": TAGS,
    "PutBucketVersioning": {"VersioningConfiguration": {"Status": "Enabled"}},
    "PutBucketWebsite": {"WebsiteConfiguration": {"IndexDocument": {"Suffix": "index.html"}}},
    "PutObject": {"Body": b"new"},
    "PutObjectLegalHold": {"LegalHold": {"Status": "OFF"}},
    "PutObjectLockConfiguration": {
        "ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}}
    },
    "PutObjectRetention": {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE.replace(year=2098)}},
    "PutObjectTagging": TAGS,
    "PutPublicAccessBlock": {"PublicAccessBlockConfiguration": {}},
    "UploadPart": {"PartNumber": 1, "Body": b"new"},
    "UploadPartCopy": {"PartNumber": 1, "CopySource": "BUCKET/k"},
}

# Settings that a bucket lacks until they are set.
SETTINGS = re.compile(r"(?:Get|Delete)(Bucket(?:Cors|Encryption|LifecycleConfiguration|OwnershipControls|Policy|Tagging|Website)"
                      r"|PublicAccessBlock|ObjectLegalHold|ObjectRetention)(?:Status)?")

# Parts of responses that differ from call to call.
VOLATILE = re.compile(r"'(ResponseMetadata|LastModified|Initiated|CreationDate|(Next|DeleteMarker|CopySource)?(Version|Upload)Id(Marker)?)'")


class Store:
    def __init__(self, endpoint):
        config = Config(s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}, parameter_validation=False, proxies={},
                        inject_host_prefix=False, request_checksum_calculation="when_required", response_checksum_validation="when_required")
        self.client = botocore.session.get_session().create_client("s3", "us-east-1", endpoint_url=endpoint, config=config)
        self.client.meta.events.register("before-sign.s3", self.add_field)
        self.model = self.client.meta.service_model
        self.names = (f"model-{number:04}" for number in itertools.count())
        self.field = None

    def add_field(self, request, **_):
        """Sets a header or a parameter behind botocore, which would check or complete some of them."""
        if not self.field:
            return
        location, name, value = self.field
        if location == "querystring":
            path, _, query = request.url.partition("?")
            others = [pair for pair in query.split("&") if pair and pair.partition("=")[0] != name]
            request.url = f"{path}?{'&'.join([*others, f'{name}={quote(value)}'])}"
        else:
            del request.headers[name]
            request.headers[name + ("a" if location == "headers" else "")] = value

    def call(self, operation, **arguments):
        return getattr(self.client, botocore.xform_name(operation))(**arguments)

    def attempt(self, operation, arguments, field=None):
        """The response, and whether it is an error."""
        self.field = field
        try:
            return self.call(operation, **arguments), False
        except ClientError as error:
            return error.response, True
        finally:
            self.field = None

    def upload_part(self, bucket):
        upload = {"Bucket": bucket, "Key": "k"}
        upload["UploadId"] = self.call("CreateMultipartUpload", **upload, ChecksumAlgorithm="CRC32")["UploadId"]
        etag = self.call("UploadPart", **upload, PartNumber=1, Body=b"data", ChecksumAlgorithm="CRC32")["ETag"]
        return {**upload, "MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": etag}]}}

    def prepare(self, operation):
        """Creates a bucket with all that the operation needs. Returns the arguments of a valid call."""
        bucket, members = next(self.names), self.model.operation_model(operation).input_shape.members
        known = {"Bucket": bucket, "Key": "k"}
        if operation != "CreateBucket":
            self.call("CreateBucket", Bucket=bucket, ObjectLockEnabledForBucket=bool(re.search("Lock|Hold|Retention", operation)))
        if "Key" in members or operation.startswith(("List", "DeleteObjects")):
            self.call("CompleteMultipartUpload", **self.upload_part(bucket))
        if "UploadId" in members or operation == "ListMultipartUploads":
            known |= self.upload_part(bucket)
        if "AccessControlPolicy" in members:
            acl = self.call("GetBucketAcl", Bucket=bucket)
            known["AccessControlPolicy"] = {"Owner": acl["Owner"], "Grants": acl["Grants"]}
        if setting := SETTINGS.fullmatch(operation):
            self.call(f"Put{setting[1]}", **self.build_arguments(f"Put{setting[1]}", known))
        return self.build_arguments(operation, known)

    def build_arguments(self, operation, known):
        members = self.model.operation_model(operation).input_shape.members
        given = {name: value.replace("BUCKET", known["Bucket"]) if isinstance(value, str) else value
                 for name, value in ARGUMENTS.get(operation, {}).items()}
        return {name: value for name, value in (known | given).items() if name in members}

    def read_state(self, operation, arguments, response):
        """The responses of the reads that show the effect of a write."""
        at = {name: arguments[name] for name in ("Bucket", "Key") if name in arguments}
        if operation == "CreateMultipartUpload":
            upload = {**at, "UploadId": response["UploadId"]}
            part = {"PartNumber": 1, "ETag": self.call("UploadPart", **upload, PartNumber=1, Body=b"new")["ETag"]}
            self.call("CompleteMultipartUpload", **upload, MultipartUpload={"Parts": [part]})
        reads = {
            "CreateBucket": ["GetBucketLocation", "GetBucketTagging", "GetObjectLockConfiguration"],
            **dict.fromkeys(["PutObject", "CopyObject", "CreateMultipartUpload"], ["HeadObject"]),
        }.get(operation, [operation.replace("Put", "Get")] if operation.startswith("Put") else [])
        return [self.attempt(read, at)[0] for read in reads]


def describe(value):
    """A response without its volatile parts."""
    if isinstance(value, dict):
        return {name: describe(each) for name, each in value.items() if not VOLATILE.fullmatch(repr(name))}
    if isinstance(value, list):
        return [describe(each) for each in value]
    return value.read() if hasattr(value, "read") else re.sub(r"model-\d+", "BUCKET", str(value))


def list_members(shape, path=()):
    """The paths of the simple members below a shape. Each step is a name and its shape."""
    while shape.type_name == "list":
        shape = shape.member
    if shape.type_name != "structure" or not shape.members:
        return [path]
    return [found for name, member in shape.members.items() for found in list_members(member, (*path, (name, member)))]


def make_value(shape, unlike=None):
    """A valid value of a shape, with its required members."""
    if shape.type_name == "list":
        return [make_value(shape.member, unlike and unlike[0])]
    if shape.type_name == "structure":
        return {name: make_value(shape.members[name]) for name in shape.required_members}
    if getattr(shape, "enum", None):
        return next((value for value in reversed(shape.enum) if value != unlike), "other")
    return {"boolean": True, "integer": 7, "long": 7, "timestamp": FUTURE, "map": {}}.get(shape.type_name, "other")


def set_element(document, path):
    (name, shape), *rest = path
    if not rest:
        document[name] = VALUES.get(name) or make_value(shape, document.get(name))
        return
    inner = document.setdefault(name, make_value(shape))
    set_element(inner[0] if shape.type_name == "list" else inner, rest)


def find_entry(table, names):
    """The entry for the longest end of a member's path."""
    return next((key for key in (".".join(names[at:]) for at in range(len(names))) if key in table), None)


def try_member(store, operation, arguments, path):
    """Calls the operation with a value for a member. Returns the response, and whether it is an error."""
    name, shape = path[0]
    location = shape.serialization.get("location")
    if location:
        value = VALUES.get(name) or {"boolean": "true", "integer": "0"}.get(shape.type_name, "other")
        value = value.replace("NOW", formatdate(usegmt=True))
        return store.attempt(operation, arguments, (location, shape.serialization["name"], value))
    arguments = copy.deepcopy(arguments)
    set_element(arguments, path)
    return store.attempt(operation, arguments)


def is_named(path, message):
    """Whether a refusal names a member, an element around it, or its value."""
    shapes = [each for _, shape in path for each in (shape, getattr(shape, "member", shape))]
    words = [*(name for name, _ in path), *(shape.serialization.get("name") for shape in shapes), *getattr(shapes[-1], "enum", [])]
    return any(word.lower() in message.lower() for word in words if word)


def judge_members(store, operation, arguments, response):
    """Yields the name and the verdict of each member. `response` is that of a call with `arguments`."""
    model = store.model.operation_model(operation)
    is_write = model.http["method"] not in ("GET", "HEAD")

    def observe():
        return describe([response, store.read_state(operation, arguments, response)])

    plain = observe()
    arguments = store.prepare(operation) if is_write else arguments
    response = store.call(operation, **arguments)
    if observe() != plain:
        yield operation, "FAULT: two equal calls differ, so no member can be judged"
    is_error = False
    for path in list_members(model.input_shape):
        names, shape = [operation, *(name for name, _ in path)], path[0][1]
        if shape.serialization.get("location") == "uri" or shape.type_name == "blob":
            continue
        if is_write and not is_error:
            arguments = store.prepare(operation)
        response, is_error = try_member(store, operation, arguments, path)
        status, message = response["ResponseMetadata"]["HTTPStatusCode"], response.get("Error", {}).get("Message")
        if status == 501:
            # The response to a HEAD has no message.
            verdict = "refused" if model.http["method"] == "HEAD" or is_named(path, message) else f"FAULT: refused without its name: {message}"
        elif status >= 500:
            verdict = f"FAULT: {status} {message}"
        elif is_error or observe() != plain or find_entry(TESTED_ELSEWHERE, names):
            verdict = "honoured"
        elif entry := find_entry(HARMLESS, names):
            verdict, names = "harmless", [entry]
        else:
            verdict = "FAULT: ignored; honour it, refuse it, or list it as harmless"
        yield ".".join(names), verdict


def judge_operation(store, operation):
    """Yields the name and the verdict of the operation, and of its members if it is served."""
    shape = store.model.operation_model(operation).input_shape
    arguments = {name: make_value(shape.members[name]) for name in shape.required_members} | store.prepare(operation)
    response, is_error = store.attempt(operation, arguments)
    error = response.get("Error", {})
    if error.get("Code") == "NotImplemented" and operation in error["Message"]:
        yield operation, "refused operation"
    elif error.get("Code") in ("NoSuchConfiguration", "ReplicationConfigurationNotFoundError"):
        yield operation, "operation for an unset setting"
    elif is_error:
        yield operation, f"FAULT: neither served nor refused by name: {error}"
    else:
        yield operation, "served operation"
        yield from judge_members(store, operation, arguments, response)


def main():
    store = Store(sys.argv[1])
    verdicts = [found for operation in store.model.operation_names if operation not in SKIPPED for found in judge_operation(store, operation)]
    verdicts += [(entry, "FAULT: listed as harmless, but has an effect") for entry in HARMLESS if (entry, "harmless") not in verdicts]
    faults = [f"{name}: {verdict}" for name, verdict in verdicts if verdict.startswith("FAULT")]
    print("\n".join(faults) or dict(collections.Counter(verdict for _, verdict in verdicts)))
    sys.exit(bool(faults))


main()
