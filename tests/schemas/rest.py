"""The registry's REST API without a client library, and small schemas to send to it."""

import http.client
import json
import ssl
from contextlib import closing
from typing import Any

from harness.processes import Broker

#: The long session keeps a broker on a busy machine from being fenced. A killed one is noticed at once anyway.
SETTINGS = {
    "vltava_schema_registry_listener": "127.0.0.1:0",
    "broker_session_timeout_ms": "30000",
    "offsets_topic_num_partitions": "1",
    "transaction_state_log_num_partitions": "1",
}


class Refused(Exception):
    def __init__(self, code: int, message: str) -> None:
        super().__init__(code, message)
        self.code, self.message = code, message


class Registry:
    """The registry of one broker, as one user. It follows the broker through restarts."""

    def __init__(self, broker: Broker, tls: ssl.SSLContext | None = None, **headers: str) -> None:
        self.broker, self.tls, self.headers = broker, tls, headers

    def call(self, method: str, path: str, body: object = None) -> Any:
        address = self.broker.registry_url.partition("//")[2]
        connection = (http.client.HTTPSConnection(address, timeout=90, context=self.tls) if self.tls
                      else http.client.HTTPConnection(address, timeout=90))
        with closing(connection):
            data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
            connection.request(method, path, data, self.headers)
            response = connection.getresponse()
            answer = json.load(response)
        assert response.headers["content-type"] == self.headers.get("accept", "application/vnd.schemaregistry.v1+json")
        if response.status != 200:
            assert str(answer["error_code"]).startswith(str(response.status))
            raise Refused(answer["error_code"], answer["message"])
        return answer

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def refusal(self, method: str, path: str, body: object = None) -> Refused:
        try:
            answer = self.call(method, path, body)
        except Refused as refused:
            return refused
        raise AssertionError(f"{method} {path} succeeded: {answer}")

    def register(self, subject: str, body: dict[str, Any]) -> int:
        return self.call("POST", f"/subjects/{subject}/versions", body)["id"]

    def import_id(self, subject: str, schema_id: int, body: dict[str, Any]) -> dict[str, Any]:
        self.call("PUT", f"/mode/{subject}", {"mode": "IMPORT"})
        return self.call("POST", f"/subjects/{subject}/versions", body | {"id": schema_id})

    def erase(self, subject: str) -> None:
        self.call("DELETE", f"/subjects/{subject}")
        self.call("DELETE", f"/subjects/{subject}?permanent=true")


def record(name: str, *optional: str, **required: object) -> dict[str, Any]:
    """A request with an Avro record. The optional fields are numbers with a default."""
    fields: list[object] = [{"name": field, "type": kind} for field, kind in required.items()]
    fields += [{"name": field, "type": "long", "default": 0} for field in optional]
    return {"schema": json.dumps({"type": "record", "name": name, "fields": fields})}


def framed(schema_id: int, payload: bytes = b"") -> bytes:
    return b"\0" + schema_id.to_bytes(4, "big") + payload


def referring(**targets: tuple[str, int]) -> dict[str, Any]:
    """The references of a request: a subject and a version for each name."""
    return {"references": [{"name": name, "subject": subject, "version": version}
                           for name, (subject, version) in targets.items()]}
