"""Usage: volatile_disk.py IMAGE TYPE MOUNT_POINT

Mounts an image through a disk whose write cache a power cut loses: a loop device on a FUSE file. Needs root.
Each line on standard input is a command, and gets a number as its answer:

    stall N     complete N more flushes, and hang in the next one until the cut
    stalled     1 if a flush hangs
    cut SEED    cut the power; the number of lost sectors

The end of the input unmounts the disk.
"""

import ctypes
import errno
import math
import os
import random
import stat
import struct
import subprocess
import sys
import tempfile
import threading

SECTOR_BYTES = 4096
WRITE_BYTES_MAX = 128 << 10


class Disk:
    """After the cut, the disk answers from memory, so that killed processes can end and the kernel can unmount it."""

    def __init__(self, path):
        self.image = os.open(path, os.O_RDWR)
        self.size = os.path.getsize(path)
        self.unflushed = {}
        self.flushes_left = math.inf
        self.is_stalled = False
        self.is_cut = False
        self.lock = threading.Condition()

    def read_sectors(self, offset, length):
        """The whole sectors that a range touches, by their offsets."""
        starts = range(offset - offset % SECTOR_BYTES, offset + length, SECTOR_BYTES)
        return {start: self.unflushed.get(start) or os.pread(self.image, SECTOR_BYTES, start) for start in starts}

    def read(self, offset, length):
        return b"".join(self.read_sectors(offset, length).values())[offset % SECTOR_BYTES :][:length]

    def write(self, offset, data):
        sectors = self.read_sectors(offset, len(data))
        joined = bytearray().join(sectors.values())
        skipped = offset % SECTOR_BYTES
        joined[skipped : skipped + len(data)] = data
        for index, start in enumerate(sectors):
            self.unflushed[start] = joined[index * SECTOR_BYTES : (index + 1) * SECTOR_BYTES]

    def persist(self, starts):
        for start in starts:
            os.pwrite(self.image, self.unflushed.pop(start), start)

    def flush(self):
        if self.flushes_left == 0:
            self.is_stalled = True
            self.lock.wait_for(lambda: self.is_cut)
        if not self.is_cut:
            self.flushes_left -= 1
            self.persist(list(self.unflushed))

    def cut(self, seed):
        if not self.is_cut:
            dice = random.Random(seed)
            surviving = dice.choice([0, dice.randint(0, len(self.unflushed))])
            self.persist(dice.sample(list(self.unflushed), surviving))
            self.is_cut = True
            self.lock.notify()
        return len(self.unflushed)


def answer_kernel(disk, opcode, body):
    """The body of a reply, in version 7.22 of <linux/fuse.h>. None for a request that a loop device can do without."""
    match opcode:
        case 26:  # FUSE_INIT
            big_writes = 1 << 5
            return struct.pack("=IIII4xI", 7, 22, 0, big_writes, WRITE_BYTES_MAX)
        case 3:  # FUSE_GETATTR: no time of validity, then inode, size, mode and links
            return bytes(16) + struct.pack("=QQ44xII20x", 1, disk.size, stat.S_IFREG | 0o600, 1)
        case 14:  # FUSE_OPEN
            direct_io = 1
            return struct.pack("=8xI4x", direct_io)
        case 15:  # FUSE_READ
            return disk.read(*struct.unpack_from("=8xQI", body))
        case 16:  # FUSE_WRITE
            offset, length = struct.unpack_from("=8xQI", body)
            disk.write(offset, body[-length:])
            return struct.pack("=I4x", length)
        case 20:  # FUSE_FSYNC
            disk.flush()
            return b""
    return None


def serve_kernel(disk, fuse):
    header = struct.Struct("=4xIQ24x")
    # Closing the device fails all requests, so that no process hangs after an error here.
    with fuse:
        while True:
            try:
                request = fuse.read(2 * WRITE_BYTES_MAX)
                opcode, number = header.unpack_from(request)
                with disk.lock:
                    reply = answer_kernel(disk, opcode, request[header.size :])
                if reply is None:
                    fuse.write(struct.pack("=IiQ", 16, -errno.ENOSYS, number))
                else:
                    fuse.write(struct.pack("=IiQ", 16 + len(reply), 0, number) + reply)
            except OSError as error:
                if error.errno == errno.ENODEV:  # unmounted
                    return
                if error.errno != errno.ENOENT:  # nobody waits for the reply
                    raise


def run_command(disk, line):
    match line.split():
        case ["stall", flushes]:
            disk.flushes_left = int(flushes)
            return 0
        case ["stalled"]:
            return int(disk.is_stalled)
        case ["cut", seed]:
            return disk.cut(int(seed))
    raise ValueError(f"unknown command {line!r}")


def serve_test(disk, device, file_system, mount_point):
    subprocess.run(["mount", "-o", "loop", "-t", file_system, device, mount_point], check=True)
    try:
        for line in sys.stdin:
            with disk.lock:
                print(run_command(disk, line), flush=True)
    finally:
        with disk.lock:
            disk.cut(0)
        subprocess.run(["umount", "--lazy", mount_point], check=True)


def main(image, file_system, mount_point):
    disk = Disk(image)
    fuse = open("/dev/fuse", "r+b", buffering=0)
    with tempfile.NamedTemporaryFile() as device:
        options = f"fd={fuse.fileno()},rootmode={stat.S_IFREG:o},user_id=0,group_id=0"
        if ctypes.CDLL(None, use_errno=True).mount(b"mews-test", device.name.encode(), b"fuse", 0, options.encode()):
            raise OSError(ctypes.get_errno(), "cannot mount a FUSE file")
        threading.Thread(target=serve_kernel, args=(disk, fuse), daemon=True).start()
        try:
            serve_test(disk, device.name, file_system, mount_point)
        finally:
            subprocess.run(["umount", "--lazy", device.name], check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
