"""Emulates a hard disk with a small page cache, and counts its work, for `terabytes`.

The disk is ext4 on a loop device. The device's file is served through FUSE by this module, run as a program, which keeps the contents
in memory and answers each request as late as a disk with one head would.
"""

import ctypes
import errno
import mmap
import os
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import astuple, dataclass
from pathlib import Path

sys.dont_write_bytecode = True
from device import IMAGE_SIZE, enter_mount_namespace, format_image, mount_image  # noqa: E402

# The drive sorts the writes in its cache, so their seeks are shorter.
READ_SEEK_SECONDS, WRITE_SEEK_SECONDS, FLUSH_SECONDS = 0.008, 0.002, 0.008
BYTES_PER_SECOND = 150e6
# The head passes over a shorter gap without a seek, and the drive's buffer keeps as much of what it has passed.
GAP_MAX = 128 << 10

# The cached metadata is dropped whenever the disk has read this much.
CACHE_BYTES = 1 << 20
# The default of a loop device varies with the kernel, and may exceed that cache.
READ_AHEAD_KIB = 128

# The fields of the memory that both processes share: those of `Work`, and whether requests take time.
READ_SEEKS, WRITE_SEEKS, FLUSHES, READ_BYTES, WRITTEN_BYTES, IS_SLOW = range(6)
SHARED_BYTES = 8 * 6

PAGE = 4096
EMPTY_PAGE = bytes(PAGE)

# From linux/fuse.h.
GETATTR, OPEN, READ, WRITE, STATFS, RELEASE, FSYNC, FLUSH, INIT, INTERRUPT = 3, 14, 15, 16, 17, 18, 20, 25, 26, 36
REQUEST_HEADER, WRITE_HEADER, REQUEST_BYTES_MAX = 40, 40, 1 << 20
BIG_WRITES, MAX_PAGES, DIRECT_IO = 1 << 5, 1 << 22, 1

SYS_PROCESS_MADVISE, MADV_PAGEOUT, MNT_DETACH = 440, 21, 2
LIBC = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True)
class Work:
    read_seeks: float = 0
    write_seeks: float = 0
    flushes: float = 0
    read_bytes: float = 0
    written_bytes: float = 0

    def __sub__(self, other: "Work") -> "Work":
        return Work(*(own - others for own, others in zip(astuple(self), astuple(other), strict=True)))

    def __truediv__(self, count: float) -> "Work":
        return Work(*(each / count for each in astuple(self)))

    @property
    def seconds(self) -> float:
        positioning = self.read_seeks * READ_SEEK_SECONDS + self.write_seeks * WRITE_SEEK_SECONDS + self.flushes * FLUSH_SECONDS
        return positioning + (self.read_bytes + self.written_bytes) / BYTES_PER_SECOND


