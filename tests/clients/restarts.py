#!/usr/bin/env python3
"""librdkafka while nodes are killed and come back at once, for as long as you like.

    restarts.py --binary target/release/highwater --minutes 10

A node that is back before a producer has learned of its successor refuses a batch just while the partition moves. That is
when librdkafka's next batch can overtake it (docs/testing.md), in about one kill of two hundred on a busy machine: run several of
these side by side. Ends with 1 if a producer has begun a new epoch or given up, or a record is not there exactly once.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import logging
import pathlib
import random
import tempfile
import time

from confluent_kafka import KafkaException, Producer

from failover import PATIENCE, RECONNECT, TICK, Nodes
from tools import consume

TOPIC = "restarts"
PARTITIONS = 12
PRODUCERS = 2
RECORDS_A_TICK = 8
NEWCOMER_SECONDS = 3

# What is counted in librdkafka's log. To write that much of it also gives the race more time.
DEBUG = "eos,msg,topic"
ASKED_AGAIN = "encountered error: Broker: Not enough in-sync replicas"
NEW_EPOCH = "bumped epoch"
UNKNOWN = "encountered error: Broker: Unknown Producer Id"
GAVE_UP = "gave up"


def produce(bootstrap: str, name: int, seconds: float) -> tuple[list[str], collections.Counter]:
    """The values that were sent, and how often the log has said what is counted."""
    sent, said = [], collections.Counter()
    log = logging.Logger("librdkafka")
    # A filter that returns nothing drops the line.
    log.addFilter(lambda line: said.update(it for it in (ASKED_AGAIN, UNKNOWN, NEW_EPOCH) if it in line.getMessage()))
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 5, "enable.idempotence": True,
                         "debug": DEBUG, "logger": log, **RECONNECT})
    end = time.monotonic() + seconds
    try:
        while time.monotonic() < end:
            time.sleep(TICK)
            for _ in range(RECORDS_A_TICK):
                sent.append(f"{name}-{len(sent)}")
                producer.produce(TOPIC, sent[-1], "key", partition=random.randrange(PARTITIONS))
            producer.poll(0)
        assert producer.flush(PATIENCE) == 0, "not all records were acknowledged"
    except (KafkaException, SystemError) as why:
        print(why.__cause__ or why)
        said[GAVE_UP] += 1
    return sent, said


def restart(nodes: Nodes, seconds: float, meanwhile) -> int:
    """Each is away for about as long as it takes to miss it. How many were killed."""
    kills, end = 0, time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(random.uniform(0.3, 1))
        node = random.randrange(3)
        nodes.kill(node)
        meanwhile()
        time.sleep(random.uniform(1, 2.2))
        nodes.start(node)
        kills += 1
    return kills


def check(nodes: Nodes, seconds: float, has_newcomers: bool) -> bool:
    nodes.create(TOPIC, PARTITIONS)
    producers = []
    with concurrent.futures.ThreadPoolExecutor(PRODUCERS * 8) as threads:
        def begin(life: float) -> None:
            for _ in range(PRODUCERS):
                producers.append(threads.submit(produce, nodes.bootstrap, len(producers), life))

        if has_newcomers:
            kills = restart(nodes, seconds, lambda: begin(NEWCOMER_SECONDS))
        else:
            begin(seconds)
            kills = restart(nodes, seconds, lambda: None)
    sent = collections.Counter(value for it in producers for value in it.result()[0])
    said = sum((it.result()[1] for it in producers), collections.Counter())
    read = collections.Counter(value for _, value in consume(nodes.bootstrap, TOPIC, PARTITIONS))
    print(f"{kills} kills, {said[ASKED_AGAIN]} batches asked for again, {said[UNKNOWN]} of unknown producers, "
          f"{said[NEW_EPOCH]} new epochs, {said[GAVE_UP]} producers gave up; "
          f"of {sent.total()} records {(sent - read).total()} are missing and {(read - sent).total()} there twice")
    return read == sent and not said[NEW_EPOCH] and not said[GAVE_UP]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--minutes", type=float, default=10, help="[10]")
    parser.add_argument("--newcomers", action="store_true",
                        help="new producers after each kill, so that partitions move which do not know them yet")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="highwater-restarts-") as folder, contextlib.ExitStack() as stack:
        nodes = Nodes(arguments.binary, pathlib.Path(folder), [])
        stack.callback(nodes.end)
        raise SystemExit(0 if check(nodes, arguments.minutes * 60, arguments.newcomers) else 1)


if __name__ == "__main__":
    main()
