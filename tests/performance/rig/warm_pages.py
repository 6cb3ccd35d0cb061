"""A pool of free memory that a virtual machine's host has already faulted in.

A guest with free page reporting returns each free block of 2 MiB to its host, and its next use is slow. The pool is
made of such blocks, each touched and then freed except for one page. The rest of a block is too small to be reported,
and the kernel allocates from small free blocks first. So the page cache takes these pages, and deletion returns them.
"""

import mmap
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

BLOCK_BYTES = 2 << 20
MADV_COLD = 20
HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/enabled")


@contextmanager
def pool(gibibytes: int) -> Iterator[None]:
    if not HUGE_PAGES.exists() or "[never]" in HUGE_PAGES.read_text():
        raise RuntimeError("warm pages need transparent huge pages; pass --warm-pages 0")
    # The kernel aligns a mapping of whole blocks.
    with mmap.mmap(-1, gibibytes << 30, flags=mmap.MAP_PRIVATE) as memory:
        memory.madvise(mmap.MADV_HUGEPAGE)
        memory.madvise(mmap.MADV_DONTFORK)
        blocks = range(0, len(memory), BLOCK_BYTES)
        for start in blocks:
            memory[start] = 1
        # Otherwise khugepaged would fill the blocks again.
        memory.madvise(mmap.MADV_NOHUGEPAGE)
        for start in blocks:
            # This advice splits the huge page. Without it, the kernel would keep the whole page until memory is short.
            memory.madvise(MADV_COLD, start, mmap.PAGESIZE)
            memory.madvise(mmap.MADV_DONTNEED, start + mmap.PAGESIZE, BLOCK_BYTES - mmap.PAGESIZE)
        yield
