"""What a virtual machine's host takes of its processors.

A host may count its own work for the machine's disk against the machine's share. No process sees that in its processor
time. It shows as steal (proc_stat(5)), and only while the machine wants more than is left: so it has to want everything.
"""

import contextlib
import os
import pathlib
import sys
from collections.abc import Iterator

from processes import Servers, wait_for

STAT = pathlib.Path("/proc/stat")
# In a processor's line, behind its name.
STEAL_FIELD = 8
# It ends by itself if whoever began it is killed.
BUSY_LOOP = """
import os, sys
processor, parent = map(int, sys.argv[1:])
os.sched_setaffinity(0, {processor})
os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
print("busy", flush=True)
while os.getppid() == parent:
    pass
"""


def processors() -> set[int]:
    """Those that this process may use."""
    return os.sched_getaffinity(0)


def stolen_seconds() -> float:
    """For how long they have wanted to run and were not let, in all. Where there is no host, or it does not tell, 0."""
    names = {f"cpu{number}" for number in processors()}
    lines = [line.split() for line in STAT.read_text().splitlines()]
    return sum(int(fields[STEAL_FIELD]) for fields in lines if fields[0] in names) / os.sysconf("SC_CLK_TCK")


@contextlib.contextmanager
def never_idle(folder: pathlib.Path) -> Iterator[Servers]:
    """Each processor runs a loop meanwhile, which gives way to everything else."""
    with Servers() as loops:
        for number in processors():
            loops.start([sys.executable, "-c", BUSY_LOOP, number, os.getpid()], folder / f"loop-{number}.log")
        wait_for("busy loops", lambda: loops.have_printed("busy"))
        yield loops
