#!/usr/bin/env python3
"""What those who lag behind cost the others: a reader, and a follower.

    laggards.py --dir /var/lib

A reader far behind reads a topic of --gigabytes, of which nothing is in the page cache, while a
producer sends at --rate. Prints its speed beside that of dd(1) on the same files, and the producer's
latency beside what it has alone and while bare_reader.py takes 60 % of what dd had. Then,
under full load, a consumer is stopped (SIGSTOP), and then a node: prints the most memory that a server
had, and how the node catches up. Three nodes on this machine; servers and folders are gone when it
ends, also by Ctrl-C.
"""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import re
import shutil
import signal
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait

import bare_reader
from highwater_site import NODES, HighwaterSite
from loads import KafkaDriver, Load
from peers import SEGMENT, say
from processes import POLL_S, Failed, Servers, run, said_in_a_line, wait_for
from report import Spread, aligned
from run import ROOT, WRITTEN_MAX
from scale import FILL_S, PATIENCE_S, drop_from_cache, metric, own_bytes, site

RECORD_BYTES = 1_024
# What a reader far behind is to have of the disk.
SHARE = 0.6
# How long the producer has been at work when a reader begins.
LEAD_S = 0.5
# Of the topic that is written while somebody stands still: their windows are many times a node's memory.
PARTITIONS = 100
FULL_LOAD = Load(RECORD_BYTES, PARTITIONS, producers=4, warm_up=0, seconds=FILL_S)
# What is acknowledged meanwhile at least: four times the 512 MB that a server may have.
MISSED_BYTES = 2_048_000_000


def parse(words: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=5, help="of the reader; the median counts [5]")
    parser.add_argument("--gigabytes", type=float, default=4, help="how far it is behind [4]")
    parser.add_argument("--partitions", type=int, default=6, help="of the topic that it reads [6]")
    parser.add_argument("--reader", type=int, choices=(1, 2), default=1, help="2 if another has read that topic before [1]")
    parser.add_argument("--transport", choices=("tcp", "quic"), default="tcp", help="of the reader and the producer beside it [tcp]")
    parser.add_argument("--rate", type=int, default=5_000, help="records a second beside it [5000]")
    parser.add_argument("--linger-ms", type=float, default=1, help="of their producer; the client's default is 5 [1]")
    parser.add_argument("--binary", type=pathlib.Path, default=ROOT / "target/release/highwater")
    parser.add_argument("--dir", type=pathlib.Path, default=tempfile.gettempdir(),
                        help="on the disk to use [the system's temporary folder]")
    options = parser.parse_args(words)
    if min(options.runs, options.gigabytes, options.partitions, options.rate) <= 0:
        parser.error("runs, gigabytes, partitions and rate are above 0")
    if options.linger_ms < 0:
        parser.error("a linger is 0 or more")
    if not os.access(options.binary, os.X_OK):
        parser.error(f"{options.binary} is no program: `cargo build --release` makes it")
    need = max(NODES * options.gigabytes * 1e9 + FILL_S * WRITTEN_MAX, 3 * (NODES * MISSED_BYTES + FILL_S * WRITTEN_MAX))
    if not options.dir.is_dir() or shutil.disk_usage(options.dir).free < need:
        parser.error(f"{options.dir} is no folder with {need / 1e9:.0f} GB free, which may be written")
    return options


def driver_of(there: HighwaterSite, transport: str = "tcp") -> KafkaDriver:
    return KafkaDriver(there.binary, there, "synced on a quorum", SEGMENT, there.ca if transport == "quic" else None)


def sealed_files(there: HighwaterSite) -> list[pathlib.Path]:
    """Of one node."""
    files = (there.folder / "cluster/node-0/data/groups").rglob("*.log")
    return [file for file in files if not file.stat().st_mode & 0o200]


def disk_rate(sealed: list[pathlib.Path]) -> float:
    """Bytes a second of files that are read one after the other, and past the page cache."""
    begun = time.monotonic()
    for file in sealed:
        run(["dd", f"if={file}", "of=/dev/null", "bs=1M", "iflag=direct"])
    return sum(file.stat().st_size for file in sealed) / (time.monotonic() - begun)


def read_from_disk(there: HighwaterSite) -> int:
    """Bytes that the servers have had the disk read (proc_pid_io(5))."""
    counts = (pathlib.Path(f"/proc/{pid}/io").read_text() for pid in there.servers.pids)
    return sum(int(re.search(r"^read_bytes: (\d+)", text, re.MULTILINE)[1]) for text in counts)


def begin_to_produce(beside: ThreadPoolExecutor, driver: KafkaDriver, load: Load) -> Future:
    """Returns when the producer is about to count."""
    producing = beside.submit(driver.produce, "live", load)
    time.sleep(load.warm_up)
    return producing


