"""Asks the balancer for its status and its plan, and sets up what it works on."""

import json
import struct
from typing import Any

from confluent_kafka import Producer

from . import wire
from .history import EAGER
from .processes import Cluster, wait_for

INCREMENTAL_ALTER_CONFIGS = 44
BROKER_RESOURCE, SET, DELETE = 4, 0, 1

#: The tagged field of IncrementalAlterConfigs that carries `admin::balancer::messages`.
BALANCER_TAG = 0x5653


def ask(cluster: Cluster, request: object) -> dict[str, Any]:
    """Sends a request as `vltava balancer` does, and repeats it while there is no controller."""
    encoded = json.dumps(request).encode()
    body = b"\1\0\1" + wire.uvarint(BALANCER_TAG) + wire.uvarint(len(encoded)) + encoded

    def call(connection: wire.Connection) -> dict[str, Any] | None:
        reader = connection.call(INCREMENTAL_ALTER_CONFIGS, 1, body, flexible=True)
        _throttle, _results, fields, tag = reader.int32(), reader.uvarint(), reader.uvarint(), reader.uvarint()
        assert (fields, tag) == (1, BALANCER_TAG)
        result = json.loads(reader.take(reader.uvarint()))
        assert "Ok" in result or result["Err"]["is_retriable"], result
        return result.get("Ok")

    return dict(wait_for("the balancer's answer", lambda: cluster.ask(call)))


def status(cluster: Cluster) -> dict[str, Any]:
    return ask(cluster, "Describe")


def preview(cluster: Cluster) -> list[dict[str, Any]]:
    """The moves that `continuous` would make."""
    return list(ask(cluster, {"Preview": {"drain": [], "rebalance": None}})["moves"])


def by_broker(cluster: Cluster, field: str) -> dict[int, Any]:
    return {broker["id"]: broker[field] for broker in status(cluster)["brokers"]}


def is_settled(cluster: Cluster) -> bool:
    """Whether no move runs, and none would start."""
    now = status(cluster)
    is_idle = now["is_planned"] and not now["running"] and not now["waiting_moves"]
    is_waiting = any(obstacle["text"].startswith("balancing waits") for obstacle in now["obstacles"])
    return bool(is_idle and not is_waiting and not preview(cluster) and not status(cluster)["running"])


def wait_settled(cluster: Cluster, timeout: float = 90.0) -> None:
    wait_for("the balancer to settle", lambda: is_settled(cluster), timeout, interval=0.1)


def alter_broker_config(cluster: Cluster, broker_id: int | None, name: str, value: str | None) -> tuple[str, str]:
    """Sets or deletes a config of one broker, or the default of all. Returns the error's name and message."""
    body = struct.pack(">ib", 1, BROKER_RESOURCE) + wire.string("" if broker_id is None else str(broker_id))
    body += struct.pack(">i", 1) + wire.string(name) + bytes([DELETE if value is None else SET])
    body += (struct.pack(">h", -1) if value is None else wire.string(value)) + b"\0"
    with (cluster.running()[0] if broker_id is None else cluster.broker(broker_id)).connect(30) as connection:
        reader = connection.call(INCREMENTAL_ALTER_CONFIGS, 0, body)
    _throttle, _resources, error, message = reader.int32(), reader.int32(), reader.int16(), reader.string()
    return wire.ERRORS.get(error, str(error)), message or ""


def configure(cluster: Cluster, **settings: object) -> None:
    """Changes `vltava.balancer.*` for the running cluster; `_` in a name stands for `.`."""
    for short_name, value in settings.items():
        name = "vltava.balancer." + short_name.replace("_", ".")
        error, message = alter_broker_config(cluster, None, name, str(value))
        assert error == "NONE", f"{name}: {error}: {message}"


def filler(partition: int, offset: int) -> bytes:
    """The value of 64 KiB that `fill` writes."""
    return struct.pack(">ii", partition, offset) * 8192


def fill(cluster: Cluster, topic: str, records: list[int]) -> dict[tuple[int, int], bytes]:
    """Writes so many records to each partition of an empty topic. Returns them as `read_all` does."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True, **EAGER})
    written = {(index, offset): filler(index, offset) for index, count in enumerate(records) for offset in range(count)}
    errors: list[object] = []
    for (partition, _), value in written.items():
        while len(producer) >= 256:
            producer.poll(0.01)
        producer.produce(topic, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0 and not any(errors), [error for error in errors if error][:1]
    return written


def assignment(cluster: Cluster, topic: str) -> dict[int, list[int]]:
    return {index: partition["replicas"] for index, partition in cluster.topic(topic).items()}
