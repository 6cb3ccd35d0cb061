"""The process that carries the IP packets of `links.Links` between TUN devices. Not every kernel has netem.

It reads one line of JSON for each change of links, confirms it with an empty line, and ends with its standard input.
"""

import heapq
import json
import os
import select
import sys
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count

MTU = 9000
#: A link with limited bandwidth queues this much, but at least MIN_QUEUE_BYTES, and drops the rest.
QUEUE_SECONDS = 0.05
MIN_QUEUE_BYTES = 8 * MTU
#: The last byte of the destination in an IPv4 header, which is the node's id.
TARGET_OFFSET = 19


@dataclass
class Link:
    """One direction between two nodes."""

    delay_seconds: float = 0.0
    bytes_per_second: float | None = None
    is_cut: bool = False
    busy_until: float = 0.0

    def send(self, size: int, now: float) -> float | None:
        """When a packet arrives, or None if it is dropped."""
        if self.is_cut:
            return None
        if self.bytes_per_second is None:
            return now + self.delay_seconds
        if self.busy_until - now > max(QUEUE_SECONDS, MIN_QUEUE_BYTES / self.bytes_per_second):
            return None
        self.busy_until = max(self.busy_until, now) + size / self.bytes_per_second
        return self.busy_until + self.delay_seconds


def route(devices: dict[int, int]) -> None:
    """`devices` maps each node to the file descriptor of its TUN device."""
    sources = {device: node for node, device in devices.items()}
    links: dict[tuple[int, int], Link] = defaultdict(Link)
    in_flight: list[tuple[float, int, bytes]] = []
    sequence = count()
    poll = select.poll()
    for descriptor in (sys.stdin.fileno(), *sources):
        poll.register(descriptor, select.POLLIN)
    while True:
        for ready, _ in poll.poll(max(0, in_flight[0][0] - time.monotonic()) * 1000 if in_flight else None):
            if ready in sources:
                packet = os.read(ready, MTU)
                if packet[0] >> 4 == 4 and packet[TARGET_OFFSET] in devices:
                    arrival = links[sources[ready], packet[TARGET_OFFSET]].send(len(packet), time.monotonic())
                    if arrival is not None:
                        heapq.heappush(in_flight, (arrival, next(sequence), packet))
            elif line := sys.stdin.readline():
                pairs, changes = json.loads(line)
                for source, target in pairs:
                    links[source, target] = replace(links[source, target], **changes)
                print(flush=True)
            else:
                return
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, _, packet = heapq.heappop(in_flight)
            os.write(devices[packet[TARGET_OFFSET]], packet)


if __name__ == "__main__":
    # A busy machine must not add delays of its own to every link.
    with suppress(PermissionError):
        os.nice(-10)
    route(dict(json.loads(sys.argv[1])))
