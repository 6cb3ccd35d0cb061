"""The client processes. Each prints `ROLE SENT NOW`, in microseconds, for a record that was acknowledged or read."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import pairwise
from pathlib import Path

from harness.kafka import java_command

from ..cluster.programs import ROOT, TARGET

HERE = Path(__file__).parent
GO_CLIENT = TARGET / "failover-client"

#: Each is also its consumer's group. `transactions` is librdkafka with a transactional id of that name.
NAMES = ("librdkafka", "Java", "kafka-python", "franz-go", "transactions")
ROLES = ("producer", "consumer")

#: Open transactions would hold back the other consumers.
TOPIC, TRANSACTIONAL_TOPIC = "plain", "transactional"


def build_go_client() -> None:
    subprocess.run(["go", "build", "-buildvcs=false", "-o", GO_CLIENT, "./failover"], cwd=ROOT / "tests/clients/go",
                   check=True)


def command(name: str, bootstrap: str) -> list[str]:
    arguments = [name, bootstrap, TRANSACTIONAL_TOPIC if name == "transactions" else TOPIC]
    if name == "Java":
        return java_command(str(HERE / "JavaClient.java"), *arguments)
    python = os.environ["KAFKA_PYTHON"] if name == "kafka-python" else sys.executable
    program = [str(GO_CLIENT)] if name == "franz-go" else [python, str(HERE / "python_client.py")]
    return ["setpriv", "--pdeathsig", "KILL", *program, *arguments]


class Client:
    """Its output goes to a file, so that nothing reads it during a fault."""

    def __init__(self, name: str, bootstrap: str, directory: Path) -> None:
        self.name, self.output, self.errors = name, directory / f"{name}.out", directory / f"{name}.err"
        self.position = 0
        with self.output.open("wb") as output, self.errors.open("wb") as errors:
            self.process = subprocess.Popen(command(name, bootstrap), stdout=output, stderr=errors)

    def skip_output(self) -> None:
        self.position += self.unread().rfind("\n") + 1

    def unread(self) -> str:
        with self.output.open() as output:
            output.seek(self.position)
            return output.read()

    def pause(self, role: str, began: float, ended: float, timeout: float = 120) -> float:
        """The longest time without a record, from `began` until one that was sent after `ended`."""
        while time.time() < ended + timeout:
            assert self.process.poll() is None, f"{self.name} has failed: {self.errors.read_text()[-2000:]}"
            times = [began]
            for line in self.unread().split("\n")[:-1]:
                if line.startswith(role):
                    sent, arrived = (int(word) / 1e6 for word in line.split()[1:])
                    times.append(max(arrived, began))
                    if sent > ended:
                        return max(later - earlier for earlier, later in pairwise(times))
            time.sleep(0.5)
        raise AssertionError(f"the {role} of {self.name} did not resume within {timeout} s")


@contextmanager
def running(bootstrap: str, directory: Path) -> Iterator[list[Client]]:
    """Returns when all have produced and consumed."""
    with ExitStack() as stack:
        clients = []
        for name in NAMES:
            clients.append(Client(name, bootstrap, directory))
            stack.callback(clients[-1].process.wait)
            stack.callback(clients[-1].process.kill)
        for client in clients:
            for role in ROLES:
                client.pause(role, time.time(), time.time())
        yield clients
