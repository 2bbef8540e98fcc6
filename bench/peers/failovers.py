#!/usr/bin/env python3
"""How soon many partitions are led again when a node falls silent, also where processors are short.

    failovers.py --dir /var/lib now=target/release/highwater [before=BINARY]

Three nodes have partitions that were all written to. Busy loops are started beside them, and one node is stopped
(SIGSTOP). Printed are how long the writer of a topic of six partitions waits, when all partitions are led again, and the
elections for each that the node has led. Then the node goes on, and the same is printed for its getting them back, which
begins after half a minute. What has not ended after 60 s, or could not begin, is "inf".

Processes and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import contextlib
import math
import os
import pathlib
import signal
import time

from builds import build, order
from highwater_site import HighwaterSite
from peers import folder_of, say
from processes import Servers, said_in_a_line
from report import Spread, aligned
from restarts import fill, timed, write
from scale import PARTITIONS_OF_A_TOPIC, metric

LIMIT_S = 60
# Between looks at the metrics, each of which walks over all partitions.
LOOK_S = 0.5
# Until the partitions that were filled last do not count as written to any more.
IDLE_S = 10
# A hand-over that fails is tried again only after a minute.
MOST = 0.95
WRITTEN = 6
COLUMNS = ["filled in s", "a writer waits", "all led", "elections each", "95 % given back", "elections each"]


def elect(ports: list[int], moved: int, is_done) -> list[float]:
    """How long it takes, and the elections of these nodes for each partition that is to move."""
    begun, before = time.monotonic(), metric(ports, "elections_total")
    while not (is_over := is_done()) and time.monotonic() < begun + LIMIT_S:
        time.sleep(LOOK_S)
    return [time.monotonic() - begun if is_over else math.inf, (metric(ports, "elections_total") - before) / moved]


def measure(there: HighwaterSite, topics: dict[str, int], loops: int) -> list[float]:
    """One figure for each of COLUMNS."""
    groups, (*others, port) = sum(topics.values()) + 1, there.metrics
    silent = there.servers.all[-1].process
    filled = timed(fill, there, topics)
    time.sleep(IDLE_S)
    write(there, "written", WRITTEN)
    moved = metric([port], "leaders")
    there.bootstrap = there.bootstrap.rpartition(",")[0]
    with concurrent.futures.ThreadPoolExecutor() as threads, Servers() as busy:
        for _ in range(loops):
            busy.start(["sh", "-c", "while :; do :; done"], there.folder / "loops.log")
        silent.send_signal(signal.SIGSTOP)
        written = threads.submit(timed, write, there, "written", WRITTEN)
        away = elect(others, moved, lambda: metric(others, "leaders") >= groups)
        silent.send_signal(signal.SIGCONT)

        def is_back() -> bool:
            return groups - metric(others, "leaders") == metric([port], "leaders") >= moved * MOST

        back = elect(there.metrics, moved, is_back) if away[0] < math.inf else [math.inf] * 2
        waited = written.result() if written.done() and not written.exception() else math.inf
    return [filled, waited, *away, *back]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build with each number of loops [5]")
    parser.add_argument("--partitions", type=int, default=10_000, help="a multiple of 1,000, or 0 [10000]")
    parser.add_argument("--loops", type=int, action="append", help="may be given again [none, and six for each processor]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes about 1 MB a partition")
    options = parser.parse_args()
    if options.runs <= 0 or options.partitions < 0 or options.partitions % PARTITIONS_OF_A_TOPIC or not options.dir.is_dir():
        parser.error("runs are above 0, --partitions is a multiple of 1,000, and --dir is a folder")
    binaries = dict(options.builds)
    many = [f"many-{number}" for number in range(options.partitions // PARTITIONS_OF_A_TOPIC)]
    topics = dict.fromkeys(many, PARTITIONS_OF_A_TOPIC) | {"written": WRITTEN}
    cases = [(loops, name) for loops in options.loops or [0, 6 * len(os.sched_getaffinity(0))] for name in binaries]
    runs: dict[str, list[list[float]]] = {}
    with said_in_a_line(), contextlib.ExitStack() as folders:
        for turn in range(options.runs):
            for loops, name in order(cases, turn):
                folder = folders.enter_context(folder_of(options, "failovers"))
                with Servers() as servers:
                    figures = measure(HighwaterSite(binaries[name], folder, servers, 0), topics, loops)
                # Removed only in the end: a file system is slow to make thousands of files right after as many have gone.
                for file in folder.glob("cluster/*/data/groups/*/*"):
                    with contextlib.suppress(PermissionError):
                        os.truncate(file, 0)
                case = f"{name}, {loops} loops"
                say(f"turn {turn + 1} of {options.runs}, {case}: {' '.join(f'{it:.1f}' for it in figures)}")
                runs.setdefault(case, []).append(figures)
        rows = [[case, *(Spread.of(list(it)).text(1) for it in zip(*figures))] for case, figures in runs.items()]
        print("\n".join(aligned([["", *COLUMNS], *rows])), flush=True)


if __name__ == "__main__":
    main()
