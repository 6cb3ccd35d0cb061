"""What the disk and the loopback interface allow, without a broker."""

import mmap
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

from ..rig.results import Figures

CHUNK_BYTES = 256 << 10
BYTES_PER_SYNC = 8 << 20
CONCURRENT_WRITERS = 8


def measure(directory: Path) -> Figures:
    with ThreadPoolExecutor(3) as pool:
        began = time.monotonic()
        copies = list(pool.map(lambda _: write_copy(directory, began + 1.5), range(3)))
    seconds = max(end for _, end in copies) - began
    return {
        "disk_three_copies_mb_per_second": sum(written for written, _ in copies) / 3 / seconds / 1e6,
        "disk_sync_ms": small_sync_ms(directory),
        "loopback_mb_per_second": loopback_mb_per_second(),
    }


def measure_slow_disk(mount_point: Path) -> Figures:
    """The time of a synchronous overwrite of 4 KiB, alone and beside others."""
    file, block = mount_point / "probe", mmap.mmap(-1, 4096)
    file.write_bytes(bytes(CONCURRENT_WRITERS * len(block)))
    descriptor = os.open(file, os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)

    def write_ms(index: int) -> float:
        def write() -> None:
            os.pwrite(descriptor, block, index * len(block))

        return median_ms(write, 0)

    try:
        os.fsync(descriptor)
        with ThreadPoolExecutor(CONCURRENT_WRITERS) as pool:
            return {"slow_write_ms": write_ms(0),
                    "slow_concurrent_write_ms": max(pool.map(write_ms, range(CONCURRENT_WRITERS)))}
    finally:
        os.close(descriptor)
        file.unlink()


def write_copy(directory: Path, deadline: float) -> tuple[int, float]:
    """Appends and syncs until the deadline. Returns the bytes written and the time of the last sync."""
    chunk = os.urandom(CHUNK_BYTES)
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        while file.tell() == 0 or time.monotonic() < deadline:
            for _ in range(BYTES_PER_SYNC // CHUNK_BYTES):
                file.write(chunk)
            os.fdatasync(file)
        return file.tell(), time.monotonic()


def latency_floor_ms(directory: Path, pause_seconds: float) -> float:
    """One sync and three loopback round trips. A pause before each attempt adds the cost of waking an idle machine."""
    return small_sync_ms(directory, pause_seconds) + three_round_trips_ms(pause_seconds)


def small_sync_ms(directory: Path, pause_seconds: float = 0) -> float:
    """The median time to overwrite 1 KiB and sync it. An append would also sync the file's metadata."""
    record = os.urandom(1024)
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        # Small writes keep the page cache from using large folios, which a sync could write whole.
        offsets = range(0, 1 << 20, 1024)
        for offset in offsets:
            os.pwrite(file.fileno(), record, offset)
        os.fsync(file)
        positions = cycle(offsets)

        def overwrite() -> None:
            os.pwrite(file.fileno(), record, next(positions))
            os.fdatasync(file)

        return median_ms(overwrite, pause_seconds)


def three_round_trips_ms(pause_seconds: float) -> float:
    """The median time for another process to echo 1 KiB over TCP three times."""
    with (socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as near,
          server.accept()[0] as far, subprocess.Popen(["cat"], stdin=far.fileno(), stdout=far.fileno()) as echo):
        def exchange() -> None:
            for _ in range(3):
                near.sendall(bytes(1024))
                near.recv(1024, socket.MSG_WAITALL)

        try:
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            far.close()
            return median_ms(exchange, pause_seconds)
        finally:
            echo.kill()


def median_ms(operation: Callable[[], None], pause_seconds: float) -> float:
    times: list[float] = []
    deadline = time.monotonic() + 0.3
    while not times or time.monotonic() < deadline:
        if pause_seconds:
            time.sleep(pause_seconds)
        began = time.monotonic()
        operation()
        times.append(time.monotonic() - began)
    return statistics.median(times) * 1000


def loopback_mb_per_second() -> float:
    """The throughput of one TCP connection."""
    def send(address: tuple[str, int], deadline: float) -> None:
        chunk = bytes(CHUNK_BYTES)
        with socket.create_connection(address) as sender:
            while time.monotonic() < deadline:
                sender.sendall(chunk)

    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor(1) as pool:
        server.settimeout(10)
        began, received, buffer = time.monotonic(), 0, bytearray(CHUNK_BYTES)
        sending = pool.submit(send, server.getsockname(), began + 0.5)
        with server.accept()[0] as receiver:
            while count := receiver.recv_into(buffer):
                received += count
        sending.result()
        return received / (time.monotonic() - began) / 1e6
