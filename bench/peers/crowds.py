#!/usr/bin/env python3
"""What hundreds of clients of one node get, and what they do to a producer there and to a reader at its tail.

    crowds.py --dir /var/lib [--kafka] now=target/release/highwater [before=BINARY]

tail: all wait at the end of that partition.
gathering: the same, each for a MiB or for 5 s.
history: each reads it from a place of its own, in batches of 16 KiB, and begins again when it is through.
small: the same in batches of one record of 500 bytes.
search: each asks over and over for a time, which lies in a batch of a megabyte. An answer counts as that megabyte.
metadata: each asks over and over for a topic of a thousand partitions, which is made when the other kinds are done with.

`highwater bench end-to-end` sends and reads records at --rate meanwhile. The crowd is this script, with a connection
over TCP for each client: it looks at no record, and yet is often the bound of the MB/s. Builds take turns; Kafka has its
own afterwards. Retries are those of a whole run, with its warm-up. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import itertools
import pathlib
import selectors
import socket
import struct
import time

import kafka_site
from builds import build, order
from highwater_site import HighwaterSite
from loads import PATIENCE_S, KafkaDriver, Load, last_line, until_compiled, wait_until_whole
from peers import PEERS, SYNCED, folder_of, say
from processes import Failed, Servers, allow_many_sockets, run, said_in_a_line
from report import Spread, aligned

HERE = pathlib.Path(__file__).parent
# What the topic of each kind of crowd is filled with.
FILLS = {"tail": "--rate 100 --seconds 1",
         "gathering": "--rate 100 --seconds 1",
         "history": "--rate 50000 --seconds 6 --batch-bytes 16384 --producers 8",
         "small": "--rate 20000 --seconds 3 --record-bytes 500 --batch-bytes 700 --producers 16 --linger-ms 0",
         "search": "--rate 20000 --seconds 1 --batch-bytes 1000000 --producers 1 --linger-ms 500",
         "metadata": "--rate 100 --seconds 1"}
WIDE, WIDE_PARTITIONS = "wide", 1_000
CROWDS = "tail:300 tail:2000 history:300 history:2000 small:300 search:1000 metadata:1000"
COLUMNS = [("MB/s", 0), ("% got nothing", 0), ("empty answers/s", 0), ("told to retry", 0), ("acknowledged p50 ms", 1),
           ("p99", 1), ("read p50", 1), ("p99", 1), ("CPU ms a record, servers", 2)]
WARM_UP_S = 3
WARM_UP_CROWD = 100
# A node lets a thousand in from one address in a second.
PER_ADDRESS = 500
# Of a partition in an answer: error and high watermark; its last stable offset and two lengths follow.
PARTITION = struct.Struct(">hq16x")
# Of a batch: base offset, length of the rest, last offset delta.
BATCH = struct.Struct(">qi11xi")
BATCH_PREFIX_BYTES = 12
# What a busy node answers a fetch or a search with. Clients ask again.
OFFSET_NOT_AVAILABLE = 78


class Consumer:
    """Of partition 0, by fetches of version 4 with the default limits of Java's."""

    max_wait_ms, min_bytes, max_bytes = 500, 1, 1 << 20

    def __init__(self, address: str, topic: str, number: int = 0):
        source = (f"127.0.0.{2 + number // PER_ADDRESS}", 0)
        self.stream = socket.create_connection(tuple(address.split(":")), source_address=source)
        self.topic = topic.encode()
        self.answer = bytearray()
        self.offset = self.error = self.high_watermark = 0

    def close(self) -> None:
        self.stream.close()

    def ask(self) -> None:
        body = self.request()
        self.stream.sendall(struct.pack(">i", len(body)) + body)

    def take(self, room: memoryview) -> int | None:
        """The bytes that an answer has brought, if that was the rest of one."""
        answer = room[:self.stream.recv_into(room)]
        if not answer:
            raise Failed("a consumer's connection was closed")
        if self.answer or not is_whole(answer):
            self.answer += answer
            if not is_whole(self.answer):
                return None
            answer, self.answer = self.answer, bytearray()
        return self.look_at(answer)

    def request(self) -> bytes:
        return struct.pack(f">hhih iiiib ih{len(self.topic)}s iiqi", 1, 4, 0, -1, -1, self.max_wait_ms, self.min_bytes,
                           50 << 20, 0, 1, len(self.topic), self.topic, 1, 0, self.offset, self.max_bytes)

    def look_at(self, answer: memoryview | bytearray) -> int:
        """Goes on behind its whole batches, and gives their bytes."""
        at = struct.calcsize(f">iii ih{len(self.topic)}s ii")
        self.error, self.high_watermark = PARTITION.unpack_from(answer, at)
        first = at = at + PARTITION.size
        while at + BATCH.size <= len(answer):
            base, length, delta = BATCH.unpack_from(answer, at)
            if at + BATCH_PREFIX_BYTES + length > len(answer):
                break
            at, self.offset = at + BATCH_PREFIX_BYTES + length, base + delta + 1
        return at - first


