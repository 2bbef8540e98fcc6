#!/usr/bin/env python3
"""What the number of shards does to three nodes at full load.

    shards.py --dir /var/lib --shards 1 4 16 -- now=target/release/highwater [before=BINARY]

With fewer cores than shards it does not show what more would bring, but what bounds that: the part of the work
that stays with the first shard's thread, and what is read from the disk or dropped that need not be. Each run has
a new cluster with default settings, and clients over TCP. Builds and numbers take turns.
"""

import argparse
import os
import pathlib

from builds import RECYCLE_BYTES, build, order
from highwater_site import HighwaterSite
from loads import KafkaDriver, Load
from peers import SYNCED, folder_of, say
from processes import Servers, said_in_a_line, thread_seconds
from report import Spread, aligned
from scale import metric, own_bytes

# Each has a consumer at its tail.
LOADS = {
    "one-partition": Load(1_024, partitions=1, producers=4, warm_up=1, seconds=3),
    "large-batches": Load(1_024, partitions=6, producers=4, warm_up=1, seconds=3),
    "small-batches": Load(1_024, partitions=64, producers=4, warm_up=2, seconds=3, batch_bytes=16 << 10),
}
COLUMNS = ["MB/s read", "first thread, %", "MB from the disk", "frames dropped", "MB of a new node"]


def measure(binary: pathlib.Path, shards: int, load: Load, folder: pathlib.Path) -> list[float]:
    """One figure for each of COLUMNS."""
    os.environ["HIGHWATER_NODE__SHARDS"] = str(shards)
    with Servers() as servers:
        site = HighwaterSite(binary, folder, servers, RECYCLE_BYTES)
        new = own_bytes(servers.pids) / len(servers.pids)
        driver = KafkaDriver(binary, site, SYNCED, {})
        driver.prepare("events", load)
        read = driver.tail("events", load)["bytes_per_second"]
        first = thread_seconds(servers.pids, "shard-0") / thread_seconds(servers.pids, "shard-")
        direct, mapped, dropped = (metric(site.metrics, f"{name}_total")
                                   for name in ("direct_bytes", "mapped_bytes", "peer_outbox_full"))
        return [read / 1e6, 100 * first, (direct + mapped) / 1e6, dropped, new / 1e6]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--shards", nargs="+", type=int, default=[1, 4, 16], help="of each node [1 4 16]")
    parser.add_argument("--only", nargs="+", choices=LOADS, default=list(LOADS), help="these loads [all]")
    parser.add_argument("--runs", type=int, default=5, help="of each [5]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use")
    options = parser.parse_args()
    if min(options.runs, *options.shards) <= 0 or not options.dir.is_dir():
        parser.error("runs and shards are above 0, and --dir is a folder")
    cases = {f"{load}, {shards}, {name}": (binary, shards, LOADS[load])
             for load in options.only for shards in options.shards for name, binary in options.builds}
    runs: dict[str, list[list[float]]] = {case: [] for case in cases}
    with said_in_a_line():
        for turn in range(options.runs):
            say(f"turn {turn + 1} of {options.runs}")
            for case in order(list(cases), turn):
                with folder_of(options, "shards") as folder:
                    runs[case].append(measure(*cases[case], folder))
    rows = [[case, *(Spread.of(list(it)).text(0) for it in zip(*figures))] for case, figures in runs.items()]
    print("\n".join(aligned([["", *COLUMNS], *rows])))


if __name__ == "__main__":
    main()
