"""Connect workers as processes: Vltava's standalone and distributed workers, and Apache Kafka's."""

import json
import os
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from . import process_logs
from .kafka import QUICK_START_JVM, java_command
from .processes import binary, free_ports, wait_for

#: Generous, since a JVM may have to start on a busy machine.
TIMEOUT = 240.0

JSON_CONVERTER = "org.apache.kafka.connect.json.JsonConverter"

Settings = Mapping[str, object]


def write_properties(file: Path, settings: Settings) -> Path:
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return file


class Worker:
    """`vltava connect-standalone`, with `directory` as its working directory."""

    def __init__(self, directory: Path, bootstrap: str, settings: Settings | None = None) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.url = f"http://127.0.0.1:{free_ports(1)[0]}"
        self.settings = {
            "bootstrap.servers": bootstrap,
            "listeners": self.url,
            "key.converter": JSON_CONVERTER,
            "value.converter": JSON_CONVERTER,
            "offset.storage.file.filename": directory / "offsets",
            **(settings or {}),
        }
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
        self.environment["VLTAVA_LOG_FORMAT"] = "human"
        self.process: subprocess.Popen[bytes] | None = None

    def command(self, files: list[str]) -> list[str]:
        return ["setpriv", "--pdeathsig", "KILL", str(binary()), "connect-standalone", *files]

    def launch(self, *connectors: Settings) -> None:
        """Starts the process with these connectors in files, and returns at once. Call on the main thread only."""
        files = [
            str(write_properties(self.directory / f"{index}.properties", settings))
            for index, settings in enumerate([self.settings, *connectors])
        ]
        with (self.directory / "worker.log").open("ab") as log:
            self.process = subprocess.Popen(
                self.command(files),
                cwd=self.directory,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        process_logs.register(self.directory / "worker.log", self.process)

    def start(self, *connectors: Settings) -> "Worker":
        def is_healthy() -> bool:
            assert self.process is not None and self.process.poll() is None, self.log_text()
            return self.call("GET", "/health")[0] == 200

        self.launch(*connectors)
        wait_for("the worker to start", is_healthy, TIMEOUT, interval=0.2)
        return self

    def stop(self) -> None:
        assert self.process is not None
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0, self.log_text()

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def call(self, method: str, path: str, body: object = None, **headers: str) -> tuple[int, Any]:
        """The status and the body, decoded if it is JSON."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            self.url + path, data, {"Content-Type": "application/json", **headers}, method=method
        )
        try:
            response = urllib.request.urlopen(request, timeout=TIMEOUT)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            text = response.read().decode()
            is_json = text and "json" in response.headers.get("Content-Type", "")
            return response.status, json.loads(text) if is_json else text

    def create(self, settings: Settings) -> Any:
        status, body = self.call("POST", "/connectors", {"name": settings["name"], "config": settings})
        assert status == 201, body
        return body

    def task(self, name: str) -> Any:
        """The status of a connector's first task."""
        return self.call("GET", f"/connectors/{name}/tasks/0/status")[1]

    def wait_for_failure(self, name: str) -> Any:
        return wait_for(f"{name} to fail", lambda: (task := self.task(name))["state"] == "FAILED" and task, TIMEOUT)

    def log_text(self) -> str:
        return (self.directory / "worker.log").read_text(errors="replace")


def group_settings(group: str) -> dict[str, object]:
    """What the workers of a group have in common, Java's too."""
    topics = {f"{kind}.storage.topic": f"{group}-{kind}" for kind in ("config", "offset", "status")}
    return {"group.id": group, **topics, "offset.storage.partitions": 2, "status.storage.partitions": 2}


class DistributedWorker(Worker):
    """`vltava connect-distributed`. `settings` must include those of `group_settings`."""

    def __init__(self, directory: Path, bootstrap: str, settings: Settings | None = None) -> None:
        super().__init__(directory, bootstrap, settings)
        del self.settings["offset.storage.file.filename"]
        self.id = self.url.removeprefix("http://")

    def command(self, files: list[str]) -> list[str]:
        return ["setpriv", "--pdeathsig", "KILL", str(binary()), "connect-distributed", *files]

    def pause(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        assert self.process is not None
        self.process.send_signal(signal.SIGCONT)


class JavaWorker(Worker):
    """Apache Kafka's worker. `mode` is Standalone or Distributed."""

    def __init__(
        self,
        directory: Path,
        bootstrap: str,
        mode: str,
        settings: Settings | None = None,
        jvm_options: Sequence[str] = QUICK_START_JVM,
        jars: str | None = None,
    ) -> None:
        super().__init__(directory, bootstrap, {"plugin.discovery": "service_load", **(settings or {})})
        if mode == "Distributed":
            # It would become a config of the offset topic.
            del self.settings["offset.storage.file.filename"]
        self.mode = mode
        self.jvm_options = jvm_options
        self.jars = jars

    def command(self, files: list[str]) -> list[str]:
        return java_command(
            f"org.apache.kafka.connect.cli.Connect{self.mode}",
            *files,
            jvm_options=[*self.jvm_options, "-Dfile.encoding=UTF-8"],
            jars=self.jars,
        )
