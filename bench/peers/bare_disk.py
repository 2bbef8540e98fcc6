"""The most that a disk lets three replicas make durable: large synced writes to many files at once, and nothing else.

No network, no checksum, none of Highwater's code, and blocks that were written before.
"""

import itertools
import os
import pathlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import host
from loads import Load
from memory import untouched
from processes import Failed

REPLICAS = 3
# As six partitions have.
FILES = 6 * REPLICAS
# The most that Highwater writes at once.
WRITE_BYTES = 4 << 20
# 4.8 GB in all, about what a short run writes: many disks are faster while few of their blocks are in use.
WRITES_A_FILE = 64


class BareDisk:
    """A limit and no peer. A thread for each file writes it from its front, again and again."""

    def __init__(self, folder: pathlib.Path):
        self.folder = folder
        self.paths = [folder / f"file-{number}" for number in range(FILES)]
        self.data = untouched(WRITE_BYTES)
        self.data.write(os.urandom(WRITE_BYTES))

    def measure(self, load: Load) -> dict:
        """What one replica gets of it."""
        self._write(writes=WRITES_A_FILE)
        counted_from = time.monotonic() + load.warm_up
        ended = self._write(until=counted_from + load.seconds)
        writes = sum(counted_from < at <= counted_from + load.seconds for at in ended)
        return {"bytes_per_second": writes * WRITE_BYTES / REPLICAS / load.seconds, "cpu_seconds_per_gb": None}

    def host_cost(self, load: Load) -> dict:
        """Behind `measure`: how many processors the machine gets while it writes nothing, and how many seconds of them
        the host takes beyond that for a GB that each replica writes."""
        with host.never_idle(self.folder):
            start, stolen = time.monotonic(), host.stolen_seconds()
            time.sleep(load.seconds)
            by_others = (host.stolen_seconds() - stolen) / (time.monotonic() - start)
            start, stolen = time.monotonic(), host.stolen_seconds()
            writes = len(self._write(until=start + load.seconds))
            for_disk = host.stolen_seconds() - stolen - by_others * (time.monotonic() - start)
        if not writes:
            raise Failed(f"nothing was written within {load.seconds:g} s")
        return {"processors": len(host.processors()) - by_others,
                "host_seconds_per_gb": max(0, for_disk) / (writes * WRITE_BYTES / REPLICAS / 1e9)}

    def _write(self, writes: int | None = None, until: float = float("inf")) -> list[float]:
        """So many to each file, or until then. Gives when each was durable."""
        ended, is_over = [], threading.Event()

        def write(path: pathlib.Path) -> None:
            with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_DIRECT | os.O_DSYNC), "wb", buffering=0) as file:
                for place in itertools.islice(itertools.cycle(range(WRITES_A_FILE)), writes):
                    if is_over.is_set() or time.monotonic() >= until:
                        return
                    if os.pwrite(file.fileno(), self.data, place * WRITE_BYTES) < WRITE_BYTES:
                        raise Failed(f"no room for {path}")
                    ended.append(time.monotonic())

        with ThreadPoolExecutor(len(self.paths)) as threads:
            try:
                list(threads.map(write, self.paths))
            except OSError as error:
                raise Failed(f"direct writes below {self.folder}: {error.strerror}") from error
            finally:
                is_over.set()
        return ended
