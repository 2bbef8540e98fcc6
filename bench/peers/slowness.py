#!/usr/bin/env python3
"""What loopback and one fast disk hide: nodes that are far apart, a slow disk or processor, a narrow link.

    slowness.py --dir /var/lib

distance: one partition, with round trips of 2, 20 and 80 ms between nodes; the client is near all of them.
keys: 20 and 80 ms, and a thousand records a second with keys, which go all over a thousand partitions.
loss: the same with 1 and 20 ms, and one in a hundred packets between nodes is lost.
rival: 20 ms, and the leader's way out carries 40 MB/s, with a queue of 2 or 20 ms: alone, and beside a stream of TCP with CUBIC.
disk: each node's takes 100 MB/s, and then that of one 5. Needs the cgroup blkio (version 1).
processor: one node gets a twentieth of one. Needs the cgroup cpu (version 1).
link: a node has missed 30 MB, and is sent them at 5 MB/s.

Each run has a cluster of its own, in network namespaces. Needs root, and Linux 6.2. All that was made is gone
when it ends, also by Ctrl-C.
"""

import argparse
import contextlib
import json
import math
import os
import pathlib
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterator

from network import NODES, Kind, Network, Site
from peers import say
from processes import Failed, Servers, run, said_in_a_line, wait_for
from report import Spread, aligned
from run import ROOT
from scale import own_bytes
from wires import Bottleneck, Wires, make_device

MTU = 1_500
CGROUPS = pathlib.Path("/sys/fs/cgroup")
# A producer cannot send such records to another node.
KEYED = ["--keys", 10_000]
# So little that a slow link has taken it before the producers' patience ends.
MODEST = ["--producers", 4, "--batch-bytes", 1 << 19, "--memory-bytes", 2 << 20]
STREAM = pathlib.Path(__file__).with_name("stream.py")
CATCH_UP_PATIENCE_S = 30

Figures = Iterator[tuple[str, float]]


class WideNetwork(Network):
    """With wires in the bridge's place."""

    def __init__(self, round_trip_ms: float, lost: float):
        self.delay, self.lost, self.stack = round_trip_ms / 2e3, lost, contextlib.ExitStack()
        self.ways_out: dict[str, Bottleneck] = {}
        super().__init__(f"highwater-{os.getpid()}", MTU)

    def _make(self, mtu: int) -> None:
        devices, name = {}, f"hw{os.getpid()}"
        for host in range(NODES + 1):
            self._namespace(host)
            devices[self.address(host)] = device = make_device(name)
            self.stack.callback(os.close, device)
            run(["ip", "link", "set", name, "netns", self._full(host), "name", "eth0"])
            run([*self.within(host), "ip", "address", "add", f"{self.address(host)}/24", "dev", "eth0"])
            run([*self.within(host), "ip", "link", "set", "eth0", "mtu", mtu, "txqueuelen", 10_000, "up"])
        wires = Wires(devices, self._delay)
        self.stack.callback(wires.close)

    def _delay(self, source: str, destination: str, size: int) -> float | None:
        if self.address(NODES) in (source, destination):
            return 0
        wait = self.ways_out[source].wait(time.monotonic(), size) if source in self.ways_out else 0
        return None if wait is None or random.random() < self.lost else wait + self.delay

    def remove(self) -> None:
        self.stack.close()
        super().remove()


@contextlib.contextmanager
def cluster(options: argparse.Namespace, round_trip_ms: float, partitions: int, lost: float = 0) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="highwater-slowness-", dir=options.dir))
        network = WideNetwork(round_trip_ms, lost) if round_trip_ms else Network(f"highwater-{os.getpid()}", MTU)
        stack.callback(network.remove)
        kind = Kind(options.transport, MTU, 1_452)
        site = Site(kind, network, options.binary, pathlib.Path(folder), stack.enter_context(Servers()))
        site.client("topic", "create", "bench", "--partitions", partitions, "--config", f"segment.bytes={64 << 20}")
        yield site


def produce(site: Site, warm_up: float, seconds: float, *words) -> dict:
    said = site.client("bench", "produce", "--warm-up", warm_up, "--seconds", seconds, *words)
    return json.loads(said.splitlines()[-1])


