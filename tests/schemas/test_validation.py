"""Topics that refuse records without a registered schema id."""

import random
import struct
import uuid

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, ConfigResource

from console.pages import watermarks
from harness import wire
from harness.processes import wait_for
from harness.topics import create_topic
from schemas.rest import Registry, framed, record
from schemas.topics import configure

VALUES = {"vltava.value.schema.validation": "true"}


def accepts(cluster, topic, *records, codec="none"):
    """Whether the broker takes all of these records."""
    errors = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "compression.type": codec, "linger.ms": 1000,
                         "message.max.bytes": 10**7, "batch.size": 10**7})
    for each in records:
        producer.produce(topic, on_delivery=lambda error, _: errors.append(error and error.code()), **each)
    assert producer.flush(60) == 0
    assert not any(errors) or KafkaError.INVALID_RECORD in errors
    return not any(errors)


def record_errors(broker, topic, values):
    with broker.connect(60) as connection:
        def answered():
            reader = connection.call(wire.PRODUCE, 8, wire.produce_body(topic, 0, wire.record_batch(values)))
            reader.take(4 + len(wire.string(topic)) + 8)
            return reader if reader.int16() == KafkaError.INVALID_RECORD else None

        reader = wait_for("a refusal that is not retriable", answered)
    reader.take(struct.calcsize(">qqq"))
    return dict(reader.array(lambda: (reader.int32(), reader.string())))


def test_the_error_names_the_record_and_nothing_of_its_batch_is_written(cluster, broker, registry):
    create_topic(cluster, "named", **VALUES)
    own, other = registry.register("named-value", record("Own")), registry.register("named-key", record("Foreign"))
    assert record_errors(broker, "named", [framed(own), framed(other), framed(own), b"\0\0"]) == {
        1: f"Record 1 of the batch failed schema validation: its value has schema id {other}, which is not registered "
           "under subject 'named-value'.",
        3: "Record 3 of the batch failed schema validation: its value has no schema id.",
    }
    assert "at most 1000" in record_errors(broker, "named", [framed(number) for number in range(1001)])[1000]
    assert watermarks(cluster, "named", 1) == [(0, 0)]
    assert accepts(cluster, "named", {"key": "plain", "value": framed(own)}, {"key": "tombstone"})
    registry.call("DELETE", "/subjects/named-value")
    wait_for("the deletion to apply", lambda: not accepts(cluster, "named", {"value": framed(own)}))
    configure(cluster, "named", {"vltava.value.schema.validation": "false"})
    assert accepts(cluster, "named", {"value": "plain"})


@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_ids_are_found_in_prefixes_and_headers_of_records_of_any_size(cluster, registry, codec):
    topic = f"packed-{codec}"
    create_topic(cluster, topic, **VALUES | {"max.message.bytes": "10000000"})
    registered = registry.call("POST", f"/subjects/{topic}-value/versions", record("Packed"))
    header = {"other": "x" * 40, "__value_schema_id": b"\1" + uuid.UUID(registered["guid"]).bytes}
    sizes = random.Random(1).choices([0, 10, 3000, 150_000], k=30)
    good = [each for size in sizes for each in ({"value": framed(registered["id"], b"x" * size)},
                                                {"value": b"x" * size, "headers": header})]
    assert accepts(cluster, topic, *good, codec=codec)
    unknown = {"value": framed(registered["id"], b"x" * 150_000), "headers": {"__value_schema_id": b"\1" * 17}}
    assert not accepts(cluster, topic, *good, unknown, codec=codec)


def test_keys_and_values_each_have_their_strategy(cluster, registry):
    create_topic(cluster, "mixed", **VALUES | {
        "vltava.key.schema.validation": "true", "vltava.key.subject.name.strategy": "RecordNameStrategy",
        "vltava.value.subject.name.strategy": "TopicRecordNameStrategy"})
    key = framed(registry.register("mix.Key", record("mix.Key")))
    events = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; package mix; message A {} message B {}'}
    value = framed(registry.register("mixed-mix.B", events))
    assert accepts(cluster, "mixed", {"key": key, "value": value})
    assert not accepts(cluster, "mixed", {"key": value, "value": value})
    assert not accepts(cluster, "mixed", {"key": key, "value": key})


def test_a_broker_without_a_listener_accepts_a_new_schema_at_once(new_cluster):
    cluster = new_cluster(2, separate_controller=True, default_replication_factor="2")
    del cluster.brokers[1].settings["vltava.schema.registry.listener"]
    create_topic(cluster.start(), "spread", 2, **VALUES)
    for field in "abc":
        schema_id = Registry(cluster.brokers[0]).register("spread-value", record("R", field))
        for partition in (0, 1):
            assert accepts(cluster, "spread", {"value": framed(schema_id), "partition": partition})
            assert not accepts(cluster, "spread", {"value": framed(schema_id + 1), "partition": partition})


def test_a_guid_stands_for_every_id_that_its_schema_was_imported_with(new_cluster):
    cluster = new_cluster().start()
    registry = Registry(cluster.brokers[0])
    registry.call("PUT", "/mode", {"mode": "IMPORT"})
    for schema_id, topic in enumerate(["first", "second"], 1):
        create_topic(cluster, topic, **VALUES)
        guid = registry.call("POST", f"/subjects/{topic}-value/versions", record("R") | {"id": schema_id})["guid"]
        assert accepts(cluster, topic, {"value": "x", "headers": {"__value_schema_id": b"\1" + uuid.UUID(guid).bytes}})


@pytest.mark.parametrize("part", ["key", "value"])
def test_confluents_names_configure_validation(cluster, registry, part):
    topic, strategy = f"confluent-{part}s", "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy"
    configs = {f"confluent.{part}.schema.validation": "true", f"confluent.{part}.subject.name.strategy": strategy}
    create_topic(cluster, topic, **configs)
    assert accepts(cluster, topic, {part: framed(registry.register(f"{topic}-ByRecord", record("ByRecord")))})
    assert not accepts(cluster, topic, {part: framed(registry.register(f"{topic}-{part}", record("ByTopic")))})
    admin, resource = AdminClient({"bootstrap.servers": cluster.bootstrap}), ConfigResource("topic", topic)
    described = admin.describe_configs([resource])[resource].result(60)
    assert {name: entry.value for name, entry in described.items() if name.startswith("confluent.")} == configs
    with pytest.raises(KafkaException, match="set only one"):
        configure(cluster, topic, {f"vltava.{part}.schema.validation": "false"})
