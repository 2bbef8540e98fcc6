#!/usr/bin/env python3
"""What it takes to find a place in a large file, and to read on from there.

    seeks.py --dir /var/lib now=target/release/highwater [before=BINARY]

A partition has 600 MiB, so that its files have grown; then batches of 16 KiB; then batches of one record of 100 bytes;
then as much as pushes those out of the tail cache. Records bear the times of yesterday, as in a copy of another topic,
and retention is at work. Those of a second partition are of today. One client asks, one request after the other.

Builds take turns. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import contextlib
import functools
import itertools
import pathlib
import random
import socket
import struct
import time
from collections.abc import Callable

from builds import build, order
from crowds import Consumer, find_end
from highwater_site import HighwaterSite
from loads import KafkaDriver, Load
from peers import SYNCED, folder_of, say
from processes import Failed, Servers, cpu_seconds, said_in_a_line
from report import Spread, aligned

CONFIGS = {"retention.bytes": 220 << 20}
AGES_MS = {"yesterday": 86_400_000, "today": 0}
# Offsets. Each batch has one record, and only the small ones' times go on: by a millisecond each.
FRONT, MEDIUM, SMALL, BACK = itertools.starmap(range, itertools.pairwise([0, 1_200, 5_200, 45_200, 45_450]))
VALUE_BYTES = {FRONT: 512 << 10, MEDIUM: 16 << 10, SMALL: 100, BACK: 512 << 10}
COLUMNS = [("ms a request", 2), ("CPU ms, servers", 2), ("MB/s", 1)]
PRODUCES_AT_ONCE = 32
CRC_TABLE = [functools.reduce(lambda crc, _: crc >> 1 ^ 0x82F63B78 * (crc & 1), range(8), byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    return functools.reduce(lambda crc, byte: CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8, data, 0xFFFFFFFF) ^ 0xFFFFFFFF


def with_length(data: bytes) -> bytes:
    """Behind its length as records have it: a zigzag varint."""
    *more, last = [2 * len(data) >> shift & 0x7F for shift in range(0, len(data).bit_length() + 1, 7)]
    return bytes([*(it | 0x80 for it in more), last]) + data


@functools.lru_cache(maxsize=1)
def batch(value_bytes: int, timestamp: int) -> bytes:
    record = with_length(b"\0\0\0\1" + with_length(random.randbytes(value_bytes)) + b"\0")
    summed = struct.pack(">hiqqqhii", 0, 0, timestamp, timestamp, -1, -1, -1, 1) + record
    return struct.pack(">qiibI", 0, len(summed) + 9, -1, 2, crc32c(summed)) + summed


class Seeker(Consumer):
    """Of a topic that it has filled itself. What it does gives the bytes of batches that it got."""

    def __init__(self, driver: KafkaDriver, topic: str):
        self.room = memoryview(bytearray(2 << 20))
        driver.prepare(topic, Load(1_024, partitions=1, producers=1, warm_up=0, seconds=0))
        super().__init__(find_end(driver, topic, self.room)[0], topic)
        self.stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.partition = struct.pack(f">ih{len(topic)}sii", 1, len(topic), self.topic, 1, 0)
        self.first_ms = time.time_ns() // 10**6 - AGES_MS[topic]
        self.fill()

    def fill(self) -> None:
        batches = (batch(size, self.time_of(it)) for offsets, size in VALUE_BYTES.items() for it in offsets)
        head = struct.pack(">hhih hhi", 0, 3, 0, -1, -1, -1, 60_000) + self.partition
        while some := list(itertools.islice(batches, PRODUCES_AT_ONCE)):
            self.call([head + struct.pack(">i", len(it)) + it for it in some])

    def time_of(self, offset: int) -> int:
        return self.first_ms + min(max(offset + 1 - SMALL.start, 0), len(SMALL))

    def call(self, requests: list[bytes]) -> bytes:
        """What the last answer says of the partition, behind its error code."""
        self.stream.sendall(b"".join(struct.pack(">i", len(it)) + it for it in requests))
        for _ in requests:
            length = int.from_bytes(self.stream.recv(4, socket.MSG_WAITALL), "big")
            said = self.stream.recv(length, socket.MSG_WAITALL)[4 + len(self.partition):]
            if said[:2] != b"\0\0":
                raise Failed(f"a request is answered by {said!r}")
        return said[2:]

    def find_time(self) -> int:
        offset = random.choice(SMALL)
        request = struct.pack(">hhih i", 2, 1, 0, -1, -1) + self.partition + struct.pack(">q", self.time_of(offset))
        if (found := struct.unpack(">qq", self.call([request]))) != (self.time_of(offset), offset):
            raise Failed(f"{found} is found for the time of offset {offset}")
        return 0

    def read_anywhere(self, max_bytes: int) -> int:
        self.offset = random.choice(SMALL)
        return self.read_on(SMALL, max_bytes)

    def read_on(self, offsets: range, max_bytes: int) -> int:
        self.max_bytes = max_bytes
        if self.offset not in offsets:
            self.offset = offsets.start
        self.ask()
        while (taken := self.take(self.room)) is None:
            pass
        if self.error:
            raise Failed(f"a fetch has error {self.error}")
        return taken


Case = Callable[[dict[str, Seeker]], int]
CASES: dict[str, Case] = {
    "a time of today": lambda of: of["today"].find_time(),
    "a time of yesterday": lambda of: of["yesterday"].find_time(),
    "1 KiB anywhere": lambda of: of["today"].read_anywhere(1 << 10),
    "small batches, by 64 KiB": lambda of: of["today"].read_on(SMALL, 64 << 10),
    "small batches, by 1 MiB": lambda of: of["today"].read_on(SMALL, 1 << 20),
    "16 KiB batches, by 64 KiB": lambda of: of["today"].read_on(MEDIUM, 64 << 10),
    "16 KiB batches, by 1 MiB": lambda of: of["today"].read_on(MEDIUM, 1 << 20),
}


def measure(case: Case, seekers: dict[str, Seeker], pids: list[int], seconds: float) -> list[float]:
    """One figure for each of COLUMNS."""
    got, began, cpu = [], time.monotonic(), cpu_seconds(pids)
    while (took := time.monotonic() - began) < seconds:
        got.append(case(seekers))
    return [took * 1e3 / len(got), (cpu_seconds(pids) - cpu) * 1e3 / len(got), sum(got) / took / 1e6]


def take_turns(drivers: dict[str, KafkaDriver], options: argparse.Namespace) -> dict[tuple, list]:
    runs: dict[tuple, list] = {}
    with contextlib.ExitStack() as stack:
        measures = {}
        for name, driver in drivers.items():
            say(f"{name}: filling")
            seekers = {topic: stack.enter_context(contextlib.closing(Seeker(driver, topic))) for topic in AGES_MS}
            pids = driver.site.servers.pids
            measures[name] = functools.partial(measure, seekers=seekers, pids=pids, seconds=options.seconds)
        for turn in range(options.runs):
            say(f"{', '.join(drivers)}: turn {turn + 1} of {options.runs}")
            for case, name in itertools.product(CASES, order(list(drivers), turn)):
                runs.setdefault((case, name), []).append(measures[name](CASES[case]))
    return runs


def of_builds(options: argparse.Namespace) -> dict[tuple, list]:
    with contextlib.ExitStack() as stack:
        drivers = {}
        for name, binary in options.builds:
            site = HighwaterSite(binary, stack.enter_context(folder_of(options, "seeks")), stack.enter_context(Servers()), 0)
            drivers[name] = KafkaDriver(binary, site, SYNCED, CONFIGS)
        return take_turns(drivers, options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--seconds", type=float, default=1, help="how long each is counted [1]")
    parser.add_argument("--runs", type=int, default=5, help="of each [5]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes up to 14 GB a build")
    options = parser.parse_args()
    if min(options.runs, options.seconds) <= 0 or not options.dir.is_dir():
        parser.error("all numbers are above 0, and --dir is a folder")
    with said_in_a_line():
        runs = of_builds(options)
    rows = [[*key, *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(zip(*runs[key]), COLUMNS))]
            for key in sorted(runs, key=lambda key: list(CASES).index(key[0]))]
    print("\n".join(aligned([["", "", *(title for title, _ in COLUMNS)], *rows])))


if __name__ == "__main__":
    main()
