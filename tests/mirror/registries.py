"""The schema registry of a site. A user has one subject, `USER-value`."""

import json
import threading
import urllib.request
from base64 import b64encode
from collections import Counter
from typing import Any, NamedTuple

from mirroring import TIMEOUT, create, producer, read

from harness.processes import Cluster
from harness.secure import password

TOPIC = "_schemas"


class Version(NamedTuple):
    subject: str
    version: int
    schema_type: str
    schema: str


def by_id(rows: list[dict[str, Any]], user: str) -> dict[int, Version]:
    """The versions of the user's subject. The company never registers a schema twice, so each has its own id."""
    found = {it["id"]: Version(it["subject"], it["version"], it.get("schemaType", "AVRO"), it["schema"]) for it in rows}
    assert len(found) == len(rows), f"an id has two schemas: {rows}"
    return {schema_id: it for schema_id, it in found.items() if it.subject == f"{user}-value"}


class HttpRegistry:
    """Vltava's registry."""

    def __init__(self, address: str) -> None:
        self.url = f"http://{address}"

    def call(self, user: str, path: str, body: object = None) -> Any:
        login = b64encode(f"{user}:{password(user)}".encode()).decode()
        request = urllib.request.Request(self.url + path, None if body is None else json.dumps(body).encode(),
                                         {"Content-Type": "application/json", "Authorization": f"Basic {login}"})
        with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return json.load(response)

    def register(self, user: str, schema_type: str, schema: str) -> int:
        return self.call(user, f"/subjects/{user}-value/versions", {"schemaType": schema_type, "schema": schema})["id"]

    def versions(self, user: str) -> dict[int, Version]:
        return by_id(self.call(user, "/schemas"), user)


class TopicRegistry:
    """Stands in for Confluent's registry on Kafka, by writing and reading that registry's records."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lock = cluster, threading.Lock()
        self.counts: Counter[str] = Counter()

    def append(self, key: object, value: object) -> None:
        errors: list[object] = []
        encoded = [None if it is None else json.dumps(it, separators=(",", ":")).encode() for it in (value, key)]
        self.producer.produce(TOPIC, encoded[0], encoded[1], on_delivery=lambda error, _: errors.append(error))
        self.producer.flush(TIMEOUT)
        assert errors == [None], errors

    def register(self, user: str, schema_type: str, schema: str) -> int:
        """Counts ids in memory, so it is only for the time before the migration."""
        with self.lock:
            if not self.counts:
                create(self.cluster, TOPIC, configs={"cleanup.policy": "compact"})
                self.producer = producer(self.cluster)
                self.append({"keytype": "NOOP", "magic": 0}, None)
            self.counts[user] += 1
            name = {"subject": f"{user}-value", "version": self.counts[user]}
            kind = {} if schema_type == "AVRO" else {"schemaType": schema_type}
            self.append({"keytype": "SCHEMA", **name, "magic": 1},
                        {**name, "id": self.counts.total(), **kind, "schema": schema, "deleted": False})
            return self.counts.total()

    def versions(self, user: str) -> dict[int, Version]:
        latest = {key: value for _, key, value, _ in read(self.cluster, TOPIC).values()}
        rows = [json.loads(value) for key, value in latest.items() if value and json.loads(key)["keytype"] == "SCHEMA"]
        return by_id(rows, user)
