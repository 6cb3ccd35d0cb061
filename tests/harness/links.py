"""Nodes behind links with delay, limited bandwidth and silent cuts. Needs root, iproute2 and /dev/net/tun.

Each node has a network namespace without a name, and so has the test. The host's network does not change, and a killed
test leaves nothing behind. Links carry IP packets, so TCP's congestion control and retransmissions are real.
"""

import ctypes
import fcntl
import json
import os
import struct
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from . import router
from .processes import FIRST_CONTROLLER_ID, Cluster, Home

#: The id of the test's own end of the links. Node ids are below it.
CLIENTS = 254

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000

Nodes = int | Iterable[int]


class Links:
    """Moves the calling thread, and the threads and processes that it then starts, into the clients' namespace.

    A fault applies in both directions to each pair of a node in `one` and a node in `other`, open connections included.
    `other` is by default every other node, without the clients.
    """

    def __init__(self, nodes: Iterable[int]) -> None:
        self.nodes = list(nodes)
        self.homes: dict[int, Home] = {}

    def __enter__(self) -> "Links":
        with ExitStack() as cleanup:
            def keep_open(path: str, flags: int = os.O_RDONLY) -> int:
                descriptor = os.open(path, flags)
                cleanup.callback(os.close, descriptor)
                return descriptor

            cleanup.callback(system_call, "setns", keep_open("/proc/thread-self/ns/net"), CLONE_NEWNET)
            devices = {}
            for node in (*self.nodes, CLIENTS):
                system_call("unshare", CLONE_NEWNET)
                namespace = f"/proc/{os.getpid()}/fd/{keep_open('/proc/thread-self/ns/net')}"
                self.homes[node] = Home(f"10.214.0.{node}", ("nsenter", f"--net={namespace}"))
                devices[node] = keep_open("/dev/net/tun", os.O_RDWR)
                create_interface(devices[node], self.homes[node].host)
            self._router = cleanup.enter_context(subprocess.Popen(
                [sys.executable, "-I", router.__file__, json.dumps(list(devices.items()))],
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, pass_fds=list(devices.values()),
            ))
            self.heal()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def delay(self, one: Nodes, other: Nodes | None = None, *, round_trip_ms: float) -> None:
        self._change(self._pairs(one, other), delay_seconds=round_trip_ms / 2000)

    def limit(self, one: Nodes, other: Nodes | None = None, *, mbit_per_second: float) -> None:
        """Each direction of each pair gets this bandwidth, which its connections share."""
        self._change(self._pairs(one, other), bytes_per_second=mbit_per_second * 1e6 / 8)

    def cut(self, one: Nodes, other: Nodes | None = None, *, both_ways: bool = True) -> None:
        """Drops packets without telling either side."""
        self._change(self._pairs(one, other, both_ways), is_cut=True)

    def heal(self) -> None:
        """Removes every delay, limit and cut."""
        self._change(self._pairs(self.homes, self.homes), **vars(router.Link()))

    def _pairs(self, one: Nodes, other: Nodes | None, both_ways: bool = True) -> list[tuple[int, int]]:
        sides = (one, self.nodes if other is None else other)
        sources, targets = ({side} if isinstance(side, int) else set(side) for side in sides)
        assert sources | targets <= self.homes.keys(), f"unknown nodes among {sources | targets}"
        pairs = [(source, target) for source in sources for target in targets]
        return pairs + [(target, source) for source, target in pairs if both_ways]

    def _change(self, pairs: list[tuple[int, int]], **changes: float | None) -> None:
        print(json.dumps([pairs, changes]), file=self._router.stdin, flush=True)
        assert self._router.stdout and self._router.stdout.readline(), "the router has ended"


@contextmanager
def linked_cluster(directory: Path, brokers: int = 3, controllers: int = 0,
                   **options: Any) -> Iterator[tuple[Cluster, Links]]:
    """A cluster that is not started yet, and its links. Without dedicated `controllers`, the brokers vote."""
    broker_ids, controller_ids = range(1, brokers + 1), range(FIRST_CONTROLLER_ID, FIRST_CONTROLLER_ID + controllers)
    with Links([*broker_ids, *controller_ids]) as links:
        homes = [links.homes[node] for node in links.nodes]
        cluster = Cluster(directory, brokers, controllers > 0, homes=homes, **options)
        try:
            yield cluster, links
        finally:
            cluster.destroy()


def create_interface(device: int, address: str) -> None:
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"eth0", IFF_TUN | IFF_NO_PI))
    commands = f"link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 mtu {router.MTU} txqueuelen 10000 up"
    subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)


def system_call(name: str, *arguments: int) -> None:
    """`os` has `unshare` and `setns` only from Python 3.12."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        raise OSError(f"{name}: {os.strerror(ctypes.get_errno())}; network namespaces need root")
