#!/usr/bin/env python3
"""How long it takes to make and delete many topics, each by a request of its own, and what a producer waits meanwhile.

    topics.py --dir /var/lib [--kafka] now=target/release/highwater [before=BINARY]

A topic has one partition with three replicas. The clients are this script, spread over three nodes; each asks for the next
topic when it has its answer, and a single one asks the nodes in turn.
An answer says that the controller has decided, not that the partition has a leader.
The producer sends 100 records a second, a second at a time: its p50 is that of the median second, its p99 that of the worst.
Each run has nodes of its own. Builds and Kafka take turns. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import pathlib
import selectors
import socket
import statistics
import struct
import threading
import time
from collections.abc import Callable, Iterator

import kafka_site
from builds import build, order
from crowds import PER_ADDRESS
from highwater_site import NODES, HighwaterSite
from loads import PATIENCE_S, KafkaDriver, Load, until_compiled, wait_until_whole
from peers import PEERS, SYNCED, folder_of, say
from processes import Failed, Servers, allow_many_sockets, cpu_seconds, said_in_a_line
from report import Spread, aligned

HERE = pathlib.Path(__file__).parent
MODEST = Load(1_024, partitions=1, producers=1, warm_up=0.1, seconds=1, rate=100, linger_ms=0)
# That of Java's admin client.
TIMEOUT_MS = 30_000
WARM_UP_TOPICS = 200
COLUMNS = [("s", 1), ("errors", 0), ("slowest answer s", 2), ("processor s", 1), ("producer p50 ms", 1), ("p99", 0)]


def create(topic: bytes) -> bytes:
    """CreateTopics of version 2."""
    return struct.pack(f">hhih ih{len(topic)}s ihii i?", 19, 2, 0, -1, 1, len(topic), topic, 1, NODES, 0, 0, TIMEOUT_MS, False)


def delete(topic: bytes) -> bytes:
    """DeleteTopics of version 1."""
    return struct.pack(f">hhih ih{len(topic)}s i", 20, 1, 0, -1, 1, len(topic), topic, TIMEOUT_MS)


def error_of(stream: socket.socket, topic: bytes) -> int:
    """Reads the answer to either: they begin alike."""
    answer = stream.recv(int.from_bytes(stream.recv(4, socket.MSG_WAITALL), "big"), socket.MSG_WAITALL)
    if not answer:
        raise Failed("a client's connection was closed")
    return struct.unpack_from(f">14x{len(topic)}xh", answer)[0]


def ask(driver: KafkaDriver, request: Callable[[bytes], bytes], topics: int, clients: int) -> list[float]:
    """The figures of COLUMNS but the producer's."""
    left = [b"topic-%d" % number for number in range(topics)]
    with contextlib.ExitStack() as stack:
        asking = stack.enter_context(selectors.DefaultSelector())
        idle = [stack.enter_context(socket.create_connection(tuple(address.split(":")),
                                                             source_address=(f"127.0.0.{2 + number // PER_ADDRESS}", 0)))
                for number, address in zip(range(max(clients, NODES)), itertools.cycle(driver.site.bootstrap.split(",")))]
        began, used, errors, slowest = time.monotonic(), cpu_seconds(driver.site.servers.pids), 0, 0.0
        while left or asking.get_map():
            while left and len(asking.get_map()) < clients:
                stream, topic = idle.pop(0), left.pop()
                body = request(topic)
                stream.sendall(struct.pack(">i", len(body)) + body)
                asking.register(stream, selectors.EVENT_READ, (topic, time.monotonic()))
            if not (ready := asking.select(PATIENCE_S)):
                raise Failed(f"no answer in {PATIENCE_S} s")
            for key, _ in ready:
                topic, asked = key.data
                errors += error_of(key.fileobj, topic) != 0
                slowest = max(slowest, time.monotonic() - asked)
                idle.append(asking.unregister(key.fileobj).fileobj)
        return [time.monotonic() - began, errors, slowest, cpu_seconds(driver.site.servers.pids) - used]


def measure(driver: KafkaDriver, request: Callable[[bytes], bytes], topics: int, clients: int) -> list[float]:
    """One figure for each of COLUMNS."""
    is_over = threading.Event()

    def produce() -> list[dict]:
        seconds = [driver.produce("modest", MODEST)]
        while not is_over.is_set():
            seconds.append(driver.produce("modest", MODEST))
        return seconds

    with concurrent.futures.ThreadPoolExecutor() as threads:
        beside = threads.submit(produce)
        try:
            figures = ask(driver, request, topics, clients)
        finally:
            is_over.set()
    seconds = beside.result()
    return [*figures, statistics.median(it["p50_us"] for it in seconds) / 1e3, max(it["p99_us"] for it in seconds) / 1e3]


@contextlib.contextmanager
def cluster(name: str, jars: pathlib.Path | None, options: argparse.Namespace) -> Iterator[KafkaDriver]:
    with folder_of(options, "topics") as folder, Servers() as servers:
        if binary := dict(options.builds).get(name):
            driver = KafkaDriver(binary, HighwaterSite(binary, folder, servers, 0), SYNCED, {})
        else:
            driver = KafkaDriver(options.builds[-1][1], kafka_site.KafkaSite(jars, folder, servers), PEERS["kafka"], {})
            wait_until_whole(driver)
        driver.prepare("modest", MODEST)
        until_compiled(servers.pids, lambda: [measure(driver, it, WARM_UP_TOPICS, NODES) for it in (create, delete)], say)
        yield driver


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--kafka", action="store_true", help="Apache Kafka too")
    parser.add_argument("--topics", type=int, default=10_000, help="[10000]")
    parser.add_argument("--clients", nargs="+", type=int, default=[1, 100, 3_000], help="how many ask at once [1 100 3000]")
    parser.add_argument("--runs", type=int, default=5, help="of each [5]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use")
    parser.add_argument("--cache", type=pathlib.Path, default=HERE / "../../target/peers", help="for Kafka's jars")
    options = parser.parse_args()
    if min(options.runs, options.topics, *options.clients) <= 0 or not options.dir.is_dir():
        parser.error("all numbers are above 0, and --dir is a folder")
    allow_many_sockets()
    names = [*dict(options.builds), *(["Kafka"] if options.kafka else [])]
    runs: dict[tuple, list] = {}
    with said_in_a_line():
        jars = kafka_site.jars(options.cache.resolve(), kafka_site.VERSION) if options.kafka else None
        for turn, clients in itertools.product(range(options.runs), options.clients):
            for name in order(names, turn):
                say(f"{name}: {clients} at once, turn {turn + 1} of {options.runs}")
                with cluster(name, jars, options) as driver:
                    for request in (create, delete):
                        figures = measure(driver, request, options.topics, clients)
                        runs.setdefault((request.__name__, clients, name), []).append(figures)
    rows = [[*map(str, key), *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(zip(*runs[key]), COLUMNS))]
            for key in sorted(runs, key=lambda key: key[:2])]
    print("\n".join(aligned([["", "clients", "", *(title for title, _ in COLUMNS)], *rows])))


if __name__ == "__main__":
    main()
