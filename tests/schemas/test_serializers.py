"""The serializers of Python, JavaScript and Go write all formats with references, and read each other's records."""

import base64
import importlib
import json
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient, header_schema_id_serializer
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict

from console.pages import read_pages
from schemas.rest import record
from schemas.topics import read
from harness.topics import create_topic, produce

HERE = Path(__file__).parent
VALIDATED = {"vltava.value.schema.validation": "true"}
#: The files' extension, and the name of the reference.
FORMATS = {"AVRO": ("avsc", "shop.Customer"), "PROTOBUF": ("proto", "customer.proto"),
           "JSON": ("json", "customer.json")}


def in_python(url, order_class, request):
    kind, context = request["format"], SerializationContext(request["topic"], MessageField.VALUE)
    with SchemaRegistryClient({"url": url}) as client:
        if data := base64.b64decode(request.get("data", "")):
            if kind == "PROTOBUF":
                return MessageToDict(ProtobufDeserializer(order_class, {}, client)(data, context))
            if kind == "JSON":
                return JSONDeserializer(None, schema_registry_client=client)(data, context)
            return AvroDeserializer(client)(data, context)
        if kind == "PROTOBUF":
            return base64.b64encode(ProtobufSerializer(order_class, client)(order_class(**request["value"]), context))
        name = request["reference"]
        version = client.register_schema_full_response(name, Schema(request["part"], kind)).version
        schema = Schema(request["whole"], kind, [SchemaReference(name, name, version)])
        serializer = AvroSerializer(client, schema) if kind == "AVRO" else JSONSerializer(schema, client)
        return base64.b64encode(serializer(request["value"], context))


@contextmanager
def in_process(*command):
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        def ask(request):
            print(json.dumps(request), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        yield ask
        process.kill()


@pytest.fixture(scope="module")
def languages(broker, tmp_path_factory):
    """For each language, a function that encodes a request's `value` or decodes its `data`, in Base64."""
    built, url = tmp_path_factory.mktemp("built"), broker.registry_url
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", f"--python_out={built}", "--include_imports",
                    f"-o{built}/descriptors", "customer.proto", "order.proto"], cwd=HERE / "shop", check=True)
    subprocess.run(["go", "build", "-buildvcs=false", "-o", built, "./serializers"], cwd=HERE / "go", check=True)
    sys.path.append(str(built))
    order_class = importlib.import_module("order_pb2").Order
    script = Path(os.environ["NODE_SERIALIZERS"]) / "serializers.js"
    with in_process("node", script, url, built / "descriptors") as node, in_process(built / "serializers", url) as go:
        yield {"python": lambda request: in_python(url, order_class, request), "javascript": node, "go": go}


@pytest.mark.long(except_ids=["AVRO-python", "PROTOBUF-go", "JSON-javascript"])
@pytest.mark.parametrize("first", ["python", "javascript", "go"])
@pytest.mark.parametrize("kind", FORMATS)
def test_each_language_reads_all_records_whichever_registers_first(cluster, broker, registry, languages, kind, first):
    topic, (extension, reference) = f"{first}-{kind}", FORMATS[kind]
    create_topic(cluster, topic, **VALIDATED)
    request = {"format": kind, "topic": topic, "reference": reference,
               "part": (HERE / f"shop/customer.{extension}").read_text(),
               "whole": (HERE / f"shop/order.{extension}").read_text()}
    orders = {name: {"number": -len(name), "customer": {"name": f"Žofie of {name}"}, "items": {"tea": 2}}
              for name in (first, *languages)}
    encoded = [languages[name](request | {"value": order}) for name, order in orders.items()]
    produce(cluster, topic, [{"value": base64.b64decode(data)} for data in encoded])

    stored = [base64.b64encode(message.value()).decode() for message in read(cluster, topic)]
    for name, language in languages.items():
        assert [language(request | {"data": data}) for data in stored] == list(orders.values()), name
    assert in_console(broker, topic) == list(orders.values())
    latest = registry.get(f"/subjects/{topic}-value/versions/latest")
    assert latest["version"] == 1, "the three spellings are one schema"
    assert latest["id"] in registry.get(f"/subjects/{reference}/versions/1/referencedby")


def test_a_guid_in_a_header_names_the_schema(cluster, broker):
    create_topic(cluster, "guid", **VALIDATED)
    context = SerializationContext("guid", MessageField.VALUE, [])
    settings, wanted = {"url": broker.registry_url}, {"n": "hello"}
    with SchemaRegistryClient(settings) as writer, SchemaRegistryClient(settings) as reader:
        in_header = {"schema.id.serializer": header_schema_id_serializer}
        value = AvroSerializer(writer, record("ByGuid", n="string")["schema"], conf=in_header)(wanted, context)
        assert value == b"\x0ahello" and AvroDeserializer(reader)(value, context) == wanted
    produce(cluster, "guid", [{"value": value, "headers": context.headers}])
    assert in_console(broker, "guid") == [wanted]


def in_console(broker, topic):
    records = [each for page in read_pages(broker, topic=topic, **{"from": "oldest"}) for each in page]
    return [json.loads(base64.b64decode(each["value"]["schema"]["json"]["base64"])) for each in records]