class Gatherer(Consumer):
    """One that wants few, large answers."""

    max_wait_ms, min_bytes = 5_000, 1 << 20


class Searcher(Consumer):
    """One that never gets beyond the search for its first record, by ListOffsets of version 5."""

    def request(self) -> bytes:
        return struct.pack(f">hhih ib ih{len(self.topic)}s iiiq", 2, 5, 0, -1, -1, 0, 1, len(self.topic), self.topic, 1, 0, -1, 0)

    def look_at(self, answer: memoryview | bytearray) -> int:
        self.error, = struct.unpack_from(">h", answer, struct.calcsize(f">iii ih{len(self.topic)}s ii"))
        return 0 if self.error else 1_000_000


class Newcomer(Consumer):
    """One that never gets beyond its metadata, of version 7."""

    def request(self) -> bytes:
        return struct.pack(f">hhih ih{len(WIDE)}s?", 3, 7, 0, -1, 1, len(WIDE), WIDE.encode(), False)

    def look_at(self, answer: memoryview | bytearray) -> int:
        return len(answer)


def is_whole(frame: memoryview | bytearray) -> bool:
    return len(frame) == 4 + int.from_bytes(frame[:4], "big")


def find_end(driver: KafkaDriver, topic: str, room: memoryview) -> tuple[str, int]:
    """The leader's address and its high watermark."""
    for address in driver.site.bootstrap.split(","):
        with contextlib.closing(Consumer(address, topic)) as consumer:
            consumer.ask()
            while consumer.take(room) is None:
                pass
            if not consumer.error:
                return address, consumer.high_watermark
    raise Failed(f"nobody leads {topic}")


def measure(driver: KafkaDriver, kind: str, size: int, seconds: float, flags: list) -> list[float]:
    """One figure for each of COLUMNS. The flags are those of the load beside the crowd."""
    room = memoryview(bytearray(2 << 20))
    make = {"metadata": Newcomer, "gathering": Gatherer, "search": Searcher}.get(kind, Consumer)
    is_at_tail = kind in ("tail", "gathering")
    leader, end = find_end(driver, kind, room)
    with concurrent.futures.ThreadPoolExecutor() as threads, contextlib.ExitStack() as stack:
        ready = stack.enter_context(selectors.DefaultSelector())
        got = {stack.enter_context(contextlib.closing(make(leader, kind, number))): 0 for number in range(size)}
        beside = threads.submit(run, [driver.binary, "--json", "bench", "end-to-end", "--topic", kind, *flags,
                                      "--linger-ms", 0, "--warm-up", WARM_UP_S, "--seconds", seconds, *driver.way,
                                      *driver.measured], seconds + PATIENCE_S)
        for number, consumer in enumerate(got):
            consumer.offset = end if is_at_tail else end * number // size
            ready.register(consumer.stream, selectors.EVENT_READ, consumer)
            consumer.ask()
        empty, retries, counted_from = 0, 0, time.monotonic() + WARM_UP_S
        while not beside.done():
            for key, _ in ready.select(0.1):
                consumer = key.data
                if (taken := consumer.take(room)) is None:
                    continue
                if consumer.error == OFFSET_NOT_AVAILABLE:
                    retries += 1
                elif consumer.error:
                    raise Failed(f"a request of {kind} has error {consumer.error}")
                if 0 <= time.monotonic() - counted_from < seconds:
                    got[consumer] += taken
                    empty += taken == 0
                if not is_at_tail and consumer.offset >= end:
                    consumer.offset = 0
                consumer.ask()
    said = last_line(beside.result())
    return [sum(got.values()) / seconds / 1e6, 100 * list(got.values()).count(0) / size, empty / seconds, retries,
            *(said[what][which] / 1e3 for what in ("acknowledged", "read") for which in ("p50_us", "p99_us")),
            said["server_cpu_seconds_per_million"] / 1e3]


