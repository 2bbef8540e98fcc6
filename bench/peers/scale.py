#!/usr/bin/env python3
"""What a node needs for what lies on it: for many partitions, and for a long log.

    scale.py --dir /var/lib

Makes topics of a thousand partitions with three replicas each on three nodes of this machine, until
there are as many as --partitions says. Prints how long that takes, and what all three need while nobody
writes to them; the same once nearly all have been written to, and so have a leader, and again
three minutes later; and how long it takes until as many are led again when a node is killed. Memory is
held against three nodes of the same age without partitions: new nodes have buffers that they give back later.
Then fills one partition on as many nodes as --replicas says with --gigabytes, kills them, and prints how long a
reader waits for the first record after the next start; and the same after a stop in order, five times each.
Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import contextlib
import os
import pathlib
import re
import shutil
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from highwater_site import HighwaterSite
from peers import say
from processes import Failed, Servers, cpu_seconds, disk_bytes, run, said_in_a_line, wait_for
from report import Spread
from run import ROOT, WRITTEN_MAX

PARTITIONS_OF_A_TOPIC = 1_000
# What a partition takes that was written to once, three times: its file, and the next one.
PARTITION_BYTES = 3 * (128 << 10)
SEGMENT_BYTES = 100 << 20
# One record a batch, to one partition after the other.
WAKING = ["--rate", 2_000, "--seconds", 3, "--warm-up", 0, "--batch-bytes", 1_200, "--linger-ms", 0]
# What was just made or written to is looked after for a while; what that needs is no idling.
SETTLE_S = 15
IDLE_S = 10
# Until buffers have gone back to the system: three times the default of `limits.release_after_s`.
RELEASE_S = 180
# How long is written between looks at how much there is.
FILL_S = 2
STARTS = 5
PATIENCE_S = 120


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--partitions", type=int, default=10_000, help="a multiple of 1,000, or 0 [10000]")
    parser.add_argument("--at-once", action="store_true", help="write to all topics at the same time, not in turn")
    parser.add_argument("--twice", action="store_true", help="write to all topics, and then to all of them again")
    parser.add_argument("--gigabytes", type=int, default=20, help="of one partition, or 0 [20]")
    parser.add_argument("--replicas", type=int, choices=[1, 3], default=1, help="of that one; each takes as much room [1]")
    parser.add_argument("--binary", type=pathlib.Path, default=ROOT / "target/release/highwater")
    parser.add_argument("--dir", type=pathlib.Path, help="on the disk to use [the system's temporary folder]")
    options = parser.parse_args(words)
    if options.partitions < 0 or options.partitions % PARTITIONS_OF_A_TOPIC or options.gigabytes < 0:
        parser.error("--partitions is a multiple of 1,000, and nothing is below 0")
    if not os.access(options.binary, os.X_OK):
        parser.error(f"{options.binary} is no program: `cargo build --release` makes it")
    folder = options.dir or tempfile.gettempdir()
    long_bytes = options.gigabytes and options.replicas * options.gigabytes * 1e9 + FILL_S * WRITTEN_MAX
    need = max(options.partitions * PARTITION_BYTES, long_bytes)
    if shutil.disk_usage(folder).free < need:
        parser.error(f"{folder} has less than {need / 1e9:.0f} GB free, which are needed")
    return options


@contextlib.contextmanager
def site(options: argparse.Namespace, nodes: int) -> Iterator[HighwaterSite]:
    with tempfile.TemporaryDirectory(prefix="highwater-scale-", dir=options.dir) as folder, Servers() as servers:
        yield HighwaterSite(options.binary.resolve(), pathlib.Path(folder).resolve(), servers, 0, nodes)


def ask(there: HighwaterSite, *words) -> str:
    return run([there.binary, "--json", *words, "--bootstrap", there.bootstrap, "--ca", there.ca], PATIENCE_S)


def gauge(text: str, name: str) -> int:
    """The value of one metric in Prometheus' format."""
    found = re.search(rf"^{name}(?:{{.*}})? (\d+)$", text, re.MULTILINE)
    if not found:
        raise Failed(f"a node's metrics have no {name}")
    return int(found[1])


def metric(ports: list[int], name: str) -> int:
    """The sum of a metric over the nodes that serve theirs at these ports."""
    total = 0
    for port in ports:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=PATIENCE_S) as answer:
            total += gauge(answer.read().decode(), f"highwater_{name}")
    return total


