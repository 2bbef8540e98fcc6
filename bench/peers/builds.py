#!/usr/bin/env python3
"""Builds of Highwater side by side: which is faster, and by how little.

    builds.py --dir /dev/shm before=/tmp/highwater-before after=target/release/highwater
    builds.py --dir /var/tmp --transport tcp --reader 3 before=... after=...

Each build has a cluster of its own, and its own client. All of them stay up and are loaded in turns,
so that what a shared machine does meanwhile hurts all alike: a difference of 3 % may show in a dozen
turns, where one run after the other differs by 20. In memory (/dev/shm) nobody waits for a disk,
and what is measured is processor time; what a disk makes of it has to be measured there. Topics are
deleted after their turn, and the next ones are written into their files. For hundreds of partitions
--dir has to be on a disk: each makes files ahead, and what is allocated in memory takes it. So it
has for readers: files in memory are not lent to sockets. Ratios are to the first build, turn by turn.

Turns do not even out what a cluster is lucky in. Name one binary twice to see how much that is: on
one machine it was up to 16 %.
"""

import argparse
import contextlib
import os
import pathlib
import shutil
import tempfile

from highwater_site import NODES, HighwaterSite
from loads import KafkaDriver, Load
from peers import SEGMENT, say
from processes import Servers, said_in_a_line
from report import Spread, aligned, all_cpu
from run import WRITTEN_MAX

# Turns that are not counted: they make the files that the others are written into.
FIRST_TURNS = 5
# What each node keeps of deleted topics.
RECYCLE_BYTES = 2 << 30
# Title, digits, and how the figure comes from a report.
COLUMNS = [("MB/s", 0, lambda it: it["bytes_per_second"] / 1e6),
           ("CPU s/GB servers", 2, lambda it: it["server_cpu_seconds_per_gb"]),
           ("with client", 2, all_cpu)]
LATENCY = [("p50 ms", 2, lambda it: it["p50_us"] / 1e3), ("p99 ms", 2, lambda it: it["p99_us"] / 1e3)]


def build(text: str) -> tuple[str, pathlib.Path]:
    name, _, binary = text.partition("=")
    path = pathlib.Path(binary).resolve()
    if not name or not binary or not os.access(path, os.X_OK):
        raise argparse.ArgumentTypeError(f"{text} is not a name, = and a program that can be run")
    return name, path


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="two or more, by any names")
    parser.add_argument("--runs", type=int, default=12, help="how many turns of each are counted [12]")
    parser.add_argument("--seconds", type=float, default=3.0, help="how long each is counted [3]")
    parser.add_argument("--warm-up", type=float, default=1.0, help="how long nothing is counted before [1]")
    parser.add_argument("--partitions", type=int, default=6, help="of a topic [6]")
    parser.add_argument("--record-bytes", type=int, default=1_024)
    parser.add_argument("--transport", choices=["quic", "tcp"], default="quic", help="of the client [quic]")
    pace = parser.add_mutually_exclusive_group()
    pace.add_argument("--batch-bytes", type=int, default=1 << 20, help="at most, at full load [1048576]")
    pace.add_argument("--rate", type=int, help="records a second from one producer, for latency [full load]")
    parser.add_argument("--linger-ms", type=float, default=1, help="with --rate [1]")
    parser.add_argument("--reader", type=int, choices=[1, 2, 3], default=0,
                        help="count this reader of what was produced instead: 1 reads the disk, 3 the page cache")
    parser.add_argument("--dir", type=pathlib.Path, default="/dev/shm", help="where the clusters lie [/dev/shm]")
    options = parser.parse_args(words)
    if len(dict(options.builds)) < max(2, len(options.builds)):
        parser.error("two builds or more, each by another name")
    if min(options.runs, options.seconds, options.partitions, options.record_bytes) <= 0 or options.warm_up < 0:
        parser.error("runs, seconds, partitions and record bytes are above 0")
    # Who has its turn writes into what it has kept.
    kept = NODES * RECYCLE_BYTES
    need = (len(options.builds) - 1) * kept + max(kept, WRITTEN_MAX * (options.seconds + options.warm_up))
    if shutil.disk_usage(options.dir).free < need:
        parser.error(f"{options.dir} has less than {need / 1e9:.0f} GB free, which may be written")
    return options


def order(names: list[str], turn: int) -> list[str]:
    """Who is loaded after whom: each in another place than in the turn before."""
    first = turn % len(names)
    return names[first:] + names[:first]


def measure(options: argparse.Namespace) -> dict[str, list[dict]]:
    load = Load(options.record_bytes, options.partitions, 4, options.warm_up, options.seconds, options.rate,
                options.linger_ms, options.batch_bytes)
    figures: dict[str, list[dict]] = {name: [] for name, _ in options.builds}
    with contextlib.ExitStack() as stack:
        drivers = {}
        for name, binary in options.builds:
            made = tempfile.TemporaryDirectory(prefix="highwater-builds-", dir=options.dir)
            folder = pathlib.Path(stack.enter_context(made)).resolve()
            site = HighwaterSite(binary, folder, stack.enter_context(Servers()), RECYCLE_BYTES)
            ca = site.ca if options.transport == "quic" else None
            drivers[name] = KafkaDriver(binary, site, "synced, in memory perhaps", SEGMENT, ca)
        for turn in range(FIRST_TURNS + options.runs):
            for name in order(list(drivers), turn):
                topic = f"turn-{turn}"
                drivers[name].prepare(topic, load)
                figure = drivers[name].produce(topic, load)
                for _ in range(options.reader):
                    figure = drivers[name].consume(topic)
                drivers[name].remove(topic)
                counts = turn >= FIRST_TURNS
                if counts:
                    figures[name].append(figure)
                say(f"turn {turn + 1}, {name}: {figure['bytes_per_second'] / 1e6:.0f} MB/s"
                    f"{'' if counts else ', not counted'}")
    return figures


def table(figures: dict[str, list[dict]], has_latency: bool = False) -> list[str]:
    columns = COLUMNS + LATENCY if has_latency else COLUMNS
    rows = [["", *(title for title, _, _ in columns)]]
    for name, ones in figures.items():
        rows.append([name, *(Spread.of([of(it) for it in ones]).text(digits) for _, digits, of in columns)])
    first, *others = figures
    for name in others:
        turns = list(zip(figures[name], figures[first]))
        # A short load may take less than a tick of the processors' clock.
        ratios = ([of(it) / of(base) for it, base in turns if of(base)] for _, _, of in columns)
        rows.append([f"{name} / {first}", *(Spread.of(it).text(2) if it else "-" for it in ratios)])
    return aligned(rows)


def main() -> None:
    options = parse()
    with said_in_a_line():
        print("\n".join(table(measure(options), has_latency=bool(options.rate) and not options.reader)))


if __name__ == "__main__":
    main()
