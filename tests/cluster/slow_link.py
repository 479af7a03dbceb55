"""A TUN device that delays every packet and drops some. It replaces netem, which not every kernel has."""

import fcntl
import os
import random
import select
import struct
import threading
import time
from collections import deque

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 1, 0x1000
PACKET_BYTES_MAX = 65536
# The size of the link's buffer. Further packets are dropped.
PACKETS_MAX = 5000


class SlowLink:
    def __init__(self, name: str, delay_seconds: float, loss: float, seed: int) -> None:
        self.name = name
        self.delay, self.loss, self.random = delay_seconds, loss, random.Random(seed)
        self.device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self.device, TUNSETIFF, struct.pack("16sH22x", self.name.encode(), IFF_TUN | IFF_NO_PI))
        self.ended = False
        self.thread = threading.Thread(target=self._carry, daemon=True)
        self.thread.start()

    def _carry(self) -> None:
        waiting: deque[tuple[float, bytes]] = deque()
        while not self.ended:
            timeout = max(0.0, waiting[0][0] - time.monotonic()) if waiting else 0.1
            if select.select([self.device], [], [], min(timeout, 0.1))[0]:
                self._take(waiting)
            while waiting and waiting[0][0] <= time.monotonic():
                self._give(waiting.popleft()[1])

    def _take(self, waiting: deque[tuple[float, bytes]]) -> None:
        try:
            packet = os.read(self.device, PACKET_BYTES_MAX)
        except OSError:
            # The device is not up yet.
            time.sleep(0.001)
            return
        if self.random.random() >= self.loss and len(waiting) < PACKETS_MAX:
            waiting.append((time.monotonic() + self.delay, packet))

    def _give(self, packet: bytes) -> None:
        try:
            os.write(self.device, packet)
        except OSError:
            pass

    def close(self) -> None:
        self.ended = True
        self.thread.join()
        os.close(self.device)
