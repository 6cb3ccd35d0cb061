"""What the disk and the loopback interface allow, without a broker."""

import os
import socket
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .results import Figures

CHUNK_BYTES = 256 << 10
BYTES_PER_SYNC = 8 << 20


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


def write_copy(directory: Path, deadline: float) -> tuple[int, float]:
    """Appends and syncs until the deadline. Returns the bytes written and the time of the last sync."""
    chunk = os.urandom(CHUNK_BYTES)
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        while file.tell() == 0 or time.monotonic() < deadline:
            for _ in range(BYTES_PER_SYNC // CHUNK_BYTES):
                file.write(chunk)
            os.fdatasync(file)
        return file.tell(), time.monotonic()


def small_sync_ms(directory: Path) -> float:
    """The median time to append 1 KiB and sync it."""
    times: list[float] = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        while sum(times) < 0.2:
            began = time.monotonic()
            file.write(bytes(1024))
            os.fdatasync(file)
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
