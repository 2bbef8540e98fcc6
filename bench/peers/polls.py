#!/usr/bin/env python3
"""What a consumer of many partitions waits for a record, and costs, when few of them move at a time.

    polls.py --dir /var/lib [--kafka] now=target/release/highwater [before=BINARY]

Records of 1 KiB come at a fixed rate, spread over the partitions, and one consumer reads them all over TCP: Kafka's Java
client, and that of the build. Kafka is read by the last build's. Builds take turns; Kafka has its own afterwards, since
its idle partitions would take the others' processors. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import contextlib
import dataclasses
import itertools
import pathlib
import subprocess
from collections.abc import Iterator

import kafka_site
from builds import build, order
from highwater_site import HighwaterSite
from loads import PATIENCE_S, KafkaDriver, Load, last_line, until_compiled, wait_until_whole
from peers import PEERS, SYNCED, folder_of, say
from processes import Failed, Servers, Unavailable, cpu_seconds, run, said_in_a_line
from report import Spread, aligned

HERE = pathlib.Path(__file__).parent
COLUMNS = [("p50 ms", 1), ("p99 ms", 1), ("CPU ms a record, servers", 2), ("client", 2)]
WARM_UP_RATE = 1_000
WARM_UP_SECONDS = 8


class Java:
    """kafka/Polls.java."""

    def __init__(self, process: subprocess.Popen):
        self.process = process

    def measure(self, driver: KafkaDriver, topic: str, load: Load) -> list[float]:
        """One figure for each of COLUMNS."""
        print(driver.site.bootstrap, topic, load.partitions, load.rate, load.seconds, file=self.process.stdin, flush=True)
        sides = [driver.site.servers.pids, [self.process.pid]]
        self._line()
        before = [cpu_seconds(side) for side in sides]
        waits = map(float, self._line().split())
        return [*waits, *((cpu_seconds(side) - it) * 1e3 / (load.rate * load.seconds) for side, it in zip(sides, before))]

    def _line(self) -> str:
        if line := self.process.stdout.readline():
            return line
        raise Failed("Java's client has ended")


@contextlib.contextmanager
def java(jars: pathlib.Path) -> Iterator[Java]:
    command = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{jars}/*", HERE / "kafka/Polls.java"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Java(process)
        finally:
            process.kill()


def ours(driver: KafkaDriver, topic: str, load: Load) -> list[float]:
    """One figure for each of COLUMNS."""
    said = last_line(run([driver.binary, "--json", "bench", "end-to-end", "--topic", topic, "--keys", 100 * load.partitions,
                          "--rate", load.rate, "--linger-ms", 0, "--warm-up", load.warm_up, "--seconds", load.seconds,
                          *driver.way, *driver.measured], load.seconds + PATIENCE_S))
    return [said["read"]["p50_us"] / 1e3, said["read"]["p99_us"] / 1e3,
            said["server_cpu_seconds_per_million"] / 1e3, said["client_cpu_seconds_per_million"] / 1e3]


def warm(theirs: Java, driver: KafkaDriver, topic: str, load: Load) -> None:
    """Until each partition has been written to, and whatever is Java of servers and client compiles no more."""
    pids = [*driver.site.servers.pids, theirs.process.pid]
    load = dataclasses.replace(load, rate=max(WARM_UP_RATE, load.partitions // WARM_UP_SECONDS), seconds=WARM_UP_SECONDS)
    until_compiled(pids, lambda: theirs.measure(driver, topic, load), say)


def take_turns(drivers: dict[str, KafkaDriver], theirs: Java, options: argparse.Namespace) -> dict[tuple, list]:
    """The runs of each size, client and driver. A topic is made when the smaller ones are done with."""
    clients = {"Java's": theirs.measure, "ours": ours}
    runs: dict[tuple, list] = {}
    for partitions in sorted(set(options.partitions)):
        topic, load = f"polls-{partitions}", Load(1_024, partitions, 1, 1, options.seconds, options.rate)
        for driver in drivers.values():
            driver.prepare(topic, load)
            warm(theirs, driver, topic, load)
        for turn in range(options.runs):
            say(f"{', '.join(drivers)}: {partitions} partitions, turn {turn + 1} of {options.runs}")
            for client, name in itertools.product(clients, order(list(drivers), turn)):
                runs.setdefault((partitions, client, name), []).append(clients[client](drivers[name], topic, load))
    return runs


def of_builds(theirs: Java, options: argparse.Namespace) -> dict[tuple, list]:
    with contextlib.ExitStack() as stack:
        drivers = {}
        for name, binary in options.builds:
            site = HighwaterSite(binary, stack.enter_context(folder_of(options, "polls")), stack.enter_context(Servers()), 0)
            drivers[name] = KafkaDriver(binary, site, SYNCED, {})
        return take_turns(drivers, theirs, options)


def of_kafka(jars: pathlib.Path, theirs: Java, options: argparse.Namespace) -> dict[tuple, list]:
    with folder_of(options, "kafka") as folder, Servers() as servers:
        driver = KafkaDriver(options.builds[-1][1], kafka_site.KafkaSite(jars, folder, servers), PEERS["kafka"], {})
        wait_until_whole(driver)
        return take_turns({"Kafka": driver}, theirs, options)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--kafka", action="store_true", help="Apache Kafka too, which does not sync")
    parser.add_argument("--partitions", nargs="+", type=int, default=[6, 1_000], help="of each topic [6 1000]")
    parser.add_argument("--rate", type=int, default=200, help="records a second [200]")
    parser.add_argument("--seconds", type=int, default=3, help="how long each is counted [3]")
    parser.add_argument("--runs", type=int, default=5, help="of each [5]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use")
    parser.add_argument("--cache", type=pathlib.Path, default=HERE / "../../target/peers", help="for Kafka's jars")
    options = parser.parse_args()
    if min(options.runs, options.seconds, options.rate, *options.partitions) <= 0 or not options.dir.is_dir():
        parser.error("all numbers are above 0, and --dir is a folder")
    try:
        jars = kafka_site.jars(options.cache.resolve(), kafka_site.VERSION)
    except Unavailable as error:
        parser.error(str(error))
    with said_in_a_line(), java(jars) as theirs:
        runs = of_builds(theirs, options) | (of_kafka(jars, theirs, options) if options.kafka else {})
    rows = [[*map(str, key), *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(zip(*runs[key]), COLUMNS))]
            for key in sorted(runs, key=lambda key: key[:2])]
    print("\n".join(aligned([["partitions", "client", "", *(title for title, _ in COLUMNS)], *rows])))


if __name__ == "__main__":
    main()