def own_bytes(pids: list[int]) -> int:
    """Memory that no file backs (proc_pid_status(5))."""
    total = 0
    for pid in pids:
        status = pathlib.Path(f"/proc/{pid}/status").read_text()
        for kind in ("RssAnon", "RssShmem"):
            total += int(re.search(rf"^{kind}:\s+(\d+) kB$", status, re.MULTILINE)[1]) << 10
    return total


def idle(there: HighwaterSite, empty: HighwaterSite) -> str:
    time.sleep(SETTLE_S)
    pids = there.servers.pids
    spent = cpu_seconds(pids)
    time.sleep(IDLE_S)
    spent = cpu_seconds(pids) - spent
    memory, without = own_bytes(pids) / 1e6, own_bytes(empty.servers.pids) / 1e6
    return f"{spent / IDLE_S:.1%} of a core, {memory - without:.0f} MB more than the {without:.0f} of empty nodes"


def many_partitions(options: argparse.Namespace) -> Iterator[str]:
    topics = [f"many-{number}" for number in range(options.partitions // PARTITIONS_OF_A_TOPIC)]
    with site(options, nodes=3) as there, site(options, nodes=3) as empty:
        time.sleep(SETTLE_S)
        begun = time.monotonic()
        for topic in topics:
            ask(there, "topic", "create", topic, "--partitions", PARTITIONS_OF_A_TOPIC)
        yield f"{options.partitions:,} partitions made: {time.monotonic() - begun:.1f} s"
        yield f"never written to: {idle(there, empty)}"

        written = 2 * topics if options.twice else topics
        with ThreadPoolExecutor(len(topics) if options.at_once else 1) as writers:
            list(writers.map(lambda topic: ask(there, "bench", "produce", "--topic", topic, *WAKING), written))
        led = metric(there.metrics, "leaders")
        yield f"{led:,} led: {idle(there, empty)}"
        time.sleep(RELEASE_S - SETTLE_S - IDLE_S)
        yield f"{RELEASE_S} s later: {idle(there, empty)}"

        killed = there.servers.all[0].process
        killed.kill()
        begun = time.monotonic()
        killed.wait()
        wait_for("leaders", lambda: metric(there.metrics[1:], "leaders") >= led, PATIENCE_S)
        yield f"one node killed, as many led again: {time.monotonic() - begun:.1f} s"


def drop_from_cache(folder: pathlib.Path) -> None:
    """A node that runs may rename a file meanwhile: one that it has just made."""
    for file in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError), file.open("rb") as opened:
            os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def first_record(there: HighwaterSite, servers: Servers) -> float:
    """How long a reader waits for it, from when the nodes are started. Nothing of the log is in memory."""
    drop_from_cache(there.folder)
    there.servers = servers
    begun = time.monotonic()
    for node in range(len(there.metrics)):
        there.start(node)
    ask(there, "consume", "long", "--count", 1)
    return time.monotonic() - begun


def fill(there: HighwaterSite, *flags) -> None:
    ask(there, "bench", "produce", "--topic", "long", "--batch-bytes", 1 << 20, "--warm-up", 0, *flags)


def long_log(options: argparse.Namespace) -> Iterator[str]:
    with site(options, options.replicas) as there:
        files = there.folder / "cluster/node-0/data/groups"
        ask(there, "topic", "create", "long", "--partitions", 1, "--config", f"segment.bytes={SEGMENT_BYTES}")
        while disk_bytes(files) < options.gigabytes * 1e9:
            fill(there, "--seconds", FILL_S)
        there.servers.kill()
        held = f"{disk_bytes(files) / 1e9:.0f} GB in {sum(1 for it in files.rglob('*') if it.is_file())} files"
        killed, stopped = [], []
        for _ in range(STARTS):
            with Servers() as servers:
                killed.append(first_record(there, servers))
            with Servers() as servers:
                stopped.append(first_record(there, servers))
                # So that the next start, too, finds a file that is not sealed.
                fill(there, "--seconds", 1, "--rate", 80_000)
                servers.kill()
        yield f"{held}, killed: first record {Spread.of(killed).text(2)} s after the start"
        yield f"the same, stopped in order: {Spread.of(stopped).text(2)} s"


def main() -> None:
    options = parse()
    with said_in_a_line():
        if options.partitions:
            for line in many_partitions(options):
                print(line, flush=True)
        if options.gigabytes:
            say(f"writing {options.gigabytes} GB to one partition")
            for line in long_log(options):
                print(line, flush=True)


if __name__ == "__main__":
    main()
