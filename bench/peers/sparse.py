#!/usr/bin/env python3
"""What a batch costs where thousands of partitions each get one now and then.

    sparse.py --dir /var/lib now=target/release/highwater
    sparse.py --dir /var/lib --rates 1000,10000 before=/tmp/highwater-before after=target/release/highwater

Each build has three nodes with topics of a thousand partitions, all of them led. In turns, a producer for each topic
sends batches of one record to one partition after the other. Prints for each rate how long it took until all were
acknowledged, what the servers needed for a batch, and how many leaders were elected though no node had failed.
Ratios are to the first build, turn by turn. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import contextlib
import pathlib
import time
from concurrent.futures import ThreadPoolExecutor

from builds import build, order
from highwater_site import NODES, HighwaterSite
from peers import say
from processes import cpu_seconds, said_in_a_line
from report import Spread, aligned
from scale import PARTITIONS_OF_A_TOPIC, WAKING, ask, metric, site

# What a write sets off is over by then, and is counted with it.
SETTLE_S = 3
# Title and digits.
COLUMNS = [("seconds", 1), ("servers' µs a batch", 0), ("rows of beats a batch", 1), ("elected", 0)]


def numbers(text: str) -> list[int]:
    return [int(it) for it in text.split(",")]


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--topics", type=int, default=10, help="of a thousand partitions each [10]")
    parser.add_argument("--rates", type=numbers, default=[500, 3_000, 15_000],
                        help="batches a second to all topics together [500,3000,15000]")
    parser.add_argument("--seconds", type=float, default=4, help="for how long they are sent [4]")
    parser.add_argument("--runs", type=int, default=5, help="how many turns each build has at each rate [5]")
    parser.add_argument("--dir", type=pathlib.Path, help="on the disk to use [the system's temporary folder]")
    options = parser.parse_args(words)
    if len(dict(options.builds)) < len(options.builds):
        parser.error("each build has another name")
    if min(options.topics, options.seconds, options.runs) <= 0 or min(options.rates) < options.topics:
        parser.error("topics, seconds and runs are above 0, and each topic gets a batch a second at least")
    return options


def counts(there: HighwaterSite) -> list[float]:
    names = ["produced_batches", "beat_rows_sent", "leaderships"]
    return [cpu_seconds(there.servers.pids), *(metric(there.metrics, f"{it}_total") for it in names)]


def turn(there: HighwaterSite, topics: list[str], rate: int, seconds: float) -> list[float]:
    """A figure for each of the columns."""
    load = ["--producers", 1, "--rate", rate // len(topics), "--seconds", seconds, "--warm-up", 0,
            "--batch-bytes", 1_200, "--linger-ms", 0]
    before, begun = counts(there), time.monotonic()
    with ThreadPoolExecutor(len(topics)) as writers:
        list(writers.map(lambda topic: ask(there, "bench", "produce", "--topic", topic, *load), topics))
    took = time.monotonic() - begun
    time.sleep(SETTLE_S)
    spent, batches, rows, elected = (now - then for now, then in zip(counts(there), before))
    return [took, spent / batches * 1e6, rows / batches, elected]


def table(rate: int, figures: dict[str, list[list[float]]]) -> list[str]:
    rows = [[f"{rate:,} a second", *(title for title, _ in COLUMNS)]]
    columns = {name: list(zip(*turns)) for name, turns in figures.items()}
    for name, ones in columns.items():
        rows.append([name, *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(ones, COLUMNS))])
    first, *others = columns
    for name in others:
        ratios = ([it / base for it, base in zip(*pair) if base] for pair in zip(columns[name], columns[first]))
        rows.append([f"{name} / {first}", *(Spread.of(it).text(2) if it else "-" for it in ratios)])
    return aligned(rows)


def main() -> None:
    options = parse()
    topics = [f"many-{number}" for number in range(options.topics)]
    with said_in_a_line(), contextlib.ExitStack() as stack:
        sites = {}
        for name, binary in options.builds:
            say(f"{name}: making topics, and having them led")
            sites[name] = stack.enter_context(site(argparse.Namespace(binary=binary, dir=options.dir), NODES))
            for topic in topics:
                ask(sites[name], "topic", "create", topic, "--partitions", PARTITIONS_OF_A_TOPIC)
                ask(sites[name], "bench", "produce", "--topic", topic, *WAKING)
        time.sleep(SETTLE_S)
        for rate in options.rates:
            figures = {name: [] for name in sites}
            for run in range(options.runs):
                for name in order(list(sites), run):
                    figures[name].append(turn(sites[name], topics, rate, options.seconds))
            print("\n".join(table(rate, figures)), flush=True)


if __name__ == "__main__":
    main()
