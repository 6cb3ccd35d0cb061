"""A real, temporary Vltava cluster for tests. It speaks the Kafka protocol, and its brokers can be killed."""

from __future__ import annotations

import json
import math
import os
import subprocess
import tempfile
import threading
import warnings
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path
from typing import Any

__all__ = ["Broker", "Cluster", "ClusterError", "Login"]

#: The garbage collector would close a cluster's input, which stops it.
_running: set[Cluster] = set()


class ClusterError(Exception):
    """The cluster did not start, or could not carry out a command."""


@dataclass(frozen=True)
class Login:
    """The administrator of a secured cluster. Clients use SASL_SSL, and trust the PEM file `ca_file`."""

    mechanism: str
    username: str
    password: str
    ca_file: str


@dataclass(frozen=True)
class Broker:
    """One broker process. It keeps its addresses across restarts."""

    node_id: int
    address: str
    schema_registry_url: str | None
    console_url: str | None
    log_file: Path
    _cluster: Cluster = field(repr=False)

    def kill(self) -> None:
        """Sends SIGKILL, and waits for the process to exit."""
        self._cluster._call("kill", self.node_id)

    def pause(self) -> None:
        """Sends SIGSTOP. The broker's connections stay open, and get no response."""
        self._cluster._call("pause", self.node_id)

    def resume(self) -> None:
        """Ends a pause. If no other broker is down, it waits until all replicas are in sync."""
        self._cluster._call("resume", self.node_id)

    def restart(self) -> None:
        """Starts the broker on its data, after a clean shutdown if it runs. It waits as `resume` does."""
        self._cluster._call("restart", self.node_id)


class Cluster:
    """Starts the brokers and waits until they are ready. `stop`, or the end of this process, removes everything.

    `settings` are broker properties. `timeout` limits the start and each later wait, in seconds. `topics` maps names
    to partition counts. `secure` requires TLS, a login and ACLs. `apply` names a file for `vltava apply`.
    """

    def __init__(
        self,
        brokers: int = 3,
        settings: Mapping[str, object] | None = None,
        timeout: float = 60,
        *,
        topics: Mapping[str, int] | None = None,
        secure: bool = False,
        apply: str | os.PathLike[str] | None = None,
    ) -> None:
        command = [_binary(), "cluster", "--temporary", "--control", f"--brokers={brokers}"]
        command.append(f"--start-timeout={math.ceil(timeout)}")
        command.extend(_override(*setting) for setting in (settings or {}).items())
        if secure:
            command.append("--secure")
        if apply:
            command.append(f"--apply={os.fspath(apply)}")
        self._lock = threading.Lock()
        self._is_interrupted = False
        self._errors = tempfile.TemporaryFile("a+", errors="replace")
        # In a session of its own, it survives a Ctrl-C that this process handles.
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            encoding="utf-8",
            start_new_session=True,
        )
        _running.add(self)
        try:
            ready = self._read()
            for warning in ready["warnings"]:
                warnings.warn(warning, stacklevel=2)
            for topic in (topics or {}).items():
                self.create_topic(*topic)
        except BaseException:
            self.stop()
            raise
        self.bootstrap_servers: str = ready["bootstrap_servers"]
        #: One URL that leads to the registry of a broker that is neither killed nor paused.
        self.single_registry_url: str | None = ready.get("single_registry_url")
        self.login: Login | None = Login(**ready["login"]) if ready.get("login") else None
        self.brokers: list[Broker] = [
            Broker(
                it["node_id"], it["address"], it["schema_registry_url"], it["console_url"], Path(it["log_file"]), self
            )
            for it in ready["brokers"]
        ]

    @property
    def schema_registry_url(self) -> str:
        """The registries of all brokers, separated by commas, as `schema.registry.url` takes them."""
        return ",".join(broker.schema_registry_url for broker in self.brokers if broker.schema_registry_url)

    @property
    def client_config(self) -> dict[str, str]:
        """What confluent-kafka needs to connect, as the administrator if the cluster is secured."""
        config = {"bootstrap.servers": self.bootstrap_servers}
        if not self.login:
            return config
        return config | {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": self.login.mechanism,
            "sasl.username": self.login.username,
            "sasl.password": self.login.password,
            "ssl.ca.location": self.login.ca_file,
        }

    def create_topic(self, name: str, partitions: int = 1) -> None:
        """Creates the topic, unless it exists with this partition count."""
        self._call("create", name, partitions)

    def leader(self, topic: str, partition: int = 0) -> Broker:
        """Waits until a broker that is neither killed nor paused leads the partition."""
        return self.brokers[int(self._call("leader", topic, partition)["node_id"]) - 1]

    def recover(self) -> None:
        """Brings back all killed and paused brokers, and waits until their replicas are in sync."""
        self._call("recover")

    def logs(self) -> str:
        """The end of each broker's log."""
        return str(self._call("logs")["logs"])

    def stop(self) -> None:
        """Ends the brokers and removes their data."""
        self._process.terminate()
        self._process.wait()
        _running.discard(self)
        for stream in (self._process.stdin, self._process.stdout, self._errors):
            with suppress(BrokenPipeError):
                if stream:
                    stream.close()

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _call(self, *words: object) -> Any:
        line = " ".join(map(str, words)).replace("\n", " ")
        with self._lock:
            if self._errors.closed or not self._process.stdin:
                raise ClusterError("the cluster has been stopped")
            if self._is_interrupted:
                # The reply to a command that an exception has interrupted.
                self._read()
            self._is_interrupted = True
            with suppress(BrokenPipeError):
                print(line, file=self._process.stdin, flush=True)
            reply = self._read()
            self._is_interrupted = False
        if "error" in reply:
            raise ClusterError(reply["error"])
        return reply

    def _read(self) -> Any:
        if self._process.stdout and (line := self._process.stdout.readline()):
            return json.loads(line)
        code = self._process.wait()
        self._errors.seek(0)
        raise ClusterError(f"the cluster has exited with code {code}:\n{self._errors.read()}")


def _override(name: str, value: object) -> str:
    return f"--override={name}={str(value).lower() if isinstance(value, bool) else value}"


def _binary() -> str:
    """`VLTAVA_BINARY`, or else the program that this package has installed."""
    if named := os.environ.get("VLTAVA_BINARY"):
        return named
    installed = [Path(str(file.locate())) for file in metadata.files("vltava-cluster") or [] if file.name == "vltava"]
    # The last is where `pip install --target` puts it.
    for path in [*installed, Path(__file__).parents[1] / "bin/vltava"]:
        if path.exists():
            return str(path)
    raise ClusterError("the package's program is missing; install it again, or set VLTAVA_BINARY")