def partition_status(site: Site) -> dict:
    return json.loads(site.client("status").splitlines()[-1])


def distance(options: argparse.Namespace) -> Figures:
    for ms in (2, 20, 80):
        with cluster(options, ms, partitions=1) as site:
            report = produce(site, 3, 2, "--producers", 4, "--batch-bytes", 1 << 20, "--memory-bytes", 16 << 20)
            yield f"{ms} ms: full load, MB/s", report["bytes_per_second"] / 1e6
            for rate in (50, 2_000):
                report = produce(site, 1, 2, "--rate", rate, "--linger-ms", 0)
                for percentile in ("p50", "p99"):
                    yield f"{ms} ms: {rate} records/s, {percentile} in ms", report[f"{percentile}_us"] / 1e3


def keys(options: argparse.Namespace) -> Figures:
    for ms in (20, 80):
        with cluster(options, ms, partitions=1_000) as site:
            load = ["--producers", 1, "--rate", 1_000, *KEYED]
            # Partitions elect, and make their files.
            produce(site, 0, 6, *load)
            for kib in (16, 256, 1_024):
                report = produce(site, 1, 3, *load, "--batch-bytes", kib << 10)
                for percentile in ("p50", "p99"):
                    yield f"{ms} ms: batches of up to {kib} KiB, {percentile} in ms", report[f"{percentile}_us"] / 1e3


def loss(options: argparse.Namespace) -> Figures:
    for ms in (1, 20):
        with cluster(options, ms, partitions=1, lost=0.01) as site:
            report = produce(site, 10, 5, *MODEST)
            yield f"{ms} ms: MB/s", report["bytes_per_second"] / 1e6


def rival(options: argparse.Namespace) -> Figures:
    for queue_ms in (2, 20):
        with cluster(options, 20, partitions=1) as site, Servers() as stream:
            produce(site, 0, 1, "--rate", 100)
            network, leader = site.network, partition_status(site)["leader"]
            way = network.ways_out[network.address(leader)] = Bottleneck(40e6, queue_ms / 1e3)
            name, other = f"queue of {queue_ms} ms", (leader + 1) % NODES
            yield f"{name}, alone: MB/s", produce(site, 3, 5, *MODEST)["bytes_per_second"] / 1e6
            yield f"{name}, alone: % dropped", 100 * way.dropped / way.offered
            stream.start([*network.within(other), sys.executable, STREAM], site.folder / "sink.log")
            wait_for("the rival", lambda: stream.have_printed("listening"))
            stream.start([*network.within(leader), sys.executable, STREAM, network.address(other)],
                         site.folder / "source.log")
            yield f"{name}, both: MB/s", produce(site, 0, 15, *MODEST)["bytes_per_second"] / 1e6
            yield f"{name}, both: the rival's MB/s", float(stream.all[0].printed().split()[-1]) / 1e6


@contextlib.contextmanager
def cgroup(controller: str, pid: int) -> Iterator[pathlib.Path]:
    """A process in a group of its own."""
    root = CGROUPS / controller
    if not root.is_dir():
        raise Failed(f"a node cannot be slowed down: that takes {root}")
    group = root / f"highwater-{pid}"
    group.mkdir()
    try:
        (group / "cgroup.procs").write_text(str(pid))
        yield group
    finally:
        with contextlib.suppress(ProcessLookupError):
            (root / "cgroup.procs").write_text(str(pid))
        group.rmdir()


@contextlib.contextmanager
def throttled(pid: int, folder: pathlib.Path) -> Iterator[Callable[[float], None]]:
    """Gives what sets how many bytes a second a process may write to the folder's disk."""
    number = folder.stat().st_dev
    device = pathlib.Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    whole = (device.parent if (device / "partition").exists() else device) / "dev"
    if not whole.exists():
        raise Failed(f"a disk cannot be slowed down: {folder} is not on a block device")
    with cgroup("blkio", pid) as group:
        def limit(rate: float) -> None:
            (group / "blkio.throttle.write_bps_device").write_text(f"{whole.read_text().strip()} {rate:.0f}")

        try:
            yield limit
        finally:
            limit(0)


