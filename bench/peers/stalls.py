#!/usr/bin/env python3
"""What consumers cost a node that ask for much and do not take it, as Java's does not between two polls.

    stalls.py --dir /var/lib now=target/release/highwater [before=BINARY]

For each run one node with default settings is made and written to. Then consumers come one after the other, ask
for a MiB of each partition, and read nothing. One more reads the whole topic. Builds take turns. Servers and
folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import contextlib
import json
import pathlib
import socket
import struct
import tempfile

from builds import build, order
from highwater_site import HighwaterSite
from peers import say
from processes import Failed, Servers, run, said_in_a_line
from report import Spread, aligned
from scale import PATIENCE_S, ask, own_bytes

TOPIC, PARTITIONS = "bench", 50
# 300 MB, more than the tail cache holds, in batches so small that answers have copies of them.
LOAD = "--rate 50000 --seconds 10 --record-bytes 500 --batch-bytes 700 --producers 16 --linger-ms 0"
# A node closes their connections after a minute.
READER_PATIENCE_S = 15
COLUMNS = ["MB of the node before", "with them", f"the reader's MB/s (0: not done in {READER_PATIENCE_S} s)"]


def fetch_request() -> bytes:
    """Of version 4, with the default limits of Java's consumer and of librdkafka."""
    header = struct.pack(">hhih", 1, 4, 0, -1)
    limits = struct.pack(">iiiib", -1, 500, 1, 50 << 20, 0)
    topic = struct.pack(f">ih{len(TOPIC)}si", 1, len(TOPIC), TOPIC.encode(), PARTITIONS)
    body = header + limits + topic + b"".join(struct.pack(">iqi", index, 0, 1 << 20) for index in range(PARTITIONS))
    return struct.pack(">i", len(body)) + body


def read_all(there: HighwaterSite) -> float:
    try:
        said = run([there.binary, "--json", "bench", "consume", "--bootstrap", there.bootstrap], READER_PATIENCE_S)
    except Failed as error:
        say(str(error))
        return 0
    return json.loads(said.splitlines()[-1])["bytes_per_second"]


def measure(binary: pathlib.Path, consumers: int, folder: pathlib.Path) -> list[float]:
    """One figure for each of COLUMNS."""
    with Servers() as servers, contextlib.ExitStack() as stack:
        there = HighwaterSite(binary, folder, servers, 0, nodes=1)
        ask(there, "topic", "create", TOPIC, "--partitions", PARTITIONS)
        ask(there, "bench", "produce", "--transport", "tcp", "--warm-up", 0, *LOAD.split())
        before = own_bytes(servers.pids)
        for _ in range(consumers):
            stream = stack.enter_context(socket.create_connection(tuple(there.bootstrap.split(":")), PATIENCE_S))
            stream.sendall(fetch_request())
            stream.recv(1, socket.MSG_PEEK)
        return [before / 1e6, own_bytes(servers.pids) / 1e6, read_all(there) / 1e6]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--runs", type=int, default=5, help="of each build [5]")
    parser.add_argument("--consumers", type=int, default=20, help="that read nothing [20]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes up to 5 GB")
    options = parser.parse_args()
    if options.runs <= 0 or not options.dir.is_dir():
        parser.error("runs are above 0, and --dir is a folder")
    binaries = dict(options.builds)
    runs: dict[str, list[list[float]]] = {}
    with said_in_a_line():
        for turn in range(options.runs):
            say(f"turn {turn + 1} of {options.runs}")
            for name in order(list(binaries), turn):
                with tempfile.TemporaryDirectory(prefix="highwater-stalls-", dir=options.dir) as folder:
                    figures = measure(binaries[name], options.consumers, pathlib.Path(folder).resolve())
                runs.setdefault(name, []).append(figures)
    rows = [[name, *(Spread.of(list(it)).text(0) for it in zip(*figures))] for name, figures in runs.items()]
    print("\n".join(aligned([["", *COLUMNS], *rows])))


if __name__ == "__main__":
    main()
