"""Debezium's PostgreSQL connector in Apache Kafka's standalone worker."""

import os
from collections.abc import Sequence
from pathlib import Path

from .connect import JavaWorker, Settings
from .kafka import QUICK_START_JVM

CONNECTOR = "io.debezium.connector.postgresql.PostgresConnector"


class DebeziumWorker(JavaWorker):
    """By default its jars are in the file that CONNECT_CLASS_PATH names, or else TOOLS_CLASS_PATH."""

    def __init__(
        self,
        directory: Path,
        bootstrap: str,
        settings: Settings | None = None,
        jvm_options: Sequence[str] = QUICK_START_JVM,
        jars: str | None = None,
    ) -> None:
        options = [*jvm_options, "-Duser.timezone=UTC"]
        super().__init__(directory, bootstrap, "Standalone", settings, options, jars or debezium_jars())


def debezium_jars() -> str:
    return Path(os.environ.get("CONNECT_CLASS_PATH") or os.environ["TOOLS_CLASS_PATH"]).read_text().strip()
