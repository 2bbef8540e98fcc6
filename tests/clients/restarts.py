#!/usr/bin/env python3
"""librdkafka while nodes are killed and come back at once, for as long as you like.

    restarts.py --binary target/release/highwater --minutes 10

A node that is back before a producer has learned of its successor refuses a batch just while the partition moves. That is
when librdkafka's next batch can overtake it (docs/testing.md), in about one kill of two hundred on a busy machine: run several of
these side by side. Ends with 1 if a producer has begun a new epoch, or a record is not there exactly once.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import logging
import pathlib
import random
import tempfile
import threading
import time

from confluent_kafka import Producer

from failover import PATIENCE, RECONNECT, TICK, Nodes
from tools import consume

TOPIC = "restarts"
PARTITIONS = 12
PRODUCERS = 2
RECORDS_A_TICK = 8

# What is counted in librdkafka's log. To write that much of it also gives the race more time.
DEBUG = "eos,msg,topic"
ASKED_AGAIN = "encountered error: Broker: Not enough in-sync replicas"
NEW_EPOCH = "bumped epoch"


def produce(bootstrap: str, name: int, is_over: threading.Event) -> tuple[list[str], collections.Counter]:
    """The values that were sent, and how often the log has said what is counted."""
    sent, said = [], collections.Counter()
    log = logging.Logger("librdkafka")
    # A filter that returns nothing drops the line.
    log.addFilter(lambda line: said.update(it for it in (ASKED_AGAIN, NEW_EPOCH) if it in line.getMessage()))
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 5, "enable.idempotence": True,
                         "debug": DEBUG, "logger": log, **RECONNECT})
    while not is_over.wait(TICK):
        for _ in range(RECORDS_A_TICK):
            sent.append(f"{name}-{len(sent)}")
            producer.produce(TOPIC, sent[-1], "key", partition=random.randrange(PARTITIONS))
        producer.poll(0)
    assert producer.flush(PATIENCE) == 0, "not all records were acknowledged"
    return sent, said


def restart(nodes: Nodes, seconds: float) -> int:
    """Each is away for about as long as it takes to miss it. How many were killed."""
    kills, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(random.uniform(0.3, 1))
        node = random.randrange(3)
        nodes.kill(node)
        time.sleep(random.uniform(1, 2.2))
        nodes.start(node)
        kills += 1
    return kills


def check(nodes: Nodes, seconds: float) -> bool:
    nodes.create(TOPIC, PARTITIONS)
    is_over = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as threads, contextlib.ExitStack() as stack:
        stack.callback(is_over.set)
        producers = [threads.submit(produce, nodes.bootstrap, name, is_over) for name in range(PRODUCERS)]
        kills = restart(nodes, seconds)
    sent = collections.Counter(value for it in producers for value in it.result()[0])
    said = sum((it.result()[1] for it in producers), collections.Counter())
    read = collections.Counter(value for _, value in consume(nodes.bootstrap, TOPIC, PARTITIONS))
    print(f"{kills} kills, {said[ASKED_AGAIN]} batches asked for again, {said[NEW_EPOCH]} new epochs; "
          f"of {sent.total()} records {(sent - read).total()} are missing and {(read - sent).total()} there twice")
    return read == sent and not said[NEW_EPOCH]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--minutes", type=float, default=10, help="[10]")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="highwater-restarts-") as folder, contextlib.ExitStack() as stack:
        nodes = Nodes(arguments.binary, pathlib.Path(folder), [])
        stack.callback(nodes.end)
        raise SystemExit(0 if check(nodes, arguments.minutes * 60) else 1)


if __name__ == "__main__":
    main()
