"""Confluent's console producers and consumers."""

import json
import subprocess

import pytest

from harness.processes import binary, free_ports
from schemas.rest import framed
from schemas.tools import write
from schemas.topics import read

STRINGS = "org.apache.kafka.common.serialization.String"
PAYMENT = json.dumps({"type": "record", "name": "Payment", "namespace": "shop", "fields": [
    {"name": "note", "type": ["null", "string"]},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2}},
]})


@pytest.fixture
def tool(broker, request):
    """Runs `kafka-<name>` on a topic of the test."""
    topic = request.node.name.replace("[", "-").rstrip("]")[:60]

    def run(name, *properties, options="", lines=""):
        pairs = [f"schema.registry.url={broker.registry_url}", *properties]
        command = [binary(), f"kafka-{name}", "--bootstrap-server", broker.address, "--topic", topic, *options.split(),
                   *(word for pair in pairs for word in ("--property", pair))]
        return subprocess.run(command, input=lines, capture_output=True, text=True, timeout=120, check=False)

    run.topic = topic
    return run


def first(count):
    return f"--partition 0 --offset earliest --max-messages {count}"


def test_avro_is_in_the_json_encoding_of_its_specification(tool, cluster, registry):
    # The total is the two bytes 0x31 0x32, not the number 12.
    line = '7|{"note":{"string":"x"},"day":3,"total":"12"}\n'
    done = tool("avro-console-producer", f"value.schema={PAYMENT}", 'key.schema="long"', "parse.key=true",
                "key.separator=|", lines=line + "\n8|null\n")
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    schema_id = registry.get(f"/subjects/{tool.topic}-value/versions/1")["id"]
    stored = [message.value() for message in read(cluster, tool.topic)]
    assert stored == [framed(schema_id, b"\x02\x02x\x06\x0412"), None]
    done = tool("avro-console-consumer", "print.key=true", "key.separator=|", options=first(2))
    assert done.stdout == line + "8|null\n"
    done = tool("avro-console-consumer", "print.schema.ids=true", options=first(1))
    assert done.stdout.endswith(f"}}\t{schema_id}\n")


@pytest.mark.parametrize(("name", "schema"), [
    ("protobuf", 'syntax = "proto3"; message Visit { string page = 1; }'),
    ("json-schema", '{"type": "object", "properties": {"page": {"type": "string"}}}'),
], ids=["protobuf", "json"])
def test_the_other_formats_and_plain_keys(tool, name, schema):
    done = tool(f"{name}-console-producer", f"value.schema={schema}", "parse.key=true",
                f"key.serializer={STRINGS}Serializer", lines='a\t{"page": "/home"}\nb\t{"page": 1}\n')
    assert done.returncode == 1 and "line 2: cannot encode the value" in done.stderr, done.stderr
    done = tool(f"{name}-console-consumer", "print.key=true", options=first(1))
    assert done.returncode == 1 and "key.deserializer" in done.stderr, done.stderr
    done = tool(f"{name}-console-consumer", "print.key=true", f"key.deserializer={STRINGS}Deserializer",
                options=first(1))
    assert done.stdout == 'a\t{"page":"/home"}\n'


def test_the_producer_selects_a_schema(tool, cluster, registry):
    def produce(*properties):
        return tool("avro-console-producer", *properties, lines='{"note":null,"day":0,"total":"a"}\n')

    assert "set --property value.schema" in produce().stderr
    assert produce(f"value.schema={PAYMENT}", "auto.register=false").returncode == 1
    strategy = "value.subject.name.strategy=io.confluent.kafka.serializers.subject.TopicRecordNameStrategy"
    assert produce(f"value.schema={PAYMENT}", strategy).returncode == 0
    schema_id = registry.get(f"/subjects/{tool.topic}-shop.Payment/versions/1")["id"]
    assert produce(f"value.schema.id={schema_id}").returncode == 0
    assert [message.value()[:5] for message in read(cluster, tool.topic)] == [framed(schema_id)] * 2


def test_a_bad_record_can_be_skipped_but_an_outage_consumes_nothing(tool, cluster):
    tool("avro-console-producer", 'value.schema="int"', lines="1\n")
    write(cluster, tool.topic, [b"plain"])
    tool("avro-console-producer", 'value.schema="int"', lines="3\n")
    options = f"--from-beginning --group {tool.topic} --skip-message-on-error --max-messages 3"
    done = tool("avro-console-consumer", f"schema.registry.url=http://127.0.0.1:{free_ports(1)[0]}", options=options)
    assert (done.returncode, done.stdout) == (1, "")
    assert tool("avro-console-consumer", options=options).stdout == "1\n3\n"
