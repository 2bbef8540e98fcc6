#!/usr/bin/env python3
"""How much servers take from their files for each byte that consumers get: what is read ahead may be read for nothing.

    waste.py --dir /var/lib now=target/release/highwater [before=BINARY]

One partition has about a GB in batches of 16 KiB. Its consumers fetch one after the other, each from a place of its own.
These are counts, which hardly change from run to run; so there is one, of two minutes a build.
Servers and folders are gone when it ends, also by Ctrl-C.
"""

import argparse
import contextlib
import dataclasses
import pathlib
import random
import time

from builds import build
from crowds import Consumer, find_end
from highwater_site import HighwaterSite
from loads import PATIENCE_S, KafkaDriver, Load
from peers import SYNCED, folder_of, say
from processes import Failed, Servers, run, said_in_a_line
from report import aligned
from scale import metric

TOPIC = "waste"
FILL = "--rate 150000 --seconds 7 --warm-up 0 --batch-bytes 16384 --producers 8"
# Longer than a node keeps what nobody comes for.
FORGOTTEN_S = 5.5


@dataclasses.dataclass(frozen=True)
class Habit:
    consumers: int
    fetches: int
    max_bytes: int = 1 << 20
    jumps_after: int | None = None
    pause_s: float = 0


HABITS = {"one reads on": Habit(1, fetches=600),
          "300 read on": Habit(300, fetches=10),
          "4 are slow": Habit(4, fetches=8, pause_s=FORGOTTEN_S),
          "64 KiB anywhere": Habit(1, fetches=200, max_bytes=64 << 10, jumps_after=1),
          "1 MiB anywhere": Habit(1, fetches=30, jumps_after=1),
          "twice 1 MiB anywhere": Habit(1, fetches=60, jumps_after=2)}


def bytes_from_files(site: HighwaterSite) -> int:
    return sum(metric(site.metrics, f"{way}_bytes_total") for way in ("direct", "mapped"))


def fetch(consumer: Consumer, room: memoryview) -> int:
    consumer.ask()
    while (taken := consumer.take(room)) is None:
        pass
    if consumer.error:
        raise Failed(f"a fetch has error {consumer.error}")
    return taken


def measure(driver: KafkaDriver, habit: Habit) -> float:
    room, places = memoryview(bytearray(2 << 20)), random.Random(1)
    leader, end = find_end(driver, TOPIC, room)
    # What lies behind that may be in the tail cache.
    end = end * 3 // 4
    time.sleep(FORGOTTEN_S)
    got, before = 0, bytes_from_files(driver.site)
    with contextlib.ExitStack() as stack:
        consumers = [stack.enter_context(contextlib.closing(Consumer(leader, TOPIC))) for _ in range(habit.consumers)]
        for number, consumer in enumerate(consumers):
            consumer.offset, consumer.max_bytes = end * number // habit.consumers, habit.max_bytes
        for done in range(habit.fetches):
            for consumer in consumers:
                if consumer.offset >= end or habit.jumps_after and done % habit.jumps_after == 0:
                    consumer.offset = places.randrange(end)
                got += fetch(consumer, room)
            time.sleep(habit.pause_s)
    return (bytes_from_files(driver.site) - before) / got


def of_build(name: str, binary: pathlib.Path, options: argparse.Namespace) -> list[str]:
    say(f"{name}: filling and reading")
    with folder_of(options, "waste") as folder, Servers() as servers:
        driver = KafkaDriver(binary, HighwaterSite(binary, folder, servers, 0), SYNCED, {})
        driver.prepare(TOPIC, Load(1_024, partitions=1, producers=1, warm_up=0, seconds=0))
        run([binary, "bench", "produce", "--topic", TOPIC, *FILL.split(), *driver.way], PATIENCE_S)
        return [name, *(f"{measure(driver, habit):.2f}" for habit in HABITS.values())]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=build, metavar="NAME=BINARY", help="one or more, by any names")
    parser.add_argument("--dir", type=pathlib.Path, default=".", help="on the disk to use; takes 4 GB")
    options = parser.parse_args()
    if not options.dir.is_dir():
        parser.error("--dir is a folder")
    with said_in_a_line():
        columns = [of_build(name, binary, options) for name, binary in options.builds]
    print("\n".join(aligned([list(row) for row in zip(["", *HABITS], *columns)])))


if __name__ == "__main__":
    main()
