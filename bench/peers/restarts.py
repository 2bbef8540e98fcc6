#!/usr/bin/env python3
"""How soon a cluster of many partitions serves again after all its nodes were killed.

    restarts.py --dir /var/lib now=target/release/highwater [before=BINARY]

Three nodes have partitions that were all written to. Clients come back a moment after the nodes are ready: one writes
to a topic of six partitions, one reads another; with --all, all others are read too. How long these wait is printed, and
when, from the nodes' being ready, all partitions are led and their old files sealed.

Builds take turns on the same files, since a file system is slow to make thousands right after as many were removed. Each
start leaves every replica one more, which later ones read. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import pathlib
import time

from builds import build, order
from highwater_site import NODES, HighwaterSite
from peers import folder_of, say
from processes import Failed, Servers, cpu_seconds, said_in_a_line, wait_for
from report import Spread, aligned
from scale import PARTITIONS_OF_A_TOPIC, PATIENCE_S, ask, metric

# Between looks at the metrics, each of which walks over all partitions.
LOOK_S = 0.2
# When clients dial again. Who comes within an election timeout is ahead of all other partitions.
BACKOFF_S = 2
COLUMNS = ["ready after s", "a writer waits", "readers", "all led", "all sealed", "processor s", "elections each"]


def timed(work, *arguments) -> float:
    begun = time.monotonic()
    work(*arguments)
    return time.monotonic() - begun


def write(there: HighwaterSite, topic: str, partitions: int) -> None:
    """Two records of a batch each to every partition."""
    lines = there.folder / f"{topic}.txt"
    lines.write_text(("a" * 1_000 + "\n") * 2 * partitions)
    ask(there, "produce", topic, "--file", lines, "--batch-bytes", 1_200)


def read(there: HighwaterSite, topic: str, partitions: int) -> None:
    """The command gives up sooner than this does."""
    def is_read() -> bool:
        for server in there.servers.all:
            server.check()
        try:
            return bool(ask(there, "consume", topic, "--count", 2 * partitions))
        except Failed as error:
            say(str(error))
            return False

    wait_for(topic, is_read, PATIENCE_S)


def reach(there: HighwaterSite, name: str, count: int) -> None:
    """Waits for the sum of a metric."""
    def is_reached() -> bool:
        time.sleep(LOOK_S)
        return metric(there.metrics, name) >= count

    wait_for(name, is_reached, PATIENCE_S)


def fill(there: HighwaterSite, topics: dict[str, int]) -> None:
    for topic, partitions in topics.items():
        ask(there, "topic", "create", topic, "--partitions", partitions)
        write(there, topic, partitions)
    reach(there, "files_begun_total", NODES * (sum(topics.values()) + 1))


def measure(there: HighwaterSite, topics: dict[str, int], wanted: list[str]) -> list[float]:
    """One figure for each of COLUMNS."""
    groups = sum(topics.values()) + 1
    with concurrent.futures.ThreadPoolExecutor(len(topics) + 2) as threads, Servers() as there.servers:
        started = time.monotonic()
        for node in range(NODES):
            there.start(node)
        wait_for("a node", lambda: there.servers.have_printed('"event":"ready"'), PATIENCE_S)
        ready = time.monotonic() - started
        led = threads.submit(timed, reach, there, "leaders", groups)
        time.sleep(BACKOFF_S)
        written = threads.submit(timed, write, there, "written", topics["written"])
        reads = [threads.submit(timed, read, there, it, topics[it]) for it in wanted]
        sealed = BACKOFF_S + timed(reach, there, "files_sealed_total", NODES * groups)
        times = [ready, written.result(), max(it.result() for it in reads), led.result(), sealed]
        costs = [cpu_seconds(there.servers.pids), metric(there.metrics, "elections_total") / groups]
        there.servers.kill()
        return times + costs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build [5]")
    parser.add_argument("--partitions", type=int, default=10_000, help="a multiple of 1,000, or 0 [10000]")
    parser.add_argument("--all", action="store_true", help="read all of these at once")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes about 1 MB a partition")
    options = parser.parse_args()
    if options.runs <= 0 or options.partitions < 0 or options.partitions % PARTITIONS_OF_A_TOPIC or not options.dir.is_dir():
        parser.error("runs are above 0, --partitions is a multiple of 1,000, and --dir is a folder")
    binaries = dict(options.builds)
    runs: dict[str, list[list[float]]] = {}
    many = [f"many-{number}" for number in range(options.partitions // PARTITIONS_OF_A_TOPIC)]
    topics = dict.fromkeys(many, PARTITIONS_OF_A_TOPIC) | {"written": 6, "read": 6}
    with said_in_a_line(), folder_of(options, "restarts") as folder:
        with Servers() as servers:
            there = HighwaterSite(options.builds[0][1], folder, servers, 0)
            fill(there, topics)
            servers.kill()
        for turn in range(options.runs):
            for name in order(list(binaries), turn):
                there.binary = binaries[name]
                figures = measure(there, topics, ["read", *many] if options.all else ["read"])
                say(f"turn {turn + 1} of {options.runs}, {name}: ready after {figures[0]:.1f} s")
                runs.setdefault(name, []).append(figures)
    rows = [[name, *(Spread.of(list(it)).text(1) for it in zip(*figures))] for name, figures in runs.items()]
    print("\n".join(aligned([["", *COLUMNS], *rows])))


if __name__ == "__main__":
    main()
