"""Debezium's PostgreSQL connector in Apache Kafka's standalone worker."""

import os
from collections.abc import Sequence
from pathlib import Path

from .connect import Settings, Worker
from .kafka import QUICK_START_JVM, java_command

CONNECTOR = "io.debezium.connector.postgresql.PostgresConnector"


class DebeziumWorker(Worker):
    """Its jars are in the file that CONNECT_CLASS_PATH names, or else TOOLS_CLASS_PATH."""

    def __init__(
        self,
        directory: Path,
        bootstrap: str,
        settings: Settings | None = None,
        jvm_options: Sequence[str] = QUICK_START_JVM,
    ) -> None:
        super().__init__(directory, bootstrap, {"plugin.discovery": "service_load", **(settings or {})})
        self.jvm_options = jvm_options

    def command(self, files: list[str]) -> list[str]:
        return java_command(
            "org.apache.kafka.connect.cli.ConnectStandalone",
            *files,
            jvm_options=[*self.jvm_options, "-Dfile.encoding=UTF-8", "-Duser.timezone=UTC"],
            jars=Path(os.environ.get("CONNECT_CLASS_PATH") or os.environ["TOOLS_CLASS_PATH"]).read_text().strip(),
        )
