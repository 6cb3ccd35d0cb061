"""`vltava schemas`, and schemas in `produce` and `consume`."""

import io
import json
import uuid
from datetime import UTC, datetime
from decimal import Decimal

import fastavro
import pytest

from harness.secure import SecureCluster
from harness.topics import produce
from schemas import topics
from schemas.rest import framed, record, referring
from schemas.tools import attempt, failure, success, write

WITH_REFERENCE = {
    "avsc": ("Id", record("Id", n="long")["schema"], record("Order", id="Id")["schema"]),
    "proto": ("id.proto", 'syntax = "proto3"; message Id { int64 n = 1; }',
              'syntax = "proto3"; import "id.proto"; message Order { Id id = 1; }'),
    "json": ("id.json", '{"properties": {"n": {"type": "integer"}}}', '{"properties": {"id": {"$ref": "id.json"}}}'),
}


def rows(cluster, *arguments, **options):
    return json.loads(success(cluster, "schemas", *arguments, "-o", "json", **options))


def consumed(cluster, *arguments):
    return [json.loads(line) for line in success(cluster, "consume", *arguments, "-o", "json").splitlines()]


def test_the_life_of_a_subject(cluster):
    subject, first, breaking = "life/of a:subject", record("Life")["schema"], record("Life", age="int")["schema"]
    assert rows(cluster, "check", subject, "-", lines=first)[0]["compatible"]
    [registered] = rows(cluster, "register", subject, "-", lines=first)
    for command in ("check", "register"):
        assert "'age': the field has no default" in failure(cluster, "schemas", command, subject, "-", lines=breaking)
    assert rows(cluster, "compatibility", subject, "forward")[0]["compatibility"] == "FORWARD"
    [second] = rows(cluster, "register", subject, "-", lines=breaking)
    assert rows(cluster, "check", subject, "-", lines="// Registered already.\n" + first)[0]["compatible"]
    assert rows(cluster, "list", subject) == [registered, second] and second in rows(cluster, "list")
    for selection in ([subject, "--version", 1], ["--id", registered["id"]]):
        assert json.loads(success(cluster, "schemas", "get", *selection)) == json.loads(first)
    assert rows(cluster, "delete", subject, "--version", "latest", "--permanent")[0]["versions"] == [2]
    success(cluster, "schemas", "delete", subject)
    assert registered | {"deleted": True} in rows(cluster, "list", "--deleted")
    assert json.loads(success(cluster, "schemas", "get", subject, "--version", 1, "--deleted")) == json.loads(first)
    success(cluster, "schemas", "delete", subject, "--permanent")
    assert "no schema with the id" in failure(cluster, "schemas", "get", "--id", registered["id"])
    for text, cause in {'{"type": "string"}': "add --type", "": "is empty", '{"fields": []}': "is missing"}.items():
        assert cause in failure(cluster, "schemas", "register", subject, "-", lines=text)


@pytest.mark.long(except_ids=["avsc"])
@pytest.mark.parametrize("extension", WITH_REFERENCE)
def test_records_are_encoded_decoded_and_searched(cluster, tmp_path, extension):
    topic, file, (name, inner, outer) = f"cli-{extension}", tmp_path / f"order.{extension}", WITH_REFERENCE[extension]
    file.write_text(outer + "\r\n", encoding="utf-16")
    success(cluster, "schemas", "register", f"{topic}-key", "-", lines=inner)
    [registered] = rows(cluster, "register", f"{topic}-value", file, "--reference", f"{name}={topic}-key")
    first, second = ({"id": {"n": 2**63 - less}} for less in (1, 2))
    success(cluster, "produce", topic, "--key-schema", "--key", '{"n": 1}', "--schema", json.dumps(first))
    error = failure(cluster, "produce", topic, "--schema", lines=json.dumps(second) + '\n\nnull\n{"id": {"n": 0.5}}')
    assert "line 4" in error and "field id.n" in error
    assert [each["value"] for each in consumed(cluster, topic)] == [first, second, None]
    [found] = consumed(cluster, topic, "--where", f"id.n={2**63 - 2}")
    assert (found["offset"], found["value_schema_id"]) == (1, registered["id"])
    table = success(cluster, "consume", topic, "--where-key", "n=1")
    assert table.split()[2:] == ['{"n":1}', '{"id":{"n":9223372036854775807}}']
    stored = topics.read(cluster, topic)[0].value()
    assert success(cluster, "consume", topic, "-n", 1, "--format", "%v{hex}") == stored.hex()
    assert "value_schema_id" not in consumed(cluster, topic, "--raw")[0]

    decoded, raw = (success(cluster, "consume", topic, "-o", "json", *options) for options in ([], ["--raw"]))
    replay = ("produce", f"{topic}-copy", "--input", "json")
    assert "--raw" in failure(cluster, *replay, lines=decoded)
    success(cluster, *replay, lines=raw)
    success(cluster, *replay, "--key-schema", f"{topic}-key", "--schema", f"{topic}-value", lines=decoded)
    original, copy = ([(it.key(), it.value()) for it in topics.read(cluster, name)] for name in (topic, replay[1]))
    assert copy == original * 2


