#!/usr/bin/env python3
"""What a topic of a thousand partitions has of the throughput of one of six, in small batches.

    thousand.py --dir /var/lib now=target/release/highwater [before=BINARY]

Both topics are new and have no settings, and each run has a new cluster: what a user has who tries it.
`highwater bench cluster full` has topics that last instead, whose files are used again, and gives the thousand
small ones. Builds and topics take turns; ratios are of the same turn.
"""

import argparse
import pathlib
import shutil

from builds import RECYCLE_BYTES, build, order
from comparison import SYNC_PATIENCE_S
from highwater_site import HighwaterSite
from loads import KafkaDriver, Load
from peers import SYNCED, folder_of, say
from processes import Servers, run, said_in_a_line
from report import Spread, aligned, all_cpu
from run import WRITTEN_MAX

FEW, MANY = 6, 1_000
# Reports of all turns, by batch bytes, build and partitions.
Reports = dict[tuple[int, str, int], list[dict]]


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--batch-bytes", nargs="+", type=int, default=[64 << 10, 16 << 10], help="[65536 16384]")
    parser.add_argument("--runs", type=int, default=5, help="of each [5]")
    parser.add_argument("--seconds", type=float, default=3.0, help="how long each is counted [3]")
    parser.add_argument("--warm-up", type=float, default=2.0, help="how long nothing is counted before [2]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use")
    options = parser.parse_args()
    if min(options.runs, options.seconds, *options.batch_bytes) <= 0 or options.warm_up < 0:
        parser.error("runs, seconds and batch bytes are above 0")
    need = WRITTEN_MAX * (options.seconds + options.warm_up)
    if not options.dir.is_dir() or shutil.disk_usage(options.dir).free < need:
        parser.error(f"{options.dir} is no folder with {need / 1e9:.0f} GB free, which may be written")
    return options


def measure(options: argparse.Namespace, binary: pathlib.Path, load: Load) -> dict:
    with folder_of(options, "thousand") as folder, Servers() as servers:
        site = HighwaterSite(binary, folder, servers, RECYCLE_BYTES)
        driver = KafkaDriver(binary, site, SYNCED, {}, site.ca)
        driver.prepare("events", load)
        report = driver.produce("events", load)
    # The next one is not to wait for what this one has left to be deleted.
    run(["sync"], seconds=SYNC_PATIENCE_S)
    return report


def table(reports: Reports) -> list[str]:
    rows = [["", f"{FEW}: MB/s", "CPU s/GB", f"{MANY:,}: MB/s", "CPU s/GB", "ratio"]]
    for batch_bytes, name in dict.fromkeys(case[:2] for case in reports):
        row, rates = [f"batches of {batch_bytes:,}, {name}"], {}
        for partitions in (FEW, MANY):
            turns = reports[batch_bytes, name, partitions]
            rates[partitions] = [it["bytes_per_second"] / 1e6 for it in turns]
            row += [Spread.of(rates[partitions]).text(0), Spread.of([all_cpu(it) for it in turns]).text(1)]
        rows.append([*row, Spread.of([many / few for few, many in zip(rates[FEW], rates[MANY])]).text(2)])
    return aligned(rows)


def main() -> None:
    options = parse()
    builds = dict(options.builds)
    reports: Reports = {(batch_bytes, name, partitions): []
                        for batch_bytes in options.batch_bytes for name in builds for partitions in (FEW, MANY)}
    with said_in_a_line():
        for turn in range(options.runs):
            for case in order(list(reports), turn):
                batch_bytes, name, partitions = case
                load = Load(1_024, partitions, 4, options.warm_up, options.seconds, batch_bytes=batch_bytes)
                reports[case].append(measure(options, builds[name], load))
                say(f"turn {turn + 1}, {name}, {partitions:,} partitions, batches of {batch_bytes:,}: "
                    f"{reports[case][-1]['bytes_per_second'] / 1e6:.0f} MB/s")
    print("\n".join(table(reports)))


if __name__ == "__main__":
    main()
