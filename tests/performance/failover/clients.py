"""The client processes.

Their arguments are `NAME BOOTSTRAP TOPIC PARTITIONS serial|pipelined PRODUCER_SETTINGS CONSUMER_SETTINGS`.
A record's value is `NAME PARTITION NUMBER SENT`. A client prints `ROLE VALUE NOW` for a record that was acknowledged or
read, and exits if a write fails. Times are in microseconds.
"""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from harness.kafka import java_command

from ..rig.programs import TARGET
from . import audit, settings
from .audit import Record

HERE = Path(__file__).parent
GO_CLIENT = TARGET / "failover-client"

#: Each is also its consumer's group. `transactions` is librdkafka with a transactional id of that name.
NAMES = ("librdkafka", "Java", "kafka-python", "franz-go", "transactions")
ROLES = ("producer", "consumer")

#: Open transactions would hold back the other consumers.
TOPIC, TRANSACTIONAL_TOPIC = "plain", "transactional"


@dataclass(frozen=True)
class Load:
    #: The producers write to this many partitions in turn.
    partitions: int
    #: Whether they send without waiting for the last acknowledgement.
    is_pipelined: bool
    has_published_settings: bool


def topic_of(name: str) -> str:
    return TRANSACTIONAL_TOPIC if name == "transactions" else TOPIC


def command(name: str, bootstrap: str, load: Load) -> list[str]:
    library = "librdkafka" if name == "transactions" else name
    arguments = [name, bootstrap, topic_of(name), str(load.partitions), "pipelined" if load.is_pipelined else "serial"]
    arguments += [" ".join(settings.published(library, role)) if load.has_published_settings else "" for role in ROLES]
    if name == "Java":
        return java_command(str(HERE / "JavaClient.java"), *arguments)
    python = os.environ["KAFKA_PYTHON"] if name == "kafka-python" else sys.executable
    program = [str(GO_CLIENT)] if name == "franz-go" else [python, str(HERE / "python_client.py")]
    return ["setpriv", "--pdeathsig", "KILL", *program, *arguments]


class Client:
    """Its output goes to a file, so that nothing reads it during a fault."""

    def __init__(self, name: str, bootstrap: str, load: Load, directory: Path) -> None:
        self.name, self.output, self.errors = name, directory / f"{name}.out", directory / f"{name}.err"
        self.position = 0
        with self.output.open("wb") as output, self.errors.open("wb") as errors:
            self.process = subprocess.Popen(command(name, bootstrap, load), stdout=output, stderr=errors)

    def skip_output(self) -> None:
        self.position += self.output_from(self.position).rfind("\n") + 1

    def output_from(self, position: int) -> str:
        with self.output.open() as output:
            output.seek(position)
            return output.read()

    def records(self, role: str, position: int = 0) -> Iterator[Record]:
        assert self.process.poll() is None, f"{self.name} has failed: {self.errors.read_text()[-2000:]}"
        for line in self.output_from(position).split("\n")[:-1]:
            if line.startswith(role):
                _, producer, partition, number, sent, arrived = line.split()
                yield Record(producer, int(partition), int(number), int(sent) / 1e6, int(arrived) / 1e6)

    def pause(self, role: str, began: float, ended: float, timeout: float = 120) -> float:
        """The longest time without a record of partition 0, from `began` until one that was sent after `ended`."""
        while time.time() < ended + timeout:
            times = [began]
            for record in self.records(role, self.position):
                if record.partition == 0:
                    times.append(max(record.arrived, began))
                    if record.sent > ended:
                        return max(later - earlier for earlier, later in pairwise(times))
            time.sleep(0.5)
        raise AssertionError(f"the {role} of {self.name} did not resume within {timeout} s")


def audit_records(clients: list[Client], timeout: float = 30) -> int:
    """Audits each consumer against all producers of its topic. Returns the number of acknowledged records."""
    acknowledged = [record for client in clients for record in client.records("producer")]
    deadline = time.time() + timeout
    for client in clients:
        expected = [record for record in acknowledged if topic_of(record.producer) == topic_of(client.name)]
        while problems := audit.problems(expected, client.records("consumer")):
            assert time.time() < deadline, f"the consumer of {client.name} failed the audit: {problems[:10]}"
            time.sleep(1)
    return len(acknowledged)


@contextmanager
def running(bootstrap: str, load: Load, directory: Path) -> Iterator[list[Client]]:
    """Returns when all have produced and consumed."""
    with ExitStack() as stack:
        clients = []
        for name in NAMES:
            clients.append(Client(name, bootstrap, load, directory))
            stack.callback(clients[-1].process.wait)
            stack.callback(clients[-1].process.kill)
        for client in clients:
            for role in ROLES:
                client.pause(role, time.time(), time.time())
        yield clients
