#!/usr/bin/env python3
"""A rolling restart: for how long each node is away, and what a producer notices.

    rolls.py --dir /var/lib now=target/release/highwater [before=BINARY]

For each run three nodes with default settings are made, and a topic of six partitions is filled. While a producer goes on
at a modest rate, one node after the other gets SIGTERM and is started again. Seconds and MB are means over the three.
Builds take turns. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import pathlib
import statistics
import time

from builds import build, order
from highwater_site import NODES, HighwaterSite
from loads import KafkaDriver, Load, last_line, produce_flags
from peers import SYNCED, folder_of, say
from processes import STOP_PATIENCE_S, Failed, Servers, run, said_in_a_line, wait_for
from report import Spread, aligned
from starts import RECYCLE_BYTES, of_process

TOPIC = "written"
FILL = Load(1_024, partitions=6, producers=4, warm_up=0, seconds=16)
MODEST = Load(1_024, partitions=6, producers=1, warm_up=0.5, seconds=30, rate=2_000)
# Before each stop: the last node has caught up by then.
PAUSE_S = 3
# Title, and digits.
COLUMNS = [("stop, s", 2), ("start, s", 2), ("MB read", 0), ("p50, ms", 1), ("p99", 0), ("max", 0)]


def restart(there: HighwaterSite, node: int) -> tuple[float, float]:
    """How long it takes to end, and to be ready again."""
    server, begun = there.servers.all[0], time.monotonic()
    server.tell_to_end()
    server.end(begun + STOP_PATIENCE_S)
    there.servers.all.remove(server)
    ended = time.monotonic()
    there.start(node)
    wait_for("a node", lambda: there.servers.have_printed('"event":"ready"'))
    return ended - begun, time.monotonic() - ended


def measure(binary: pathlib.Path, folder: pathlib.Path) -> list[float]:
    """One figure for each of COLUMNS."""
    with Servers() as servers, concurrent.futures.ThreadPoolExecutor() as threads:
        there = HighwaterSite(binary, folder, servers, RECYCLE_BYTES)
        driver = KafkaDriver(binary, there, SYNCED, {})
        driver.prepare(TOPIC, FILL)
        driver.produce(TOPIC, FILL)
        # Not by the driver, which would count the time of processes that end.
        beside = threads.submit(run, [binary, "--json", "bench", "produce", "--topic", TOPIC, *produce_flags(MODEST), *driver.way])
        times = []
        for node in range(NODES):
            time.sleep(PAUSE_S)
            times.append(restart(there, node))
        was_loaded, noticed = not beside.done(), last_line(beside.result())
        if not was_loaded:
            raise Failed(f"the restarts took longer than the producer's {MODEST.seconds} s")
        read = statistics.mean(of_process(pid, "io", "read_bytes") for pid in servers.pids)
        return [*map(statistics.mean, zip(*times)), read / 1e6, *(noticed[f"{it}_us"] / 1e3 for it in ("p50", "p99", "max"))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build [5]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes what it writes in 16 s, and up to 40 GB")
    options = parser.parse_args()
    if options.runs <= 0 or not options.dir.is_dir():
        parser.error("runs are above 0, and --dir is a folder")
    binaries = dict(options.builds)
    runs: dict[str, list[list[float]]] = {}
    with said_in_a_line():
        for turn in range(options.runs):
            say(f"turn {turn + 1} of {options.runs}")
            for name in order(list(binaries), turn):
                with folder_of(options, "rolls") as folder:
                    runs.setdefault(name, []).append(measure(binaries[name], folder))
                run(["sync"])
    rows = [["", *(title for title, _ in COLUMNS)]]
    for name, figures in runs.items():
        rows.append([name, *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(zip(*figures), COLUMNS))])
    print("\n".join(aligned(rows)))


if __name__ == "__main__":
    main()