def test_logical_types_equal_fastavros_also_with_the_id_in_a_header(cluster, registry):
    topic = "cli-logical"
    body = record("Exact", price={"type": "bytes", "logicalType": "decimal", "precision": 25, "scale": 3},
                  at={"type": "long", "logicalType": "timestamp-micros"}, raw=["null", "bytes"])
    schema_id, payload = registry.register(f"{topic}-value", body), io.BytesIO()
    shown = {"price": "-1234567890123456789012.340", "at": "1969-12-31T23:59:59.000001Z", "raw": "\0\xff"}
    native = {"price": Decimal(shown["price"]), "at": datetime(1969, 12, 31, 23, 59, 59, 1, UTC), "raw": b"\0\xff"}
    fastavro.schemaless_writer(payload, json.loads(body["schema"]), native)
    success(cluster, "produce", topic, json.dumps(shown), "--schema", f"{topic}-value:1")
    assert topics.read(cluster, topic)[0].value() == framed(schema_id, payload.getvalue())
    guid = uuid.UUID(registry.get(f"/subjects/{topic}-value/versions/1")["guid"])
    write(cluster, topic, [payload.getvalue()], {"__value_schema_id": b"\1" + guid.bytes})
    assert [each["value"] for each in consumed(cluster, topic)] == [shown, shown]


def test_a_bad_record_is_shown_as_bytes_or_stops_a_group_before_it(cluster, registry):
    topic, schema_id = "cli-bad", registry.register("cli-bad-value", {"schema": '"long"'})
    success(cluster, "produce", topic, "1", "--schema")
    write(cluster, topic, [framed(schema_id, b"\xff"), framed(2**31 - 1), framed(schema_id, b"\4")])
    done = attempt(cluster, "consume", topic)
    assert (done.returncode, len(done.stdout.splitlines()), done.stderr.count("cannot decode the value")) == (0, 4, 2)
    assert "at 0:1" in failure(cluster, "consume", topic, "--decode", "--group", topic)
    assert consumed(cluster, topic, "--group", topic, "-n", 1)[0]["offset"] == 1


def test_a_cluster_without_a_registry_shows_bytes(new_cluster, broker, registry):
    bare = new_cluster(vltava_schema_registry_listener="").start()
    registry.register("elsewhere-value", {"schema": '"long"'})
    assert "--schema-registry URL" in failure(bare, "schemas", "list")
    success(bare, "produce", "elsewhere", "1000", "--schema", "--schema-registry", broker.registry_url)
    assert consumed(bare, "elsewhere")[0]["value_encoding"] == "hex"
    assert consumed(bare, "elsewhere", "--set", f"schema.registry.url={broker.registry_url}")[0]["value"] == 1000


def test_the_kafka_login_also_serves_the_registry(new_cluster, tmp_path):
    secured = new_cluster(kind=SecureCluster).start()
    login = ["--command-config", secured.access("admin").write(tmp_path / "client.properties")]
    success(secured, "schemas", "register", "secret-value", "-", *login, lines='"long"')
    success(secured, "produce", "secret", "7", "--schema", *login)
    assert consumed(secured, "secret", *login)[0]["value"] == 7
    wrong = ["--set", "basic.auth.user.info=admin:wrong"]
    assert "40101" in failure(secured, "consume", "secret", "--where", ".=7", *login, *wrong)
    plain = secured.brokers[0].registry_url.replace("https:", "http:")
    assert "write https://" in failure(secured, "schemas", "list", "--schema-registry", plain, *login)


