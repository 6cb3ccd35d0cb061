"""Lets hours pass for brokers and commands, while their heartbeats and leases stay on real time."""

import mmap
import re
import subprocess
import time
from pathlib import Path

from .processes import Broker, wait_for

HOUR, DAY = 3600, 86_400
WALL, SCHEDULER = 0, 1


class SkippingClock:
    """It applies to the processes that are started with `environment`."""

    def __init__(self, directory: Path) -> None:
        library, offsets = directory / "skipping_clock.so", directory / "skipping_clock"
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-Wall", "-Werror", "-o", library, source, "-ldl"], check=True)
        offsets.write_bytes(bytes(16))
        with offsets.open("r+b") as file:
            # One assignment stores a whole number, so no process sees a part of it.
            self.offsets = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self.environment = {"LD_PRELOAD": str(library), "SKIPPING_CLOCK": str(offsets)}

    def now_ms(self) -> int:
        return int((time.time() + self.offsets[WALL]) * 1000)

    def sleep(self, seconds: int) -> None:
        """The machine is asleep or switched off, so only the wall clock advances."""
        self.offsets[WALL] += seconds

    def skip_jobs(self, seconds: int) -> None:
        """Advances only the scheduler's clock."""
        self.offsets[SCHEDULER] += seconds

    def run(self, brokers: list[Broker], seconds: int) -> None:
        """Advances both clocks by an hour or more, and waits until every job has succeeded since."""
        self.sleep(seconds)
        wait_for("the brokers to compare their clocks", lambda: not any(map(has_skew, brokers)), interval=0.01)
        self.skip_jobs(seconds)
        late, waiting = [""], list(brokers)

        def are_done() -> bool:
            while waiting:
                late[:] = [name for name, age in since_success(waiting[0]).items() if age >= seconds]
                if late:
                    # A job that has failed, perhaps for lack of a claim or a leader, gets its next turn.
                    self.skip_jobs(30)
                    return False
                waiting.pop(0)
            return True

        try:
            wait_for("the jobs", are_done, 90)
        except AssertionError as error:
            raise AssertionError(f"{error}: {late} on broker {waiting[0].node_id}") from None


def has_skew(broker: Broker) -> bool:
    return bool(abs(broker.metric("vltava_clock_skew_seconds ")) > 5)


def since_success(broker: Broker) -> dict[str, int]:
    series = re.findall(r'^vltava_job_since_success_seconds\{name="(.*)"\} (\d+)$', broker.get("/metrics", 30)[1], re.M)
    assert series, f"broker {broker.node_id} reports no jobs"
    return {name: int(seconds) for name, seconds in series}
