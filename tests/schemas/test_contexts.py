"""Contexts: namespaces for subjects, ids and settings."""

import base64
import json

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from console.pages import read_pages, request
from schemas.rest import Registry, framed, record, referring
from schemas.test_validation import VALUES, accepts
from schemas.tools import failure, success, write
from harness.topics import create_topic, produce


def test_a_context_has_its_own_subjects_references_and_settings(registry):
    registry.register("ctx-part", record("Part", elsewhere="int"))
    registry.register(":.eu:ctx-part", record("Part"))
    whole = record("Whole", part="Part") | referring(Part=("ctx-part", 1))
    inside = registry.call("POST", "/contexts/.eu/subjects/ctx-whole/versions", whole)
    assert (inside["subject"], inside["references"][0]["subject"]) == (":.eu:ctx-whole", ":.eu:ctx-part")
    assert registry.register(":.eu:ctx-whole", whole) == registry.register(":.eu:ctx-same", whole) == inside["id"]
    assert registry.register("ctx-whole", whole) != inside["id"]
    assert "elsewhere" not in registry.get(f"/contexts/eu/schemas/ids/{inside['id']}?format=resolved")["schema"]
    assert registry.refusal("GET", f"/schemas/ids/{inside['id']}").code == 40403
    assert registry.refusal("DELETE", "/subjects/:.eu:ctx-part").code == 42206
    outward = record("Out", part="Part") | referring(Part=(":.:ctx-part", 1))
    assert "default context" in registry.refusal("POST", "/subjects/:.eu:ctx-out/versions", outward).message

    named = [":.eu:ctx-part", ":.eu:ctx-same", ":.eu:ctx-whole"]
    assert registry.get("/contexts/:.eu:/subjects") == registry.get("/subjects?subjectPrefix=:.eu:") == named
    assert registry.get("/subjects?subjectPrefix=ctx-") == ["ctx-part", "ctx-whole"]
    assert registry.get("/subjects?subjectPrefix=:*:ctx-p") == [":.eu:ctx-part", "ctx-part"]
    assert set(named) < set(registry.get("/subjects")) and {".", ".eu"} <= set(registry.get("/contexts"))

    registry.call("PUT", "/contexts/.eu/config", {"compatibility": "NONE"})
    registry.register(":.eu:ctx-same", record("Other"))
    assert registry.refusal("POST", "/subjects/ctx-whole/versions", record("Other")).code == 40901
    registry.call("PUT", "/mode/:.eu:", {"mode": "READONLY"})
    assert registry.refusal("POST", "/subjects/:.eu:ctx-new/versions", record("New")).code == 42205
    registry.register("ctx-new", record("New"))


def test_confluents_serializers_use_a_context_by_its_url(broker):
    where, value = SerializationContext("in-context", MessageField.VALUE), {"n": "x"}
    with SchemaRegistryClient({"url": f"{broker.registry_url}/contexts/.url"}) as client:
        data = AvroSerializer(client, record("InContext", n="string")["schema"])(value, where)
        assert client.get_subjects() == [":.url:in-context-value"]
    for end in ("/contexts/.url", ""):
        with SchemaRegistryClient({"url": broker.registry_url + end}) as client:
            assert AvroDeserializer(client)(data, where) == value


def test_a_copied_id_means_another_schema_in_each_context(new_cluster):
    cluster = new_cluster().start()
    registry = Registry(cluster.brokers[0])
    create_topic(cluster, "_schemas", cleanup_policy="compact")
    versions = [("t-value", 1, record("Default")), (":.a:part", 1, record("Part")), (":.b:u-value", 1, record("B")),
                (":.a:whole", 2, record("Whole", part="Part") | referring(part=("part", 1)))]
    produce(cluster, "_schemas", [
        {"key": json.dumps({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}),
         "value": json.dumps({"subject": subject, "version": 1, "id": schema_id} | body)}
        for subject, schema_id, body in versions])
    for subject, name in [("", "Default"), ("t-value", "Default"), ("absent", "Default"), (":.a:", "Part"),
                          ("u-value", "B")]:
        assert registry.get(f"/schemas/ids/1/schema?subject={subject}")["name"] == name
    assert registry.get("/contexts/.a/subjects/part/versions/1/referencedby") == [2]
    assert registry.get("/contexts") == [".", ".a", ".b"]
    assert registry.register(":.b:new", record("New")) == 3
    registry.erase(":.b:u-value")
    assert registry.get("/schemas/ids/1/schema")["name"] == "Default"

    create_topic(cluster, "v", **VALUES)
    assert not accepts(cluster, "v", {"value": framed(2)})
    assert "another context" in registry.refusal("PUT", "/config/v-value", {"alias": ":.a:whole"}).message
    assert not accepts(cluster, "v", {"value": framed(1)})
    registry.call("PUT", "/config/v-value", {"alias": "t-value"})
    assert accepts(cluster, "v", {"value": framed(1)}) and not accepts(cluster, "v", {"value": framed(2)})
    assert "on 't-value'" in registry.refusal("PUT", "/config/v-value", {"messageIndexes": "DECLARED"}).message
    registry.call("PUT", "/config/t-value", {"alias": "part"})
    assert registry.get("/schemas/ids/1/schema?subject=t-value")["name"] == "Default"

    success(cluster, "features", "downgrade", "schema.version=1")
    for change in [("POST", "/subjects/:.c:s/versions", record("C")), ("PUT", "/config/s", {"alias": "t-value"})]:
        assert "schema.version 2" in registry.refusal(*change).message
    assert registry.register("s", record("C")) == 4


