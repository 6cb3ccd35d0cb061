"""The settings of change capture, its progress, and its records."""

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, TopicPartition
from database import PASSWORD, Database

from harness.connect import TIMEOUT, Worker
from harness.debezium import CONNECTOR
from harness.history import EAGER
from harness.processes import Cluster, wait_for

PLAIN_JSON = {"key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false"}


class Change(NamedTuple):
    key: Any
    value: Any
    headers: list[tuple[str, Any]]
    offset: int

    @property
    def cut(self) -> int | None:
        """Where a reread began, if this is the marker at its end."""
        kind, *_, start, _ = dict(self.headers).get("__vltava.marker", b";;").decode().split(";")
        return int(start.partition(",")[0] or 0) if kind == "reread" else None


def capture(database: Database, name: str, settings: Mapping[str, object] | None = None) -> dict[str, object]:
    """A connector whose topics and slot have its name."""
    return {
        "name": name,
        "connector.class": CONNECTOR,
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "database.user": "connect",
        "database.password": PASSWORD,
        "database.dbname": database.name,
        "topic.prefix": name,
        "slot.name": name,
        **(settings or {}),
    }


def wal_end(database: Database) -> int:
    return int(database.sql("SELECT pg_current_wal_insert_lsn() - '0/0'"))


def offset(worker: Worker, name: str) -> dict[str, Any]:
    """Empty before the first commit."""
    offsets = worker.call("GET", f"/connectors/{name}/offsets")[1].get("offsets")
    return next((entry["offset"] for entry in offsets or [] if "server" in entry["partition"]), {})


def wait_for_offset(worker: Worker, name: str, lsn: int = 0) -> None:
    """Until the snapshots that are known so far, and the changes before `lsn`, are committed."""

    def is_there() -> bool:
        task = worker.task(name)
        assert task.get("state") != "FAILED" or task.get("restart_at_ms"), "the task has failed for good"
        stored = offset(worker, name)
        is_reading = "vltava_backfills" in stored or "vltava_signals" in stored
        return stored.get("lsn", -1) >= lsn and stored.get("snapshot_completed", True) and not is_reading

    try:
        wait_for(f"{name} to reach {lsn}", is_there, TIMEOUT, interval=0.1)
    except AssertionError as error:
        raise AssertionError(f"{error}: {worker.task(name)}".replace("\\n", "\n")) from None


def catch_up(worker: Worker, database: Database, name: str) -> None:
    """Until Vltava's connector has committed all changes so far. The transaction makes the server flush its WAL."""
    end = wal_end(database)
    database.sql("CREATE TEMPORARY TABLE flush ()")
    wait_for_offset(worker, name, end)


def switch(worker: Worker, name: str, action: str) -> None:
    """`action` is stop or resume."""
    assert worker.call("PUT", f"/connectors/{name}/{action}")[0] in (202, 204)
    if action == "stop":
        wait_for(f"{name} to stop", lambda: not worker.call("GET", f"/connectors/{name}/status")[1]["tasks"], TIMEOUT)


def set_offset(worker: Worker, name: str, value: Mapping[str, object] | None) -> None:
    body = {"offsets": [{"partition": {"server": name}, "offset": value}]}
    status, answer = worker.call("PATCH", f"/connectors/{name}/offsets", body)
    assert status == 200, answer


def read(cluster: Cluster, prefix: str, with_markers: bool = False) -> dict[str, list[Change]]:
    """The committed records of the topics that start with `prefix` and a dot, by the rest of their names."""
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.auto.commit": False}
    consumer = Consumer({**settings, "enable.partition.eof": True, "fetch.wait.max.ms": 20, **EAGER})
    try:
        topics = [topic for topic in consumer.list_topics(timeout=TIMEOUT).topics if topic.startswith(f"{prefix}.")]
        consumer.assign([TopicPartition(topic, 0, 0) for topic in topics])
        changes: dict[str, list[Change]] = {topic: [] for topic in topics}
        unread = set(topics)

        def is_complete() -> bool:
            for message in consumer.consume(10_000, 0.05):
                if (error := message.error()) is None:
                    key, value = (part and json.loads(part) for part in (message.key(), message.value()))
                    change = Change(key, value, list(message.headers() or []), message.offset() or 0)
                    if with_markers or change.cut is None:
                        changes[str(message.topic())].append(change)
                elif error.code() == KafkaError._PARTITION_EOF:
                    unread.discard(str(message.topic()))
            return not unread

        wait_for(f"the end of the topics of {prefix}", is_complete, TIMEOUT, interval=0)
    finally:
        consumer.close()
    return {topic.removeprefix(f"{prefix}."): records for topic, records in changes.items()}


def expect_failure(worker: Worker, name: str, *parts: str) -> None:
    def has_failed() -> bool:
        return all(part in worker.task(name).get("trace", "") for part in parts)

    try:
        wait_for(f"a failure with {parts}", has_failed, TIMEOUT)
    except AssertionError as error:
        raise AssertionError(f"{error}: {worker.task(name)}") from None


def expect_warnings(worker: Worker, name: str, *parts: str) -> None:
    warnings = "\n".join(worker.task(name)["warnings"])
    assert [part for part in parts if part not in warnings] == [], warnings


def last_gap(worker: Worker, name: str) -> str:
    return worker.task(name)["last_gap"]["message"]


def reconfigure(worker: Worker, source: Database, name: str, settings: Mapping[str, object]) -> None:
    assert worker.call("PUT", f"/connectors/{name}/config", capture(source, name, settings))[0] in (200, 201)


def events(cluster: Cluster, name: str, topic: str = "public.t") -> list[tuple[Any, ...]]:
    changes = [change.value for change in read(cluster, name).get(topic, []) if change.value]
    return [(value["op"], *(value["after"] or {}).values()) for value in changes]


def stop(worker: Worker, source: Database, name: str) -> None:
    switch(worker, name, "stop")
    query = f"SELECT active FROM pg_replication_slots WHERE slot_name = '{name}'"
    wait_for("the slot's release", lambda: source.sql(query) == "f", TIMEOUT, interval=0.1)


def rows(database: Database, table: str) -> list[dict[str, Any]]:
    return json.loads(database.sql(f"SELECT coalesce(json_agg(t), '[]') FROM {table} t"))
