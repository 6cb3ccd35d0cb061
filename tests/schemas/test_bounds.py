"""What requests can make a broker hold in memory."""

import http.client
import json
import re
from contextlib import ExitStack, closing

import pytest

from harness.processes import wait_for
from schemas.rest import Registry, record


def test_json_within_a_string_does_not_escape_the_limit_on_depth(registry):
    contract = {"metadata": {"a": {"$serde_json::private::RawValue": "[" * 127 + "]" * 127}}}
    assert "reserved" in registry.refusal("POST", "/subjects/nested/versions", record("Nested") | contract).message
    assert "reserved" in registry.refusal("PUT", "/config/nested", contract).message


def test_metadata_counts_with_its_size_in_memory(new_cluster):
    registry = Registry(new_cluster().start().brokers[0])
    small, large = (record("R") | {"metadata": {"a": [{"": 0}] * count}} for count in (1000, 5000))
    assert "10000 JSON values" in registry.refusal("POST", "/subjects/s/versions", large).message
    registry.register("s", small)
    assert registry.get("/subjects") == ["s"]
    metrics = registry.broker.get("/metrics", 60)[1]
    assert int(re.search(r"\nvltava_schema_registry_schema_bytes (\d+)", metrics)[1]) > 500_000


@pytest.mark.long
def test_only_eight_large_lists_wait_for_their_readers(new_cluster):
    registry = Registry(new_cluster().start().brokers[0])
    # Together they exceed the buffers of a socket.
    for subject in "abcdefghijkl":
        registry.register(subject, {"schemaType": "JSON", "schema": json.dumps({"title": "x" * 10**6})})

    def status(stack):
        connection = http.client.HTTPConnection(registry.broker.registry_url.partition("//")[2], timeout=90)
        stack.enter_context(closing(connection)).request("GET", "/schemas")
        return stack.enter_context(connection.getresponse()).status

    with ExitStack() as unread:
        assert [status(unread) for _ in range(9)] == [200] * 8 + [429]
        assert len(registry.get("/schemas?limit=1")) == 1
    with ExitStack() as unread:
        wait_for("the closed connections to release their lists", lambda: status(unread) == 200)
