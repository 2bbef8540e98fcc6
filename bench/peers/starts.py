#!/usr/bin/env python3
"""How long a node takes to start after `kill -9` or a stop, and how much memory, by what was written to it.

    starts.py --dir /var/lib now=target/release/highwater [before=BINARY]

For each run one node with default settings is made, written to, ended, and started with none of its
files in the page cache. The time is that until a consumer over TCP has its first record. Builds take
turns. Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import pathlib
import re
import shutil
import signal
import tempfile
import time

from builds import build, order
from highwater_site import HighwaterSite
from peers import say
from processes import COMMAND_PATIENCE_S, Servers, said_in_a_line, wait_for
from report import Spread, aligned
from scale import ask, drop_from_cache, own_bytes

# Topics, which are written one after the other; the partitions of each; and its load.
LOGS = {
    "large-batches": (1, 6, "--seconds 8 --producers 4 --batch-bytes 1048576 --memory-bytes 16777216"),
    "middle-batches": (1, 6, "--seconds 8 --producers 4 --batch-bytes 600000 --memory-bytes 16777216"),
    "small-batches": (8, 3, "--rate 60000 --seconds 3 --record-bytes 100 --batch-bytes 200 --producers 32 --linger-ms 0"),
    "many-files": (1, 100, "--rate 80000 --seconds 40 --batch-bytes 8192 --producers 8"),
    "recycled-files": (1, 6, "--seconds 20 --producers 4 --batch-bytes 1048576 --memory-bytes 16777216"),
    "many-partitions": (10, 1_000, "--rate 2000 --seconds 1 --batch-bytes 1200 --producers 1 --linger-ms 0"),
}
# Of the topics that do not have the defaults: retention frees files, as on any node that has run for long.
CONFIGS = {"recycled-files": "--config segment.bytes=268435456 --config retention.bytes=268435456"}
ENDINGS = {"kill": signal.SIGKILL, "stop": signal.SIGTERM}
# The default.
RECYCLE_BYTES = 2 << 30
# What a fast disk takes of large batches, and two more files of a GiB for each partition.
DISK_BYTES = 30e9
# Title, and digits.
COLUMNS = [("MB before the end", 0), ("end, s", 2), ("first record, s", 2), ("MB read", 0), ("MB at most", 0), ("MB then", 0)]


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build and log [5]")
    parser.add_argument("--only", nargs="+", choices=LOGS, default=list(LOGS), help="these logs [all]")
    parser.add_argument("--ending", choices=ENDINGS, default="kill", help="by SIGKILL, or by SIGTERM [kill]")
    parser.add_argument("--dir", type=pathlib.Path, default=tempfile.gettempdir(),
                        help="on the disk to use [the system's temporary folder]")
    options = parser.parse_args(words)
    if options.runs <= 0:
        parser.error("--runs is above 0")
    if not options.dir.is_dir() or shutil.disk_usage(options.dir).free < DISK_BYTES:
        parser.error(f"{options.dir} is no folder with {DISK_BYTES / 1e9:.0f} GB free")
    return options


def of_process(pid: int, file: str, name: str) -> int:
    return int(re.search(rf"^{name}:\s+(\d+)", pathlib.Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)[1])


def measure(binary: pathlib.Path, log: str, ending: str, folder: pathlib.Path) -> list[float]:
    """One figure for each of COLUMNS."""
    topics, partitions, load = LOGS[log]
    with Servers() as servers:
        there = HighwaterSite(binary, folder, servers, RECYCLE_BYTES, nodes=1)
        for topic in range(topics):
            ask(there, "topic", "create", topic, "--partitions", partitions, *CONFIGS.get(log, "").split())
            ask(there, "bench", "produce", "--topic", topic, "--transport", "tcp", "--warm-up", 0, *load.split())
        before = own_bytes(servers.pids)
        begun = time.monotonic()
        servers.all[0].process.send_signal(ENDINGS[ending])
        servers.all[0].end(begun + COMMAND_PATIENCE_S)
        ended = time.monotonic() - begun
    drop_from_cache(folder)
    with Servers() as there.servers:
        begun = time.monotonic()
        there.start(0)
        wait_for("the node", lambda: there.servers.have_printed('"event":"ready"'))
        ask(there, "consume", 0, "--partition", 0, "--count", 1, "--transport", "tcp")
        took, pid = time.monotonic() - begun, there.servers.pids[0]
        read, most = of_process(pid, "io", "read_bytes"), of_process(pid, "status", "VmHWM") << 10
        return [before / 1e6, ended, took, read / 1e6, most / 1e6, own_bytes([pid]) / 1e6]


def main() -> None:
    options = parse()
    binaries = dict(options.builds)
    runs: dict[str, list[list[float]]] = {}
    with said_in_a_line():
        for log in options.only:
            for turn in range(options.runs):
                say(f"{log}: turn {turn + 1} of {options.runs}")
                for name in order(list(binaries), turn):
                    with tempfile.TemporaryDirectory(prefix="highwater-starts-", dir=options.dir) as folder:
                        figures = measure(binaries[name], log, options.ending, pathlib.Path(folder).resolve())
                    runs.setdefault(f"{log}, {name}", []).append(figures)
    rows = [["", *(title for title, _ in COLUMNS)]]
    for name, figures in runs.items():
        rows.append([name, *(Spread.of(list(it)).text(digits) for it, (_, digits) in zip(zip(*figures), COLUMNS))])
    print("\n".join(aligned(rows)))


if __name__ == "__main__":
    main()
