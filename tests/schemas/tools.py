"""Vltava's command line."""

import os
import subprocess

from confluent_kafka import Producer

from harness.processes import Cluster, binary


def attempt(cluster: Cluster, *arguments: object, lines: str = "") -> subprocess.CompletedProcess[str]:
    command = [str(binary()), *map(str, arguments), "--bootstrap-server", cluster.bootstrap, "--timeout", "90"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("VLTAVA_")}
    return subprocess.run(command, input=lines, env=environment, capture_output=True, encoding="utf-8", timeout=240)


def vltava(cluster: Cluster, *arguments: object, lines: str = "") -> str:
    done = attempt(cluster, *arguments, lines=lines)
    assert done.returncode == 0, done.stderr
    return done.stdout


def failure(cluster: Cluster, *arguments: object, lines: str = "") -> str:
    done = attempt(cluster, *arguments, lines=lines)
    assert done.returncode == 1, done
    return done.stderr


def write(cluster: Cluster, topic: str, values: list[bytes], headers: dict[str, bytes] | None = None) -> None:
    """Writes raw values, which the command line cannot."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    errors: list[object] = []
    for value in values:
        producer.produce(topic, value, partition=0, headers=headers, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0 and not any(errors), errors
