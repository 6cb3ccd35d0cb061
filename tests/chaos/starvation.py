"""Starves brokers of CPU with SIGSTOP and SIGCONT, which needs no cgroup and puts no load on the machine."""

import random
import signal
import threading
import time

from harness.processes import Broker

#: The mean time in seconds for which a broker waits for the CPU: from an exhausted quota in every period of the
#: scheduler to an overloaded machine, whose longer stalls outlast a session.
MEAN_STALLS = (0.1, 0.4, 1.5)
#: The part of the time in which a broker runs.
SHARE = 0.05
#: Starvation ends after this many seconds even if nobody stops it.
LIMIT = 60.0


class Starvation:
    """Each broker alternates between a stall of random length and a short run, independently of the others."""

    def __init__(self, brokers: list[Broker], mean_stall: float, draw: random.Random, limit: float = LIMIT) -> None:
        self.mean_stall = mean_stall
        self.ends = time.monotonic() + limit
        self.stopping = threading.Event()
        # The number of stalls depends on timing, so they must not be drawn from the generator of the faults.
        self.threads = [
            threading.Thread(target=self._starve, args=(broker, random.Random(draw.random())), daemon=True)
            for broker in brokers
        ]
        for thread in self.threads:
            thread.start()

    def stop(self) -> None:
        """Returns once all brokers run again."""
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def _starve(self, broker: Broker, draw: random.Random) -> None:
        while not self.stopping.is_set() and (left := self.ends - time.monotonic()) > 0:
            stall = min(draw.expovariate(1 / self.mean_stall), left)
            try:
                broker.signal(signal.SIGSTOP)
                self.stopping.wait(stall)
            finally:
                broker.resume()
            self.stopping.wait(stall * SHARE / (1 - SHARE))