def reader_far_behind(options: argparse.Namespace) -> dict[str, float]:
    """On nodes of its own each time: pages that a server has mapped cannot be dropped. Reader and producer
    count while both are at work, and no longer."""
    with site(options, NODES) as there, ThreadPoolExecutor() as beside:
        driver = driver_of(there, options.transport)
        fill = Load(RECORD_BYTES, options.partitions, producers=4, warm_up=0, seconds=FILL_S)
        driver.prepare("old", fill)
        driver.prepare("live", dataclasses.replace(fill, partitions=6))
        while metric(there.metrics, "produced_bytes_total") < options.gigabytes * 1e9:
            driver.produce("old", fill)
        if options.reader == 2:
            driver.consume("old")
        drop_from_cache(there.folder)
        sealed = sealed_files(there)
        disk = disk_rate(sealed)
        # A reader that is as fast as dd would be at its end then.
        seconds = options.gigabytes * 1e9 / disk
        live = Load(RECORD_BYTES, 6, 1, LEAD_S, seconds, options.rate, options.linger_ms)
        alone = driver.produce("live", dataclasses.replace(live, warm_up=3))
        before, fetched = read_from_disk(there), metric(there.metrics, "fetched_bytes_total")
        producing = begin_to_produce(beside, driver, live)
        reading, begun = beside.submit(driver.consume, "old"), time.monotonic()
        wait([producing, reading], return_when=FIRST_COMPLETED)
        took = time.monotonic() - begun
        read = (metric(there.metrics, "fetched_bytes_total") - fetched) / took
        harmed, whole = producing.result(), reading.result()["bytes"]
        for_each = (read_from_disk(there) - before) / whole
        producing = begin_to_produce(beside, driver, live)
        shared = bare_reader.read(sealed, SHARE * disk, seconds)
        least = producing.result()
    figures = {"dd alone, MB/s": disk / 1e6, "bare reader beside the producer, MB/s": shared / 1e6,
               "reader beside the producer, MB/s": read / 1e6, "reader by dd alone": read / disk,
               "bytes from the disk for each of the reader's": for_each}
    for percentile in ("p50", "p99"):
        for name, report in (("alone", alone), ("beside the bare reader", least), ("beside the reader", harmed)):
            figures[f"producer's {percentile} {name}, ms"] = report[f"{percentile}_us"] / 1e3
    for name, report in (("bare reader", least), ("reader", harmed)):
        figures[f"p99 beside the {name} by p99 alone"] = report["p99_us"] / alone["p99_us"]
    return figures


@contextlib.contextmanager
def stopped(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def under_load(driver: KafkaDriver) -> str:
    """By bytes and not by time, of which a failover may take most."""
    acknowledged, most, end = 0, 0, time.monotonic() + PATIENCE_S
    with ThreadPoolExecutor() as beside:
        while acknowledged < MISSED_BYTES:
            if time.monotonic() > end:
                raise Failed(f"only {acknowledged / 1e6:.0f} MB were acknowledged in {PATIENCE_S} s")
            load = beside.submit(driver.produce, "busy", FULL_LOAD)
            while not load.done():
                most = max(most, *(own_bytes([pid]) for pid in driver.site.servers.pids))
                time.sleep(POLL_S)
            acknowledged += load.result()["bytes"]
    return f"at most {most / 1e6:.0f} MB in a server while {acknowledged / 1e9:.1f} GB were acknowledged"


def who_stands_still(options: argparse.Namespace) -> Iterator[str]:
    with site(options, NODES) as there, Servers() as consumers:
        driver = driver_of(there)
        driver.prepare("busy", FULL_LOAD)
        yield f"full load, {PARTITIONS} partitions: {under_load(driver)}"

        consumers.start([there.binary, "bench", "consume", "--topic", "busy", *driver.way], there.folder / "consumer.log")
        wait_for("a fetch", lambda: metric(there.metrics, "fetches_total") > 0)
        with stopped(consumers.pids[0]):
            yield f"a consumer stands still: {under_load(driver)}"
        consumers.all[0].tell_to_end()

        def written(node: int) -> int:
            return metric([there.metrics[node]], "log_written_entries_total")

        with stopped(there.servers.pids[-1]):
            yield f"a node stands still: {under_load(driver)}"
        begun = time.monotonic()
        wait_for("the node to catch up", lambda: written(-1) >= written(0), PATIENCE_S)
        dropped = metric(there.metrics, "peer_outbox_full_total")
        yield f"it has caught up after {time.monotonic() - begun:.1f} s; {dropped} frames were dropped in all"


def main() -> None:
    options = parse()
    print("durability: synced on a quorum; all processes share this machine and its disk; files fresh", flush=True)
    with said_in_a_line():
        runs = []
        for number in range(options.runs):
            say(f"a reader far behind, run {number + 1} of {options.runs}")
            runs.append(reader_far_behind(options))
        rows = [[name, Spread.of([it[name] for it in runs]).text(2)] for name in runs[0]]
        print("\n".join(aligned(rows)), flush=True)
        for line in who_stands_still(options):
            print(line, flush=True)


if __name__ == "__main__":
    main()
