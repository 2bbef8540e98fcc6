"""The least that a consumer of cold files asks of a machine: direct reads, and a socket on loopback.

No checksum, no records, no requests. What a producer suffers beside this, no broker can spare it.
"""

import itertools
import os
import pathlib
import socket
import time
from concurrent.futures import ThreadPoolExecutor

from memory import untouched

# Smaller reads cost a virtual machine's host more, larger ones keep writes waiting for longer.
PIECE_BYTES = 1 << 20
# Memory of this size is aligned to it, and one page if the kernel has one: a single entry in the disk's ring.
HUGE_PAGE_BYTES = 2 << 20
# How much of a delay is made up for, in a burst.
SLACK_S = 0.004


def piece() -> memoryview:
    return memoryview(untouched(HUGE_PAGE_BYTES))[:PIECE_BYTES]


def receive(connection: socket.socket) -> int:
    memory = piece()
    with connection:
        return sum(iter(lambda: connection.recv_into(memory), 0))


def send(connection: socket.socket, files: list[pathlib.Path], rate: float, until: float) -> None:
    memory, due = piece(), time.monotonic()
    for path in itertools.cycle(files):
        with open(os.open(path, os.O_RDONLY | os.O_DIRECT), "rb", buffering=0) as file:
            size = PIECE_BYTES
            while size == PIECE_BYTES:
                size = file.readinto(memory)
                connection.sendall(memory[:size])
                if (now := time.monotonic()) >= until:
                    return
                due = max(due + size / rate, now - SLACK_S)
                time.sleep(max(due - now, 0))


def read(files: list[pathlib.Path], rate: float, seconds: float) -> float:
    """Reads for so long, evenly at `rate` bytes a second if it can. Gives the rate that has arrived."""
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as beside:
        with socket.create_connection(listener.getsockname()) as connection:
            # As Highwater has it on loopback.
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"reno")
            received, begun = beside.submit(receive, listener.accept()[0]), time.monotonic()
            send(connection, files, rate, begun + seconds)
        return received.result() / (time.monotonic() - begun)
