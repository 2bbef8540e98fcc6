#!/usr/bin/env python3
"""What becomes of a cluster to which many producers send all they can, and of those who use it beside them.

    floods.py --dir /var/lib now=target/release/highwater [before=BINARY]

Each build has three nodes that recycle their files, and builds take turns. Producers have 32 MiB on the way each, as
Java's have, and one consumer reads their topic as it comes. A modest producer sends 200 records a second to
another topic meanwhile. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import pathlib
import tempfile

from builds import RECYCLE_BYTES, build, order
from highwater_site import HighwaterSite
from loads import PATIENCE_S, KafkaDriver, Load, last_line
from peers import SEGMENT, SYNCED, say
from processes import Servers, run, said_in_a_line
from report import Spread, aligned

# Not counted: it makes the files that the others are written into.
FIRST = Load(1_024, partitions=6, producers=2, warm_up=2, seconds=4)
COLUMNS = [("MB/s written", 0), ("read", 0), ("CPU s/GB servers", 1), ("p99 s", 1),
           ("the modest one's p50 ms", 0), ("p99 ms", 0)]


def flood(text: str) -> tuple[int, int]:
    producers, partitions = map(int, text.split("x"))
    return producers, partitions


def measure(driver: KafkaDriver, topic: str, load: Load) -> list[float]:
    """One figure for each of COLUMNS."""
    driver.prepare(topic, load)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        beside = threads.submit(driver.produce, "modest", dataclasses.replace(load, rate=200, linger_ms=0))
        said = last_line(run([driver.binary, "--json", "bench", "mixed", "--topic", topic, "--producers", load.producers,
                              "--batch-bytes", load.batch_bytes, "--warm-up", load.warm_up, "--seconds", load.seconds,
                              *driver.way, *driver.measured], load.warm_up + load.seconds + PATIENCE_S))
    driver.remove(topic)
    modest = beside.result()
    return [said["produced"]["bytes_per_second"] / 1e6, said["consumed"]["bytes_per_second"] / 1e6,
            said["server_cpu_seconds_per_gb"], said["acknowledged"]["p99_us"] / 1e6,
            modest["p50_us"] / 1e3, modest["p99_us"] / 1e3]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--floods", nargs="+", type=flood, default=[(2, 6), (24, 6), (24, 1)],
                        metavar="PRODUCERSxPARTITIONS", help="[2x6 24x6 24x1]")
    parser.add_argument("--batch-bytes", type=int, default=1_000_000, help="at most [1000000]")
    parser.add_argument("--transport", choices=["quic", "tcp"], default="tcp", help="of the clients [tcp]")
    parser.add_argument("--warm-up", type=float, default=2, help="how long nothing is counted [2]")
    parser.add_argument("--seconds", type=float, default=4, help="how long each is counted [4]")
    parser.add_argument("--runs", type=int, default=5, help="of each build and flood [5]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes 6 GB a build, and what a flood writes")
    options = parser.parse_args()
    if options.runs <= 0 or not options.dir.is_dir():
        parser.error("runs are above 0, and --dir is a folder")
    runs: dict[str, list[list[float]]] = {}
    with said_in_a_line(), contextlib.ExitStack() as stack:
        drivers = {}
        for name, binary in options.builds:
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="highwater-floods-", dir=options.dir))
            site = HighwaterSite(binary, pathlib.Path(folder).resolve(), stack.enter_context(Servers()), RECYCLE_BYTES)
            drivers[name] = KafkaDriver(binary, site, SYNCED, SEGMENT, site.ca if options.transport == "quic" else None)
            drivers[name].prepare("modest", FIRST)
            measure(drivers[name], "first", FIRST)
        for turn in range(options.runs):
            say(f"turn {turn + 1} of {options.runs}")
            for number, (producers, partitions) in enumerate(options.floods):
                load = Load(1_024, partitions, producers, options.warm_up, options.seconds, batch_bytes=options.batch_bytes)
                for name in order(list(drivers), turn):
                    figures = measure(drivers[name], f"flood-{turn}-{number}", load)
                    runs.setdefault(f"{producers}x{partitions} {name}", []).append(figures)
    rows = [[name, *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(zip(*figures), COLUMNS))]
            for name, figures in runs.items()]
    print("\n".join(aligned([["", *(title for title, _ in COLUMNS)], *rows])))


if __name__ == "__main__":
    main()
