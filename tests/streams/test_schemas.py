"""The codecs for registered schemas, with a registry that is apart from the application's cluster."""

import uuid

import pytest

from harness.processes import Cluster, wait_for
from schemas.rest import SETTINGS, Registry, framed, record


@pytest.fixture
def registry(tmp_path):
    cluster = Cluster(tmp_path / "registry", 1, **SETTINGS)
    try:
        yield Registry(cluster.start().brokers[0])
    finally:
        cluster.destroy()


def test_all_formats_are_read_and_a_failing_registry_makes_no_dead_letters(topics, start, registry):
    topics.create("payments", "balances", "bad-payments", partitions=1)
    # The id means another schema in the default context.
    avro = registry.register("other", record("Other", other="int", cents="int"))
    registry.import_id(":.eu:payments-value", avro, record("Payment", "extra", cents="int"))
    message = "message P { optional int64 cents = 1; }"
    protobuf = registry.register("proto", {"schemaType": "PROTOBUF", "schema": message})
    registry.register("json", {"schemaType": "JSON", "schema": "{}"})
    header = {"__value_schema_id": b"\1" + uuid.UUID(registry.get("/subjects/json/versions/1")["guid"]).bytes}
    records = [{"value": framed(avro, b"\2\0")}, {"value": framed(999)}, {"value": framed(protobuf, b"\0\x08\2")},
               {"value": b'{"cents": 4}', "headers": header}]
    topics.write("payments", [{"key": "ann", **each} for each in records])

    url, settings = registry.broker.registry_url, {"errors_dead_letter_queue_topic_name": "bad-payments"}
    assert "schema registry error 404" in start("schemas", schema_registry_url=f"{url}/wrong", **settings).failure()
    program = start("schemas", schema_registry_url=url, **settings)
    wait_for("all payments", lambda: program.assert_running() or topics.committed("balances").get("payments") == 4, 120)
    program.stop()
    last = topics.read("balances")[-1]
    assert last.value() == framed(registry.get("/subjects/balances-value/versions/1")["id"], bytes([2 * 7]))
    assert not last.headers()
    assert [letter.value() for letter in topics.read("bad-payments")] == [framed(999)]