def disk(options: argparse.Namespace) -> Figures:
    with cluster(options, 0, partitions=6) as site, contextlib.ExitStack() as stack:
        limits = [stack.enter_context(throttled(pid, options.dir)) for pid in site.servers.pids]
        for limit in limits:
            limit(100e6)
        load = ["--memory-bytes", 8 << 20, *KEYED]
        yield "disks alike, MB/s", produce(site, 2, 2, *load)["bytes_per_second"] / 1e6
        yield "disks alike, MB of a node", own_bytes(site.servers.pids[-1:]) / 1e6
        limits[-1](5e6)
        report = produce(site, 0, 20, *load)
        yield "one is slow, its first 20 s, MB/s", report["bytes_per_second"] / 1e6
        yield "one is slow, longest wait in s", report["max_us"] / 1e6
        yield "one is slow, MB of that node", own_bytes(site.servers.pids[-1:]) / 1e6


def processor(options: argparse.Namespace) -> Figures:
    with cluster(options, 0, partitions=6) as site, cgroup("cpu", site.servers.pids[-1]) as group:
        load = ["--memory-bytes", 8 << 20]
        yield "processors alike, MB/s", produce(site, 2, 2, *load)["bytes_per_second"] / 1e6
        period_us = int((group / "cpu.cfs_period_us").read_text())
        (group / "cpu.cfs_quota_us").write_text(str(period_us // 20))
        for name, keys in (("with", KEYED), ("without", [])):
            yield f"one is starved, {name} keys, MB/s", produce(site, 2, 4, *load, *keys)["bytes_per_second"] / 1e6


def has_caught_up(site: Site) -> bool:
    return (partition_status(site)["lag"] or {}).get(str(NODES - 1)) == 0


def catch_up(site: Site) -> float:
    """Starts the last node, and gives the seconds until it has everything."""
    site.start(NODES - 1)
    begun = time.monotonic()
    while (took := time.monotonic() - begun) < CATCH_UP_PATIENCE_S:
        if has_caught_up(site):
            return took
        time.sleep(0.2)
    return math.inf


def link(options: argparse.Namespace) -> Figures:
    with cluster(options, 0, partitions=1) as site:
        produce(site, 0, 1, "--rate", 100)
        site.servers.all[-1].end(deadline=0)
        produce(site, 0, 3, "--rate", 10_000, "--batch-bytes", 4_000)
        run([*site.network.within("switch"), "tc", "qdisc", "add", "dev", f"port{NODES - 1}", "root", "tbf",
             "rate", "40mbit", "burst", "128k", "latency", "50ms"])
        yield f"caught up after s (inf: not in {CATCH_UP_PATIENCE_S})", catch_up(site)


def parse(description: str, cases: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", nargs="+", choices=cases, default=cases, help="[all]")
    parser.add_argument("--runs", type=int, default=5, help="how often each is measured; the median counts [5]")
    parser.add_argument("--transport", choices=["quic", "tcp"], default="quic", help="of all links [quic]")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes up to 10 GB")
    parser.add_argument("--binary", type=pathlib.Path, default=ROOT / "target/release/highwater")
    options = parser.parse_args()
    options.binary = options.binary.resolve()
    if not os.access(options.binary, os.X_OK):
        parser.error(f"{options.binary} is not there: cargo build --release")
    if os.geteuid() != 0:
        parser.error("making network namespaces needs root")
    if options.runs <= 0 or not options.dir.is_dir():
        parser.error("runs are above 0, and --dir is a folder")
    return options


def main(description: str, *cases: Callable[[argparse.Namespace], Figures]) -> None:
    by_name = {case.__name__: case for case in cases}
    options = parse(description, list(by_name))
    print("durability: synced on a quorum; all processes share this machine and its disk; files fresh", flush=True)
    with said_in_a_line():
        for case in options.only:
            runs = []
            for number in range(options.runs):
                say(f"{case}, run {number + 1} of {options.runs}")
                runs.append(dict(by_name[case](options)))
            rows = [[name, Spread.of([it[name] for it in runs]).text(1)] for name in runs[0]]
            print("\n".join(aligned(rows)), flush=True)


if __name__ == "__main__":
    main(__doc__, distance, keys, loss, rival, disk, processor, link)
