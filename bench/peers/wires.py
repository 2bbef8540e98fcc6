"""Wires that take time, for kernels without netem: tun devices, and a thread that passes their packets on later."""

import fcntl
import heapq
import itertools
import os
import select
import socket
import struct
import threading
import time
from collections.abc import Callable

# <linux/if_tun.h>
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x0001, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4, TUN_F_USO4, TUN_F_USO6 = 0x01, 0x02, 0x20, 0x40
# Behind a `virtio_net_hdr` of 10 bytes, in the header of IPv4.
DESTINATION = slice(26, 30)
PACKET_BYTES_MAX = 10 + (64 << 10)
# How soon the thread sees that it is to end.
IDLE_S = 0.1


def make_device(name: str) -> int:
    """A device that lasts until the descriptor is closed. What a socket sends in one go, up to 64 KiB, stays one
    packet, as between cards that segment and merge (Linux 6.2): only so is Python fast enough."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4 | TUN_F_USO4 | TUN_F_USO6)
    return device


class Bottleneck:
    """Carries so many bytes a second, and drops what would have to wait for more than `queue_s`."""

    def __init__(self, bytes_per_second: float, queue_s: float):
        self.bytes_per_second, self.queue_s = bytes_per_second, queue_s
        self.free_at, self.offered, self.dropped = 0.0, 0, 0

    def wait(self, now: float, size: int) -> float | None:
        """For how many seconds a packet is queued; none if it is dropped."""
        self.offered += size
        wait = max(self.free_at - now, 0)
        if wait > self.queue_s:
            self.dropped += size
            return None
        self.free_at = now + wait + size / self.bytes_per_second
        return wait


class Wires:
    """Joins devices, given by their addresses. A packet takes `delay(source, destination, bytes)` seconds, or is
    lost if that gives none. The senders' windows bound what is on its way."""

    def __init__(self, devices: dict[str, int], delay: Callable[[str, str, int], float | None]):
        self.devices, self.delay = devices, delay
        self.is_ending = False
        self.thread = threading.Thread(target=self._carry, daemon=True)
        self.thread.start()

    def close(self) -> None:
        self.is_ending = True
        self.thread.join()

    def _carry(self) -> None:
        addresses = {device: address for address, device in self.devices.items()}
        under_way, order = [], itertools.count()
        while not self.is_ending:
            wait = under_way[0][0] - time.monotonic() if under_way else IDLE_S
            for device in select.select(addresses, [], [], max(wait, 0))[0]:
                packet = os.read(device, PACKET_BYTES_MAX)
                destination = socket.inet_ntoa(packet[DESTINATION])
                if destination not in self.devices:
                    continue
                if (delay := self.delay(addresses[device], destination, len(packet))) is not None:
                    due = time.monotonic() + delay
                    heapq.heappush(under_way, (due, next(order), self.devices[destination], packet))
            while under_way and under_way[0][0] <= time.monotonic():
                *_, device, packet = heapq.heappop(under_way)
                os.write(device, packet)
