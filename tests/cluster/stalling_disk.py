"""A disk image that can hang, sync slowly or fail reads. A process serves it through FUSE to a loop device.

A frozen file system would need no process, but would stay frozen if the test were killed. FUSE fails every request
once its server is gone.
"""

import ctypes
import enum
import errno
import os
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

# The structures of <linux/fuse.h>, version 7.28.
REQUEST, REPLY = struct.Struct("=IIQ24x"), struct.Struct("=IiQ")
INIT_REPLY = struct.Struct("=4I2H2IH34x")
ATTRIBUTES = struct.Struct("=Q8xQQ32x12xII20x")
TRANSFER = struct.Struct("=8xQI20x")
BIG_WRITES, MAX_PAGES, DIRECT_IO = 1 << 5, 1 << 22, 1
TRANSFER_PAGES = 256
TRANSFER_BYTES = TRANSFER_PAGES * 4096
BLOCK_BYTES = 4096


class Opcode(enum.IntEnum):
    FORGET = 2
    GETATTR = 3
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    FSYNC = 20
    INIT = 26
    INTERRUPT = 36
    BATCH_FORGET = 42


class StallingDisk:
    """Makes `image` available at `path`."""

    def __init__(self, image: Path, path: Path) -> None:
        self.image = image
        path.touch()
        self.server = subprocess.Popen(
            [sys.executable, "-B", __file__, image, path], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.set_sync_time(0)

    def set_sync_time(self, seconds: float) -> None:
        """Delays each sync. With infinity, reads and writes hang too, until the next call."""
        self._send(f"sync {seconds}")

    def make_unreadable(self, block: int) -> None:
        """Makes reads of a block fail with EIO until it is written again."""
        self._send(f"unreadable {block}")

    def _send(self, line: str) -> None:
        assert self.server.stdin and self.server.stdout
        print(line, file=self.server.stdin, flush=True)
        if not self.server.stdout.readline():
            raise OSError("the FUSE server of a disk has exited")

    def close(self) -> None:
        self.server.communicate()


class Server:
    def __init__(self, image: str, path: str) -> None:
        self.image, self.kernel = os.open(image, os.O_RDWR), os.open("/dev/fuse", os.O_RDWR)
        self.sync_time, self.changed = 0.0, threading.Condition()
        self.unreadable: set[int] = set()
        options = f"fd={self.kernel},rootmode=100000,user_id=0,group_id=0"
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.mount(image.encode(), path.encode(), b"fuse", 0, options.encode()):
            raise OSError(ctypes.get_errno(), f"cannot mount {path}")
        size = os.fstat(self.image).st_size
        flags = BIG_WRITES | MAX_PAGES
        # A handler returns the body of its reply, or an error number.
        self.handlers: dict[int, Callable[[bytes], bytes | int]] = {
            Opcode.INIT: lambda _: INIT_REPLY.pack(7, 28, 0, flags, 0, 0, TRANSFER_BYTES, 0, TRANSFER_PAGES),
            Opcode.GETATTR: lambda _: ATTRIBUTES.pack(1 << 30, 1, size, 0o100600, 1),
            Opcode.OPEN: lambda _: struct.pack("=QI4x", 0, DIRECT_IO),
            Opcode.STATFS: lambda _: bytes(80),
            Opcode.READ: self.read,
            Opcode.WRITE: self.write,
            Opcode.FSYNC: self.sync,
        }

    def wait_while_hung(self) -> None:
        with self.changed:
            self.changed.wait_for(lambda: self.sync_time < float("inf"))

    def read(self, arguments: bytes) -> bytes | int:
        self.wait_while_hung()
        position, size = TRANSFER.unpack_from(arguments)
        if not self.unreadable.isdisjoint(blocks(position, size)):
            return errno.EIO
        return os.pread(self.image, size, position)

    def write(self, arguments: bytes) -> bytes:
        self.wait_while_hung()
        position, size = TRANSFER.unpack_from(arguments)
        self.unreadable.difference_update(blocks(position, size))
        return struct.pack("=I4x", os.pwrite(self.image, arguments[TRANSFER.size :], position))

    def sync(self, _: bytes) -> bytes:
        began = time.monotonic()
        with self.changed:
            while (left := began + self.sync_time - time.monotonic()) > 0:
                self.changed.wait(min(left, 1))
        return b""

    def serve(self) -> None:
        while True:
            try:
                request = os.read(self.kernel, TRANSFER_BYTES + 4096)
                _, opcode, number = REQUEST.unpack_from(request)
                if opcode in (Opcode.FORGET, Opcode.INTERRUPT, Opcode.BATCH_FORGET):
                    continue
                handler = self.handlers.get(opcode)
                result = handler(request[REQUEST.size :]) if handler else errno.ENOSYS
                code, body = (result, b"") if isinstance(result, int) else (0, result)
                os.write(self.kernel, REPLY.pack(REPLY.size + len(body), -code, number) + body)
            except OSError as error:
                # This means that the request was interrupted. Any other error means that the file is unmounted.
                if error.errno != errno.ENOENT:
                    os._exit(0)

    def run(self) -> None:
        threading.Thread(target=self.serve, daemon=True).start()
        for line in sys.stdin:
            kind, value = line.split()
            if kind == "unreadable":
                self.unreadable.add(int(value))
            else:
                with self.changed:
                    self.sync_time = float(value)
                    self.changed.notify_all()
            print(flush=True)


def blocks(position: int, size: int) -> range:
    return range(position // BLOCK_BYTES, (position + size - 1) // BLOCK_BYTES + 1)


if __name__ == "__main__":
    Server(*sys.argv[1:]).run()