def test_a_direct_reference_wins_over_an_indirect_one_with_its_name(cluster, registry):
    def register(subject, text, **targets):
        imports = "".join(f'import "{name}";' for name in targets)
        body = {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; {imports} {text}'}
        return registry.register(subject, body | referring(**targets))

    register("base", "message Old {}")
    register("base", "message Old {} message New { int32 n = 1; }")
    register("middle", "message Middle { Old old = 1; }", base=("base", 1))
    targets = [("middle", ("middle", 1)), ("base", ("base", 2))]
    for topic, order in (("last", targets), ("first", targets[::-1])):
        schema_id = register(f"{topic}-value", "message Top { New new = 1; Middle middle = 2; }", **dict(order))
        write(cluster, topic, [framed(schema_id, bytes([0, 10, 2, 8, 5]))])
        assert [each["value"] for each in consumed(cluster, topic)] == [{"new": {"n": 5}}]


def test_only_global_changes_the_level_of_all_subjects(new_cluster):
    cluster = new_cluster().start()
    assert "the subject is empty" in failure(cluster, "schemas", "compatibility", "", "NONE")
    assert "use --global" in attempt(cluster, "schemas", "compatibility", "FULL").stderr
    assert rows(cluster, "compatibility", "--global") == [{"compatibility": "BACKWARD"}]
    assert rows(cluster, "compatibility", "--global", "FULL") == [{"compatibility": "FULL"}]


def test_usual_mistakes_get_advice(cluster, registry):
    registry.register("advised-value", {"schemaType": "JSON", "schema": "{}"})
    success(cluster, "topics", "create", "advised", "--config", "vltava.value.schema.validation=true")
    for options in ([], ["--transactional-id", "advised"]):
        error = failure(cluster, "produce", "advised", "{}", *options)
        assert "its value has no schema id" in error and "needs --schema" in error
    success(cluster, "topics", "create", "keyed", "--config", "cleanup.policy=compact")
    error = failure(cluster, "produce", "keyed", "v")
    assert "without key" in error and "--schema" not in error
    for text in ('{"type": "int",\n}', '["int",\n]'):
        assert "trailing comma before line 2 column 1" in failure(cluster, "schemas", "register", "s", "-", lines=text)
    assert "schemas register" in failure(cluster, "produce", "advised", "--schema", '{"type": "object"}')
    assert "did you mean advised-value" in failure(cluster, "schemas", "get", "advised")
    success(cluster, "produce", "advised", "--schema", '{"type": "click"}')
    for path, is_unknown in {"type": False, "value.type": False, "value.kind": True}.items():
        assert ("has the field" in attempt(cluster, "consume", "advised", "--where", f"{path}=x").stderr) == is_unknown


def test_binary_keys_cause_few_lookups_and_no_failure(new_cluster):
    cluster = new_cluster().start()
    success(cluster, "schemas", "register", "s", "-", lines='"double"')
    produce(cluster, "longs", [{"key": (number << 24).to_bytes(8), "value": "v"} for number in range(1, 301)])
    assert len(consumed(cluster, "longs", "--decode")) == 300
    assert 'registry_request_duration_seconds_count{status="404"} 100\n' in cluster.brokers[0].get("/metrics", 60)[1]


@pytest.mark.parametrize("mode", ["READONLY", "IMPORT"])
def test_check_agrees_with_register_in_a_mode_that_refuses_new_schemas(cluster, registry, mode):
    registry.register(mode, record("R"))
    for subject in (mode, f"{mode}-empty"):
        registry.call("PUT", f"/mode/{subject}?force=true", {"mode": mode})
        for command in ("check", "register"):
            assert "mode" in failure(cluster, "schemas", command, subject, "-", lines=record("R", "a")["schema"])
    for command in ("check", "register"):
        success(cluster, "schemas", command, mode, "-", lines=record("R")["schema"])
