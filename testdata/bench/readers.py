"""The client of `ranges`, and its access patterns."""

import random
import re
import socket
import time
from contextlib import nullcontext
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPResponse
from urllib.parse import quote

from cluster import BUCKET, sign_request
from sites import enter_namespace
from visitors import BLOCK_BYTES, File, check_bytes, invent_file

KIB, MIB = 1 << 10, 1 << 20
FILE_BYTES = 20 * MIB
PARTS, PART_BYTES = 500, 5 * MIB
# In a multipart object, the file's contents follow this number of parts.
LEADING_PARTS = PARTS // 2
TIMEOUT = 120


class Client(HTTPConnection):
    """Keeps one connection, never retries, and checks each byte that it reads."""

    def __init__(self, address: str, namespace: str | None = None, bucket: str = BUCKET) -> None:
        super().__init__(address, timeout=TIMEOUT)
        self.address = address
        self.namespace = namespace
        self.bucket = bucket

    def connect(self) -> None:
        with enter_namespace(self.namespace) if self.namespace else nullcontext():
            super().connect()

    def limit_buffer(self) -> None:
        """Connects with a small buffer, so that the server notices a pause."""
        self.connect()
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 * KIB)

    def call(self, method: str, key: str, body: bytes | memoryview | None = None, headers: dict[str, str] | None = None) -> HTTPResponse:
        path = f"/{self.bucket}/{key}"
        self.request(method, path, body, sign_request(method, self.address, path, extra=headers))
        response = self.getresponse()
        if response.status >= 300:
            raise RuntimeError(f"{method} {key} failed with status {response.status}: {response.read()!r}")
        return response

    def upload_file(self, file: File) -> None:
        self.call("PUT", file.name, file.contents).read()

    def upload_parts(self, file: File) -> None:
        """Surrounds the file with copies of one part, for which Mews moves no data."""
        self.upload_file(invent_file("filler", PART_BYTES))
        upload = quote(read_element(self.call("POST", f"{file.name}?uploads="), "UploadId"), safe="")
        parts = ""
        for index in range(PARTS):
            key = f"{file.name}?partNumber={index + 1}&uploadId={upload}"
            start = (index - LEADING_PARTS) * PART_BYTES
            if 0 <= start < file.size:
                response = self.call("PUT", key, file.contents[start:start + PART_BYTES])
                response.read()
                etag = response.headers["etag"]
            else:
                etag = read_element(self.call("PUT", key, headers={"x-amz-copy-source": f"{self.bucket}/filler"}), "ETag")
            parts += f"<Part><PartNumber>{index + 1}</PartNumber><ETag>{etag}</ETag></Part>"
        completion = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>"
        read_element(self.call("POST", f"{file.name}?uploadId={upload}", completion.encode()), "ETag")

    def time_download(self, file: File) -> float:
        began = time.monotonic()
        check_bytes(self.call("GET", file.name).read(), file.contents)
        return time.monotonic() - began

    def time_range(self, file: File, start: int, length: int, is_multipart: bool = False) -> float:
        first = start + (LEADING_PARTS * PART_BYTES if is_multipart else 0)
        began = time.monotonic()
        response = self.call("GET", file.name, headers={"range": f"bytes={first}-{first + length - 1}"})
        check_bytes(response.read(), file.contents[start:start + length])
        return time.monotonic() - began


def read_element(response: HTTPResponse, name: str) -> str:
    text = response.read().decode()
    found = re.search(f"<{name}>(.*?)</{name}>", text)
    if not found:
        raise RuntimeError(f"the response has no {name}: {text!r}")
    return found[1]


@dataclass(frozen=True)
class Pattern:
    length: int
    is_scattered: bool
    is_compressible: bool = False
    is_multipart: bool = False

    @property
    def name(self) -> str:
        order = "scattered" if self.is_scattered else "consecutive"
        return f"{self.length // KIB} KiB, {order}" + ", compressible" * self.is_compressible + f", {PARTS} parts" * self.is_multipart

    def create_file(self, client: Client, size: int = FILE_BYTES) -> File:
        file = invent_file(re.sub(r"\W+", "-", self.name), size, self.is_compressible)
        if self.is_multipart:
            client.upload_parts(file)
        else:
            client.upload_file(file)
        return file

    def list_starts(self, file: File, seed: int = 0) -> list[int]:
        """One pass over the file. A scattered pass has one unaligned range in each block."""
        if not self.is_scattered:
            return list(range(0, file.size, self.length))
        chance = random.Random(seed)
        starts = [block + chance.randrange(BLOCK_BYTES - self.length) for block in range(0, file.size, BLOCK_BYTES)]
        chance.shuffle(starts)
        return starts


SMALL_SCATTERED = Pattern(4 * KIB, is_scattered=True)
LARGE_CONSECUTIVE = Pattern(128 * KIB, is_scattered=False)
PLAIN_PATTERNS = [SMALL_SCATTERED, Pattern(4 * KIB, is_scattered=False), Pattern(128 * KIB, is_scattered=True), LARGE_CONSECUTIVE]
MULTIPART = Pattern(4 * KIB, is_scattered=True, is_multipart=True)
PATTERNS = [*PLAIN_PATTERNS, Pattern(4 * KIB, is_scattered=True, is_compressible=True), MULTIPART]