def prepare(driver: KafkaDriver, kind: str, flags: list) -> None:
    load = Load(1_024, partitions=1, producers=1, warm_up=0, seconds=0)
    driver.prepare(kind, load)
    run([driver.binary, "bench", "produce", "--topic", kind, "--warm-up", 0, *FILLS[kind].split(), *driver.way], PATIENCE_S)
    if kind == "metadata":
        driver.prepare(WIDE, dataclasses.replace(load, partitions=WIDE_PARTITIONS))
    until_compiled(driver.site.servers.pids, lambda: measure(driver, kind, WARM_UP_CROWD, WARM_UP_S, flags), say)


def take_turns(drivers: dict[str, KafkaDriver], options: argparse.Namespace) -> dict[tuple, list]:
    runs: dict[tuple, list] = {}
    flags = ["--rate", options.rate, "--record-bytes", options.record_bytes]
    for kind in filter(dict(options.crowds).get, FILLS):
        for driver in drivers.values():
            prepare(driver, kind, flags)
        sizes = [size for of, size in options.crowds if of == kind]
        for turn in range(options.runs):
            say(f"{', '.join(drivers)}: {kind}, turn {turn + 1} of {options.runs}")
            for size, name in itertools.product(sizes, order(list(drivers), turn)):
                runs.setdefault((kind, size, name), []).append(measure(drivers[name], kind, size, options.seconds, flags))
    return runs


def of_builds(options: argparse.Namespace) -> dict[tuple, list]:
    with contextlib.ExitStack() as stack:
        drivers = {}
        for name, binary in options.builds:
            site = HighwaterSite(binary, stack.enter_context(folder_of(options, "crowds")), stack.enter_context(Servers()), 0)
            drivers[name] = KafkaDriver(binary, site, SYNCED, {})
        return take_turns(drivers, options)


def of_kafka(jars: pathlib.Path, options: argparse.Namespace) -> dict[tuple, list]:
    with folder_of(options, "kafka") as folder, Servers() as servers:
        driver = KafkaDriver(options.builds[-1][1], kafka_site.KafkaSite(jars, folder, servers), PEERS["kafka"], {})
        wait_until_whole(driver)
        return take_turns({"Kafka": driver}, options)


def crowd(text: str) -> tuple[str, int]:
    kind, size = text.split(":")
    if kind not in FILLS or int(size) <= 0:
        raise ValueError
    return kind, int(size)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--kafka", action="store_true", help="Apache Kafka too, which does not sync")
    parser.add_argument("--crowds", nargs="+", type=crowd, default=list(map(crowd, CROWDS.split())), metavar="KIND:CLIENTS",
                        help=f"[{CROWDS}]")
    parser.add_argument("--rate", type=int, default=100, help="records a second beside the crowd [100]")
    parser.add_argument("--record-bytes", type=int, default=1_024, help="of each of those [1024]")
    parser.add_argument("--seconds", type=float, default=4, help="how long each is counted [4]")
    parser.add_argument("--runs", type=int, default=5, help="of each [5]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes 2 GB a build")
    parser.add_argument("--cache", type=pathlib.Path, default=HERE / "../../target/peers", help="for Kafka's jars")
    options = parser.parse_args()
    if min(options.runs, options.seconds, options.rate, options.record_bytes) <= 0 or not options.dir.is_dir():
        parser.error("all numbers are above 0, and --dir is a folder")
    allow_many_sockets()
    with said_in_a_line():
        jars = kafka_site.jars(options.cache.resolve(), kafka_site.VERSION) if options.kafka else None
        runs = of_builds(options) | (of_kafka(jars, options) if jars else {})
    rows = [[*map(str, key), *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(zip(*runs[key]), COLUMNS))]
            for key in sorted(runs, key=lambda key: options.crowds.index(key[:2]))]
    print("\n".join(aligned([["crowd", "", "", *(title for title, _ in COLUMNS)], *rows])))


if __name__ == "__main__":
    main()
