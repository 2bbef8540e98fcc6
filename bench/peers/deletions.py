#!/usr/bin/env python3
"""What a modest producer waits while a large topic beside it is deleted, and how long the room takes to come back.

    deletions.py --dir /var/lib now=target/release/highwater [before=BINARY]

Each run has three nodes of its own, which keep a GiB of files each. The topic has files of up to a GiB.
It matters whether the file system is mounted with `discard`. Builds take turns. Servers and folders are gone when it
ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import pathlib
import time

from builds import build, order
from highwater_site import NODES, HighwaterSite
from loads import KafkaDriver, Load
from peers import SYNCED, folder_of, say
from processes import Servers, disk_bytes, run, said_in_a_line, wait_for
from report import Spread, aligned

RECYCLE_BYTES = 1 << 30
# Of a node: what it keeps, and the modest producer's files.
LEFT_BYTES_MAX = RECYCLE_BYTES + (128 << 20)
FILL = Load(1_024, partitions=1, producers=4, warm_up=0, seconds=12)
MODEST = Load(1_024, partitions=1, producers=1, warm_up=0.2, seconds=8, rate=200, linger_ms=0)
COLUMNS = ["GB on the disk", "gone after s", "p50 ms", "p90", "p99", "max"]


def measure(binary: pathlib.Path, folder: pathlib.Path, reads: int) -> list[float]:
    """One figure for each of COLUMNS."""
    with Servers() as servers, concurrent.futures.ThreadPoolExecutor() as threads:
        driver = KafkaDriver(binary, HighwaterSite(binary, folder, servers, RECYCLE_BYTES), SYNCED, {})
        for topic in ("modest", "large"):
            driver.prepare(topic, FILL)
        driver.produce("large", FILL)
        for _ in range(reads):
            driver.consume("large")
        used, began = disk_bytes(folder), time.monotonic()
        beside = threads.submit(driver.produce, "modest", MODEST)
        driver.remove("large")
        wait_for("the files to be gone", lambda: disk_bytes(folder) < NODES * LEFT_BYTES_MAX)
        return [used / 1e9, time.monotonic() - began, *(beside.result()[f"{it}_us"] / 1e3 for it in ("p50", "p90", "p99", "max"))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build [5]")
    parser.add_argument("--reads", type=int, default=0, help="how often it is read before; the second time maps its files [0]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes what it writes in 12 s, and 6 GB")
    options = parser.parse_args()
    if options.runs <= 0 or not options.dir.is_dir():
        parser.error("runs are above 0, and --dir is a folder")
    binaries = dict(options.builds)
    runs: dict[str, list[list[float]]] = {}
    with said_in_a_line():
        for turn in range(options.runs):
            say(f"turn {turn + 1} of {options.runs}")
            for name in order(list(binaries), turn):
                with folder_of(options, "deletions") as folder:
                    runs.setdefault(name, []).append(measure(binaries[name], folder, options.reads))
                run(["sync"])
    rows = [[name, *(Spread.of(list(it)).text(1) for it in zip(*figures))] for name, figures in runs.items()]
    print("\n".join(aligned([["", *COLUMNS], *rows])))


if __name__ == "__main__":
    main()
