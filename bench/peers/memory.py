"""Memory that the machine has touched, for those who write into the page cache.

A virtual machine gets a page from its host when it first touches it, and one with free page reporting
(virtio-balloon) gives back within seconds what is free. Such a page costs forty times what another does, and
Kafka and NATS take three bytes of them for each that they are sent. Highwater writes past the page cache, so
it would be compared with the host's page faults, not with them.
"""

import contextlib
import mmap
import pathlib
import re
import threading
from collections.abc import Callable, Iterator

PIECE_BYTES = 64 << 20
# A piece lasts a peer for twice as long at 1.6 GB/s.
LOOK_EVERY_S = 0.02


def free_bytes() -> int:
    """What nothing lies in (proc_meminfo(5))."""
    return int(re.search(r"^MemFree:\s+(\d+) kB$", pathlib.Path("/proc/meminfo").read_text(), re.MULTILINE)[1]) << 10


def untouched(size: int) -> mmap.mmap:
    """Private memory, in huge pages if the kernel has them."""
    memory = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE)
    if pathlib.Path("/sys/kernel/mm/transparent_hugepage").exists():
        memory.madvise(mmap.MADV_HUGEPAGE)
    return memory


def touched_piece() -> mmap.mmap:
    memory = untouched(PIECE_BYTES)
    memory[::mmap.PAGESIZE] = bytes(PIECE_BYTES // mmap.PAGESIZE)
    return memory


class Reserve:
    """Holds touched pieces, and keeps what is free at one level: it lets go of as much as others take, and
    takes again what they free. The kernel gives out first what was freed last."""

    def __init__(self, size: int, free: Callable[[], int] = free_bytes, piece: Callable = touched_piece):
        self.free, self.piece = free, piece
        self.pieces_max = size // PIECE_BYTES
        self.pieces = [piece() for _ in range(self.pieces_max)]
        self.level = free()

    def balance(self) -> None:
        while self.pieces and self.free() < self.level:
            self.pieces.pop().close()
        # Two, or each piece that is taken would be the next to go.
        while len(self.pieces) < self.pieces_max and self.free() > self.level + 2 * PIECE_BYTES:
            self.pieces.append(self.piece())


@contextlib.contextmanager
def kept_touched(size: int) -> Iterator[None]:
    """Meanwhile so many bytes, and three quarters of what is free at most, come touched to whoever needs them."""
    reserve, is_over = Reserve(min(size, free_bytes() * 3 // 4)), threading.Event()

    def keep() -> None:
        while not is_over.wait(LOOK_EVERY_S):
            reserve.balance()

    keeper = threading.Thread(target=keep, daemon=True)
    keeper.start()
    try:
        yield
    finally:
        is_over.set()
        keeper.join()