@pytest.mark.long
def test_tools_read_an_id_in_the_context_of_their_topic_or_of_its_copied_alias(new_cluster):
    cluster = new_cluster().start()
    registry = Registry(cluster.brokers[0])
    create_topic(cluster, "_schemas", cleanup_policy="compact")
    subjects = {"plain": "plain-value", "named": ":.a:named-value", "aliased": ":.b:target"}
    copied = [({"keytype": "SCHEMA", "subject": subject, "version": 1},
               {"id": 1} | record("R", **{f"of_{topic}": "int"})) for topic, subject in subjects.items()]
    copied.append(({"keytype": "CONFIG", "subject": "aliased-value"}, {"alias": ":.b:target"}))
    produce(cluster, "_schemas", [{"key": json.dumps(key), "value": json.dumps(value)} for key, value in copied])
    for topic in subjects:
        field = f"of_{topic}"
        assert registry.get(f"/schemas/ids/1/schema?subject={topic}-value")["fields"][0]["name"] == field
        create_topic(cluster, topic)
        write(cluster, topic, [framed(1, b"\2")])
        success(cluster, "produce", topic, json.dumps({field: 2}), "--schema", 1)
        lines = success(cluster, "consume", topic, "--values", "--decode").splitlines()
        assert list(map(json.loads, lines)) == [{field: 1}, {field: 2}]
        shown = next(read_pages(cluster.brokers[0], topic=topic, **{"from": "oldest"}))
        assert [base64.b64decode(each["value"]["schema"]["json"]["base64"]).decode() for each in shown] == lines
    # Such an alias selects only the context of an id.
    assert registry.refusal("GET", "/subjects/aliased-value/versions/latest").code == 40401


def test_tools_write_no_id_that_the_topics_readers_would_misread(cluster, broker, registry):
    order = record("Order", order="long")
    schema_id = registry.register("shop.Order", order)
    for topic, body in [("clashing", record("Other", other="long")), ("agreeing", order)]:
        create_topic(cluster, topic)
        registry.import_id(f":.{topic}:{topic}-value", schema_id, body)
    arguments, cause = ('{"order":9}', "--schema", "shop.Order"), "another context to the readers of clashing-value"
    assert cause in failure(cluster, "produce", "clashing", *arguments)
    status, text = request(broker, "/api/produce", {"topic": "clashing", "value": base64.b64encode(b"{}").decode(),
                                                    "headers": [], "value_schema": {"subject": "shop.Order"}})
    assert status == 400 and cause in text, text
    success(cluster, "produce", "agreeing", *arguments)
    assert success(cluster, "consume", "clashing", "agreeing", "--values", "--decode").split() == ['{"order":9}']


def test_binary_keys_leave_the_other_keys_of_many_topics_decoded(new_cluster):
    cluster = new_cluster().start()
    registry = Registry(cluster.brokers[0])
    keys = [framed(registry.register(name, record(name, decoded="long")), b"\2") for name in "AB"]
    names, admin = [f"t{number}" for number in range(105)], AdminClient({"bootstrap.servers": cluster.bootstrap})
    for created in admin.create_topics([NewTopic(name, 1) for name in names]).values():
        created.result(60)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})

    def decoded(start, keys_of):
        for number, name in enumerate(names):
            for each in keys_of(number):
                producer.produce(name, b"x", each, partition=0)
        assert producer.flush(60) == 0
        return success(cluster, "consume", *names, "--from", start, "--output", "json").count('"decoded"')

    # One unknown id counts once, in however many topics it is.
    timestamp = (1_700_000_000_000).to_bytes(8, "big")
    assert decoded(0, lambda number: [timestamp, keys[number == len(names) - 1]]) == len(names)
    # After too many unknown ids, one that had a schema is still looked up for further topics.
    assert decoded(2, lambda number: [framed(1000 + number), keys[0]]) == len(names)