class Drive:
    """The FUSE server. It omits pages of zeros, so that gigabytes of padded blocks need little memory."""

    def __init__(self, shared: memoryview) -> None:
        self.shared = shared
        self.pages: dict[int, bytes] = {}
        self.read_end = self.write_end = self.cached_bytes = 0
        # Where the last seek of a read has ended.
        self.sweep_start = 0
        self.busy_until = 0.0

    def serve_requests(self, channel: int) -> None:
        while True:
            try:
                request = os.read(channel, REQUEST_BYTES_MAX + PAGE)
            except OSError as error:
                if error.errno == errno.ENODEV:
                    return
                raise
            self.busy_until = time.monotonic()
            operation, request_id = struct.unpack_from("=IQ", request, 4)
            if operation == INTERRUPT:
                continue
            answer = self.answer_request(operation, request)
            if self.shared[IS_SLOW]:
                time.sleep(max(0, self.busy_until - time.monotonic()))
            status, body = (-errno.ENOSYS, b"") if answer is None else (0, answer)
            os.writev(channel, [struct.pack("IiQ", 16 + len(body), status, request_id), body])

    def answer_request(self, operation: int, request: bytes) -> bytes | None:
        if operation in (READ, WRITE):
            offset, length = struct.unpack_from("QI", request, REQUEST_HEADER + 8)
            return self.read_range(offset, length) if operation == READ else self.write_range(offset, request[REQUEST_HEADER + WRITE_HEADER :])
        if operation == FSYNC:
            self.shared[FLUSHES] += 1
            self.busy_until += FLUSH_SECONDS
            return b""
        if operation == INIT:
            return struct.pack("II4xI4xI4xH34x", 7, 31, BIG_WRITES | MAX_PAGES, REQUEST_BYTES_MAX, REQUEST_BYTES_MAX // PAGE)
        if operation == GETATTR:
            valid_seconds, inode, mode, links = 10**6, 1, 0o100600, 1
            return struct.pack("Q8xQQ44xII20x", valid_seconds, inode, IMAGE_SIZE, mode, links)
        if operation == OPEN:
            return struct.pack("8xI4x", DIRECT_IO)
        return {STATFS: bytes(80), RELEASE: b"", FLUSH: b""}.get(operation)

    def move_head(self, gap: int, length: int, counter: int, seek_seconds: float) -> None:
        if 0 <= gap <= GAP_MAX:
            self.busy_until += (gap + length) / BYTES_PER_SECOND
        else:
            self.shared[counter] += 1
            self.busy_until += seek_seconds + length / BYTES_PER_SECOND

    def join_pages(self, offset: int, length: int) -> bytes:
        """The whole pages that contain a range."""
        return b"".join([self.pages.get(number, EMPTY_PAGE) for number in range(offset // PAGE, (offset + length + PAGE - 1) // PAGE)])

    def read_range(self, offset: int, length: int) -> bytes:
        gap = offset - self.read_end
        # ext4 asks for a block of inodes after its neighbours, when the head has just passed over it.
        is_buffered = offset >= self.sweep_start and -GAP_MAX <= gap <= -length
        if not is_buffered:
            if not 0 <= gap <= GAP_MAX:
                self.sweep_start = offset
            self.move_head(gap, length, READ_SEEKS, READ_SEEK_SECONDS)
            # A transfer in the other direction takes the head away.
            self.read_end, self.write_end = offset + length, IMAGE_SIZE
        self.shared[READ_BYTES] += length
        self.cached_bytes += length
        if self.cached_bytes >= CACHE_BYTES and self.shared[IS_SLOW]:
            self.cached_bytes = 0
            # Tells `HardDisk` that the cache is full.
            os.write(sys.stdout.fileno(), b".")
        return self.join_pages(offset, length)[offset % PAGE : offset % PAGE + length]

    def write_range(self, offset: int, data: bytes) -> bytes:
        length, start = len(data), offset % PAGE
        self.move_head(offset - self.write_end, length, WRITE_SEEKS, WRITE_SEEK_SECONDS)
        self.read_end, self.write_end = IMAGE_SIZE, offset + length
        self.shared[WRITTEN_BYTES] += length
        if start or length % PAGE:
            old = self.join_pages(offset, length)
            data = old[:start] + data + old[start + length :]
        for number, at in enumerate(range(0, len(data), PAGE), offset // PAGE):
            if data.startswith(EMPTY_PAGE, at):
                self.pages.pop(number, None)
            else:
                self.pages[number] = data[at : at + PAGE]
        return struct.pack("I4x", length)


def unmap_pages(pid: int, file: Path) -> None:
    """The kernel keeps the pages that a process has mapped, such as those of Garage's database."""
    for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
        if line.endswith(str(file)):
            start, end = (int(address, 16) for address in line.split()[0].split("-"))
            span = struct.pack("PN", start, min(end - start, file.stat().st_size))
            process = os.pidfd_open(pid)
            result = LIBC.syscall(SYS_PROCESS_MADVISE, process, span, ctypes.c_size_t(1), MADV_PAGEOUT, 0)
            os.close(process)
            if result < 0:
                raise OSError(ctypes.get_errno(), f"cannot unmap {file}")


def drop_pages(file: Path) -> None:
    with file.open("rb", buffering=0) as opened:
        os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class HardDisk:
    """Begins as fast as memory and with an unlimited cache, so that a store fills quickly."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.image, self.root = folder / "image", folder / "root"
        self.root.mkdir(parents=True)
        self.image.touch()
        # A database on this disk, and the ID of its process while that runs.
        self.database: Path | None = None
        self.find_pid: Callable[[], int | None] = lambda: None
        self.eviction_error: OSError | None = None
        self.mount_lock = threading.Lock()
        self.device: Path | None = None
        self.mounted = ExitStack()
        server = stack.enter_context(self.run_server())
        format_image(self.image)
        threading.Thread(target=self.evict_on_request, args=[server], daemon=True).start()
        stack.callback(self.unmount)
        self.mount()

    @contextmanager
    def run_server(self) -> Iterator[subprocess.Popen[bytes]]:
        memory, channel = os.memfd_create("counters"), os.open("/dev/fuse", os.O_RDWR)
        os.ftruncate(memory, SHARED_BYTES)
        self.shared = memoryview(mmap.mmap(memory, SHARED_BYTES)).cast("q")
        if LIBC.mount(b"harddisk", bytes(self.image), b"fuse", 0, f"fd={channel},rootmode=100000,user_id=0,group_id=0".encode()):
            raise OSError(ctypes.get_errno(), "cannot mount a FUSE file system")
        server = subprocess.Popen([sys.executable, __file__, str(channel), str(memory)], pass_fds=[channel, memory], stdout=subprocess.PIPE)
        os.close(channel)
        os.close(memory)
        try:
            yield server
        finally:
            subprocess.run(["umount", "--lazy", self.image], check=True)
            server.kill()
            server.wait()

    def mount(self) -> None:
        self.mounted.enter_context(mount_image(self.image, self.root))
        number = self.root.stat().st_dev
        device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
        # The setting would outlast the mount.
        read_ahead = device / "queue/read_ahead_kb"
        self.mounted.callback(read_ahead.write_text, read_ahead.read_text())
        read_ahead.write_text(str(READ_AHEAD_KIB))
        self.device = Path("/dev", device.name)

    def unmount(self) -> None:
        self.shared[IS_SLOW] = False
        with self.mount_lock:
            self.device = None
            self.mounted.close()

    def start_cold(self) -> None:
        """Empties all caches, and makes the disk slow and its cache small. No process may have a file open."""
        self.unmount()
        self.mount()
        self.shared[IS_SLOW] = True

    def evict_metadata(self) -> None:
        """Drops the database, the directories and the tables of inodes. Block files stay, because hardly any is read twice."""
        with self.mount_lock:
            if not self.device:
                return
            drop_pages(self.device)
            if self.database:
                # The process may end meanwhile.
                with suppress(FileNotFoundError, ProcessLookupError):
                    if pid := self.find_pid():
                        unmap_pages(pid, self.database)
                drop_pages(self.database)

    def evict_on_request(self, server: subprocess.Popen[bytes]) -> None:
        assert server.stdout
        while os.read(server.stdout.fileno(), PAGE):
            try:
                self.evict_metadata()
            except OSError as error:
                self.eviction_error = error

    def read_work(self) -> Work:
        if self.eviction_error:
            raise RuntimeError(f"cannot limit the page cache: {self.eviction_error}")
        return Work(*self.shared[:IS_SLOW])


def release_mounts() -> None:
    """The last process with a mount flushes it at its exit. A killed server would then wait for its own answer, and block every `sync`."""
    enter_mount_namespace()
    if LIBC.umount2(b"/", MNT_DETACH):
        raise OSError(ctypes.get_errno(), "cannot release the mounts")


if __name__ == "__main__":
    release_mounts()
    Drive(memoryview(mmap.mmap(int(sys.argv[2]), SHARED_BYTES)).cast("q")).serve_requests(int(sys.argv[1]))
