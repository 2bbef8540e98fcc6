#!/usr/bin/env python3
"""How soon nodes serve that come back with little to read: what links and elections take.

    returns.py --dir /var/lib now=target/release/highwater [before=BINARY]

For each run three nodes are made, with one topic of six partitions. Some of them end, and are started again. The time is
that from the last start until a producer, which knows only that node, has written to every partition. Builds take turns.
Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import dataclasses
import pathlib
import random
import time

from builds import build, order
from highwater_site import HighwaterSite
from peers import folder_of, say
from processes import STOP_PATIENCE_S, Servers, said_in_a_line, wait_for
from report import Spread, aligned
from restarts import write
from scale import ask

TOPIC, PARTITIONS = "written", 6
# Longer than a link outlives its peer; and by chance, since who dials in vain pauses between attempts.
AWAY_S = (12, 15)
LATE_S = (2, 4)


@dataclasses.dataclass
class Case:
    ending: list[int]
    # Started together; and after a pause between these bounds, the others that come back.
    early: list[int]
    pause_s: tuple[float, float]
    late: list[int]
    is_killed: bool = True


CASES = {
    "all-killed": Case([0, 1, 2], [], (0, 0), [0, 1, 2]),
    "all-stopped": Case([0, 1, 2], [], (0, 0), [0, 1, 2], is_killed=False),
    "first-is-late": Case([0, 1, 2], [1], LATE_S, [0]),
    "second-is-late": Case([0, 1, 2], [0], LATE_S, [1]),
    "without-the-first": Case([0, 1, 2], [], (0, 0), [1, 2]),
    "one-was-away": Case([2], [], AWAY_S, [2]),
    "two-were-away": Case([1, 2], [], AWAY_S, [2]),
}


def end(servers: Servers, case: Case) -> None:
    """Nodes that are stopped hand over, one after the other."""
    for server in (servers.all[node] for node in case.ending):
        if case.is_killed:
            server.process.kill()
        else:
            server.tell_to_end()
        server.end(time.monotonic() + STOP_PATIENCE_S)


def measure(binary: pathlib.Path, case: Case, folder: pathlib.Path) -> float:
    with Servers() as first_lives:
        there = HighwaterSite(binary, folder, first_lives, 0)
        ask(there, "topic", "create", TOPIC, "--partitions", PARTITIONS)
        write(there, TOPIC, PARTITIONS)
        end(first_lives, case)
        there.bootstrap = there.bootstrap.split(",")[case.late[-1]]
        with Servers() as there.servers:
            for node in case.early:
                there.start(node)
            time.sleep(random.uniform(*case.pause_s))
            begun = time.monotonic()
            for node in case.late:
                there.start(node)
            wait_for("a node", lambda: there.servers.have_printed('"event":"ready"'))
            write(there, TOPIC, PARTITIONS)
            return time.monotonic() - begun


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build and case [5]")
    parser.add_argument("--only", nargs="+", choices=CASES, default=list(CASES), help="these cases [all]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use")
    options = parser.parse_args()
    if options.runs <= 0 or not options.dir.is_dir():
        parser.error("runs are above 0, and --dir is a folder")
    binaries = dict(options.builds)
    rows = [["seconds", *binaries]]
    with said_in_a_line():
        for case in options.only:
            times: dict[str, list[float]] = {name: [] for name in binaries}
            for turn in range(options.runs):
                say(f"{case}: turn {turn + 1} of {options.runs}")
                for name in order(list(binaries), turn):
                    with folder_of(options, "returns") as folder:
                        times[name].append(measure(binaries[name], CASES[case], folder))
            rows.append([case, *(Spread.of(it).text(2) for it in times.values())])
    print("\n".join(aligned(rows)))


if __name__ == "__main__":
    main()
