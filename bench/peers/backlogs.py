#!/usr/bin/env python3
"""How long clients wait when a node is lost while another still catches up on many partitions: restarts in a hurry.

    backlogs.py --dir /var/lib now=target/release/highwater [before=BINARY]

One of three nodes is killed. A thousand partitions are written to, and three topics of six partitions: two get a
few records, and one 100 MB. The node is started again, and when it has its links another is killed. From then on the seconds
are counted until a client has written to all of a small topic, one has read the other, one has written to all of the large one,
all partitions are led, and the node has caught up. The last figure is what the two take when they have come to rest.

Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import concurrent.futures
import pathlib
import time

from builds import build, order
from highwater_site import HighwaterSite
from peers import folder_of, say
from processes import Servers, cpu_seconds, said_in_a_line, wait_for
from report import Spread, aligned
from restarts import LOOK_S, fill, reach, read, timed, write
from scale import PARTITIONS_OF_A_TOPIC, PATIENCE_S, ask, metric

FEW = 6
TOPICS = {"many": PARTITIONS_OF_A_TOPIC, "small": FEW, "read": FEW, "large": FEW}
RECORD_BYTES, LARGE_BYTES = 1_000, 100_000_000
# Until the link to the lost node is down and rows stand; then the processor time is taken.
SETTLING_S, IDLE_S = 10, 5
COLUMNS = ["behind, MB", "a small topic's writer", "reader", "the large one's writer", "all led", "caught up", "idle, % of a core"]


def produce(there: HighwaterSite, topic: str, bytes_: int, per_second: int) -> None:
    ask(there, "bench", "produce", "--topic", topic, "--record-bytes", RECORD_BYTES, "--batch-bytes", 65_536, "--warm-up", 0,
        "--rate", per_second // RECORD_BYTES, "--seconds", bytes_ / per_second)


def await_catching_up(ports: list[int]) -> None:
    """While any partition is behind, a window is full. Those that lack a third node are under-replicated for good."""
    def is_level() -> bool:
        time.sleep(LOOK_S)
        return metric(ports, "append_bytes_in_flight") == 0

    wait_for("the end of catching up", is_level, PATIENCE_S)


def idle_percent(pids: list[int]) -> float:
    time.sleep(SETTLING_S)
    before = cpu_seconds(pids)
    time.sleep(IDLE_S)
    return (cpu_seconds(pids) - before) / IDLE_S * 100


def measure(there: HighwaterSite, options: argparse.Namespace) -> list[float]:
    """One figure for each of COLUMNS."""
    lost, staying, returning = (server.process for server in there.servers.all)
    fill(there, TOPICS)
    returning.kill()
    before = metric(there.metrics[:1], "log_written_bytes_total")
    write(there, "many", TOPICS["many"])
    produce(there, "many", options.megabytes * 1_000_000, options.rate * 1_000_000)
    produce(there, "large", LARGE_BYTES, options.rate * 1_000_000)
    for topic in ("small", "read"):
        write(there, topic, FEW)
    behind = (metric(there.metrics[:1], "log_written_bytes_total") - before) / 1e6
    with Servers() as there.servers, concurrent.futures.ThreadPoolExecutor() as threads:
        there.start(2)
        wait_for("a node", lambda: there.servers.have_printed('"event":"ready"'))
        wait_for("its links", lambda: metric(there.metrics[2:], "peer_sessions_total") >= 2)
        lost.kill()
        begun = time.monotonic()
        there.metrics, there.bootstrap = there.metrics[1:], there.bootstrap.partition(",")[2]
        clients = [threads.submit(timed, work, there, topic, FEW)
                   for work, topic in [(write, "small"), (read, "read"), (write, "large")]]
        led = timed(reach, there, "leaders", sum(TOPICS.values()) + 1)
        await_catching_up(there.metrics)
        caught_up = time.monotonic() - begun
        waits = [client.result() for client in clients]
        idle = idle_percent([staying.pid, there.servers.all[0].process.pid])
        return [behind, *waits, led, caught_up, idle]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build [5]")
    parser.add_argument("--megabytes", type=int, default=2_000, help="that the thousand partitions get [2000]")
    parser.add_argument("--rate", type=int, default=80, help="in MB/s, at which they do; two nodes must take it [80]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes three times as much, and room made ahead")
    options = parser.parse_args()
    if min(options.runs, options.megabytes, options.rate) <= 0 or not options.dir.is_dir():
        parser.error("numbers are above 0, and --dir is a folder")
    binaries = dict(options.builds)
    runs: dict[str, list[list[float]]] = {name: [] for name in binaries}
    with said_in_a_line():
        for turn in range(options.runs):
            for name in order(list(binaries), turn):
                with folder_of(options, "backlogs") as folder, Servers() as servers:
                    figures = measure(HighwaterSite(binaries[name], folder, servers, 0), options)
                say(f"turn {turn + 1} of {options.runs}, {name}: {' '.join(f'{it:.1f}' for it in figures)}")
                runs[name].append(figures)
    rows = [[name, *(Spread.of(list(it)).text(1) for it in zip(*figures))] for name, figures in runs.items()]
    print("\n".join(aligned([["", *COLUMNS], *rows])))


if __name__ == "__main__":
    main()
