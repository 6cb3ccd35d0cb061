"""The REST API on one broker."""

import json
import socket
from importlib.resources import files

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from schemas.rest import Registry, record, referring


def test_responses_and_errors_have_the_media_type_that_the_client_accepts(registry):
    plain = Registry(registry.broker, accept="application/json")
    assert plain.get("/config/") == registry.get("/config")
    assert plain.refusal("GET", "/no/such/route").code == 404


def test_equal_schemas_share_an_id_however_they_are_written(registry):
    first = registry.register("same-a", {"schema": '{"type": "string"}'})
    assert registry.register("same-a", {"schema": '"string"', "schemaType": None, "references": None}) == first
    assert registry.register("same%2Fb", {"schema": '"string"', "id": -1, "version": 0}) == first
    assert registry.get("/subjects/?subjectPrefix=same") == ["same-a", "same/b"]
    assert registry.get("/subjects?subjectPrefix=:*:same&offset=1&limit=-1") == ["same/b"]
    assert {"subject": "same/b", "version": 1} in registry.get(f"/schemas/ids/{first}/versions")
    latest = registry.get("/subjects/:.:same-a/versions/latest")
    assert (latest["version"], latest["schema"]) == (1, '"string"')
    assert registry.get(f"/schemas/guids/{latest['guid']}") == registry.get(f"/schemas/ids/{first}")
    assert registry.get("/subjects/same-a/versions/1/schema") == "string"


def test_normalization_by_parameter_or_config_ignores_the_order_of_keys(registry):
    one = {"schemaType": "JSON", "schema": '{"type": "string", "minLength": 1, "title": "N"}'}
    other = {"schemaType": "JSON", "schema": '{"title": "N", "type": "string", "minLength": 1}'}
    first = registry.call("POST", "/subjects/normal/versions?normalize=True", one)["id"]
    assert registry.refusal("POST", "/subjects/normal", other).code == 40403
    assert registry.call("POST", "/subjects/normal?normalize=true", other)["id"] == first
    registry.call("PUT", "/config/normal", {"normalize": True})
    assert registry.register("normal", other) == first


@pytest.mark.parametrize("level, accepted", [
    ("NONE", "adds drops retypes"), ("BACKWARD", "drops retypes"), ("FORWARD", "adds retypes"), ("FULL", "retypes"),
    ("BACKWARD_TRANSITIVE", "drops"), ("FORWARD_TRANSITIVE", "adds"), ("FULL_TRANSITIVE", ""),
])
def test_each_level_refuses_its_changes_and_names_the_field(registry, level, accepted):
    registry.call("PUT", f"/config/{level}", {"compatibility": "none"})
    old = [{"name": "kept", "type": "int"}, {"name": "reused", "type": "string", "default": ""}]
    registry.register(level, {"schema": json.dumps({"type": "record", "name": "R", "fields": old})})
    registry.register(level, record("R", kept="int"))
    assert registry.call("PUT", f"/config/{level}", {"compatibility": level}) == {"compatibility": level}
    for change, field, body in [("adds", "added", record("R", kept="int", added="int")), ("drops", "kept", record("R")),
                                ("retypes", "reused", record("R", "reused", kept="int"))]:
        verdict = registry.call("POST", f"/compatibility/subjects/{level}/versions?verbose=true", body)
        assert verdict["is_compatible"] == (change in accepted), (change, verdict)
        if change not in accepted:
            refused = registry.refusal("POST", f"/subjects/{level}/versions", body)
            assert refused.code == 40901 and field in refused.message and field in verdict["messages"][0]
    assert registry.call("DELETE", f"/config/{level}") == {"compatibilityLevel": level}
    assert registry.get(f"/config/{level}?defaultToGlobal=true") == {"compatibilityLevel": "BACKWARD"}


def test_a_changed_logical_type_is_refused_but_can_be_stored(registry):
    def at(unit):
        return record("Order", at={"type": "long", "logicalType": f"timestamp-{unit}"} if unit else "long")

    registry.register("units", at("millis"))
    refused = registry.refusal("POST", "/subjects/units/versions", at("micros"))
    assert refused.code == 40901 and "'at': the logical type is timestamp-micros in the new schema" in str(refused)
    registry.register("units", at(None))
    registry.call("PUT", "/config/units", {"compatibility": "BACKWARD_TRANSITIVE"})
    assert registry.refusal("POST", "/subjects/units/versions", at("micros")).code == 40901
    registry.call("PUT", "/config/units", {"compatibility": "NONE"})
    stored = registry.register("units", at("micros"))
    registry.call("PUT", "/config/units", {"compatibility": "FULL_TRANSITIVE"})
    assert registry.register("units", at("micros")) == stored


def test_soft_deletion_keeps_the_id_and_permanent_deletion_retires_it(registry):
    first, second = (registry.register("gone", record("Gone", field)) for field in "ab")
    assert registry.refusal("DELETE", "/subjects/gone/versions/2?permanent=true").code == 40407
    assert registry.call("DELETE", "/subjects/gone/versions/latest") == 2
    assert registry.refusal("DELETE", "/subjects/gone/versions/2").code == 40406
    assert registry.refusal("GET", "/subjects/gone/versions/2").code == 40402
    assert registry.get("/subjects/gone/versions/2?deleted=true")["id"] == second
    assert registry.register("gone", record("Gone", "b")) == second
    assert registry.refusal("DELETE", "/subjects/gone?permanent=true").code == 40405
    assert registry.call("DELETE", "/subjects/gone") == [1, 3]
    assert registry.refusal("DELETE", "/subjects/gone").code == 40404
    assert "gone" not in registry.get("/subjects") and "gone" in registry.get("/subjects?deleted=true")
    assert "Gone" in registry.get(f"/schemas/ids/{first}")["schema"]
    assert registry.call("DELETE", "/subjects/gone?permanent=true") == [1, 2, 3]
    assert registry.refusal("GET", f"/schemas/ids/{first}").code == 40403
    assert registry.register("gone", record("Other")) == second + 1


def test_an_import_keeps_ids_and_skips_compatibility(new_cluster):
    registry = Registry(new_cluster().start().brokers[0])
    old, new = record("R", a="int") | {"id": 500, "version": 7}, record("R", b="int") | {"id": 20, "version": 9}
    assert registry.refusal("POST", "/subjects/s/versions", old).code == 42205
    registry.call("PUT", "/mode", {"mode": "IMPORT"})
    assert [registry.register("s", body) for body in (old, new, old)] == [500, 20, 500]
    for body in (record("X"), record("X") | {"id": 500}, record("X") | {"id": 21, "version": 9}):
        assert registry.refusal("POST", "/subjects/s/versions", body).code == 42205
    registry.call("PUT", "/mode", {"mode": "READONLY"})
    assert registry.register("s", record("R", a="int")) == 500
    for request in [("POST", "/subjects/t/versions", record("X")), ("DELETE", "/subjects/s"),
                    ("PUT", "/config", {"compatibility": "NONE"}), ("PUT", "/mode", {"mode": "IMPORT"})]:
        assert registry.refusal(*request).code == 42205
    registry.call("PUT", "/mode/t", {"mode": "READWRITE"})
    assert registry.register("t", record("X")) == 501
    assert [(each["version"], each["id"]) for each in registry.get("/schemas?latestOnly=true")] == [(9, 20), (1, 501)]
    registry.call("PUT", "/mode?force=true", {"mode": "IMPORT"})
    assert registry.call("DELETE", "/mode/t") == {"mode": "READWRITE"}
    assert registry.get("/mode/t?defaultToGlobal=true") == {"mode": "IMPORT"}


def test_a_new_version_inherits_the_data_contract(registry):
    contract = {"metadata": {"properties": {"major": "1"}}, "ruleSet": {"domainRules": [{"name": "positive"}]}}
    first = registry.register("contract", record("C") | contract)
    assert registry.register("contract", record("C")) == first
    registry.register("contract", record("C", "a") | {"metadata": {"properties": {"major": "2"}}})
    assert registry.get("/subjects/contract/versions/2")["ruleSet"] == contract["ruleSet"]
    assert registry.get("/subjects/contract/metadata?key=major&value=1")["id"] == first


def test_an_update_changes_only_the_metadata_or_the_rules(registry):
    registry.register("update-part", record("Part"))
    registry.register("update", record("U", part="Part") | referring(Part=("update-part", 1)))
    first, rules = registry.get("/subjects/update/versions/1"), {"ruleSet": {"domainRules": [{"name": "positive"}]}}
    a, b = ({"metadata": {"properties": {"owner": owner}}} for owner in "ab")
    steps = [(2, a, a), (2, a, a), (3, rules, a | rules), (4, b, b | rules), (5, a, a | rules)]
    for version, change, contract in steps:
        registry.register("update", change)
        latest = registry.get("/subjects/update/versions/latest")
        assert latest == first | contract | {"version": version, "id": latest["id"], "guid": latest["guid"]}
    assert latest["id"] == registry.get("/subjects/update/versions/3")["id"] != first["id"]
    for given in ({"schemaType": "JSON"}, {"schemaType": "AVRO"}, referring(Other=("update-part", 1))):
        assert "no schemaType" in registry.refusal("POST", "/subjects/update/versions", b | given).message


def test_an_exact_match_precedes_an_equivalent_form(registry):
    part = record("ExactPart", n="int")
    inlined = record("Exact", part=json.loads(part["schema"]))
    first = registry.register("exact", inlined)
    registry.register("exact-part", part)
    assert registry.register("exact", record("Exact", part="ExactPart") | referring(P=("exact-part", 1))) != first
    assert registry.call("POST", "/subjects/exact", inlined)["id"] == registry.register("exact", inlined) == first


def test_only_versions_of_one_compatibility_group_are_compared(registry):
    def major(number, **fields):
        return record("G", **fields) | {"metadata": {"properties": {"major": number}}}

    registry.register("grouped", major("1", a="int"))
    assert registry.refusal("POST", "/subjects/grouped/versions", major("2", a="string")).code == 40901
    assert registry.call("PUT", "/config/grouped", {"compatibilityGroup": "major"}) == {"compatibilityGroup": "major"}
    registry.register("grouped", major("2", a="string"))
    for body, version in [(major("1", a="boolean"), 1), (major("2", a="long"), 2), (record("G", a="long"), 2)]:
        assert f"(version {version})" in registry.refusal("POST", "/subjects/grouped/versions", body).message
    registry.register("grouped", major("1", a="long"))
    registry.call("PUT", "/config/grouped", {"compatibilityGroup": ""})
    assert registry.refusal("POST", "/subjects/grouped/versions", major("3", a="string")).code == 40901


def test_an_alias_leads_to_another_subject(registry):
    first = registry.register("aliased", record("A"))
    registry.call("PUT", "/config/alias", {"alias": "aliased"})
    assert registry.get("/config/alias") == {"compatibilityLevel": "BACKWARD", "alias": "aliased"}
    assert registry.register("alias", record("A")) == first
    assert registry.call("POST", "/subjects/alias", record("A"))["id"] == first
    assert registry.call("POST", "/subjects/alias/versions", record("A", "b"))["subject"] == "aliased"
    assert registry.get("/subjects/alias/versions") == registry.get("/subjects/aliased/versions") == [1, 2]
    assert registry.get("/subjects/alias/versions/1")["id"] == first
    assert not registry.call("POST", "/compatibility/subjects/alias/versions", record("A", c="int"))["is_compatible"]
    assert "'aliased'" in registry.refusal("PUT", "/mode/alias", {"mode": "READONLY"}).message
    assert registry.call("DELETE", "/subjects/alias/versions/2") == 2
    registry.register("alias-user", record("B", a="A") | referring(A=("aliased", 1)))
    assert registry.refusal("PUT", "/config/aliased", {"alias": "other"}).code == 42206
    registry.call("PUT", "/config/alias", {"alias": ""})
    assert registry.refusal("GET", "/subjects/alias/versions").code == 40401


def test_confluents_client_administers_a_subject(broker):
    with SchemaRegistryClient({"url": broker.registry_url}) as client:
        schema = Schema(record("Managed")["schema"], "AVRO")
        assert client.test_compatibility("managed", schema)
        schema_id = client.register_schema("managed", schema)
        client.set_compatibility("managed", "FULL")
        assert client.get_compatibility("managed") == "FULL"
        assert not client.test_compatibility("managed", Schema('"int"', "AVRO"))
        assert client.get_latest_version("managed").schema_id == schema_id
        assert client.get_subjects_by_schema_id(schema_id) == ["managed"]
        assert client.delete_subject("managed") == [1]


def test_bad_requests_get_a_code_and_a_cause(registry):
    register = ("POST", "/subjects/bad/versions")
    reference = {"name": "N", "subject": "absent", "version": 1}
    for request, code, cause in [
        (("GET", "/associations/resources/-/orders"), 404, "Not Found"),
        (("PUT", "/subjects"), 405, "Not Allowed"),
        (("GET", "/subjects/%ff/versions"), 400, "Bad Request"),
        (("GET", "/subjects?deleted=yes"), 400, "true or false"),
        (("GET", "/subjects/bad/versions"), 40401, "'bad'"),
        (("GET", "/subjects/bad/versions/0"), 42202, "latest"),
        (("GET", "/schemas/ids/99999999999"), 40403, "not found"),
        (("GET", "/config/bad"), 40408, "'bad'"),
        (("GET", "/subjects/:*:s/versions"), 42208, "context"),
        (("GET", "/subjects/:.__GLOBAL:s/versions"), 42208, "no subjects"),
        (("GET", "/contexts/a:b/subjects"), 400, "colon"),
        (("GET", f"/subjects/{'x' * 513}/versions"), 42208, "512"),
        (("PUT", "/config/bad", {"compatibility": "SIDEWAYS"}), 42203, "FULL_TRANSITIVE"),
        (("PUT", "/config/bad", {"defaultRuleSet": {}}), 422, "defaultRuleSet"),
        (("PUT", "/config", {"alias": "other"}), 422, "Only a subject"),
        (("PUT", "/config/bad", {"messageIndexes": "ANY"}), 422, "COMPILED"),
        (("PUT", "/mode/bad", {"mode": "OFF"}), 42204, "READONLY"),
        ((*register, b"{"), 400, "line 1"),
        ((*register, {}), 42201, "schema"),
        ((*register, {"metadata": {}}), 42201, "empty"),
        ((*register, {"schema": "{}", "schemaType": "XML"}), 42201, "PROTOBUF"),
        ((*register, record("R", a="Unknown")), 42201, "Unknown"),
        ((*register, {"schema": "[" * 100_000}), 42201, "Invalid schema"),
        ((*register, {"schema": " " * (2**20 + 1)}), 42201, "1048576"),
        ((*register, b" " * (2**22 + 1)), 413, "4194304"),
        ((*register, record("R") | {"references": [reference]}), 42201, "absent"),
        ((*register, record("R") | {"references": [reference] * 101}), 42201, "100"),
    ]:
        refused = registry.refusal(*request)
        assert refused.code == code and cause in refused.message, (request[:2], refused)
    page = Registry(registry.broker, Origin="https://other.example")
    assert page.refusal(*register, record("R")).code == 40301


def test_a_reference_opens_no_url_and_no_file(registry, tmp_path):
    (tmp_path / "a.json").write_text("{}")
    (tmp_path / "a.proto").write_text('syntax = "proto3";')
    with socket.create_server(("127.0.0.1", 0)) as server:
        for kind, schema in [("JSON", json.dumps({"$ref": f"http://127.0.0.1:{server.getsockname()[1]}/a.json"})),
                             ("JSON", json.dumps({"$ref": (tmp_path / "a.json").as_uri()})),
                             ("PROTOBUF", f'syntax = "proto3"; import "{tmp_path}/a.proto"; message M {{}}')]:
            body = {"schemaType": kind, "schema": schema}
            assert registry.refusal("POST", "/subjects/outside/versions", body).code == 42201
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def test_normalization_stores_no_schema_that_its_sorted_references_break(registry):
    def file(text, **versions):
        imports = "".join(f'import "{name}.proto";' for name in versions)
        references = [{"name": f"{name}.proto", "subject": f"diamond-{name}", "version": version}
                      for name, version in versions.items()]
        return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; {imports} {text}', "references": references}

    registry.register("diamond-b", file("message Old {}"))
    registry.register("diamond-b", file("message Old {} message New {}"))
    registry.register("diamond-a", file("message A { Old old = 1; }", b=1))
    registry.register("diamond-c", file("message C { New new = 1; }", b=2))
    top = file("message Top { A a = 1; C c = 2; }", c=1, a=1)
    assert registry.refusal("POST", "/subjects/diamond/versions?normalize=true", top).code == 42201
    assert registry.get(f"/schemas/ids/{registry.register('diamond', top)}?format=serialized")


def test_an_invalid_avro_default_is_refused_only_with_normalize(registry):
    fields = [{"name": "a", "type": "string", "default": None}]
    body = {"schema": json.dumps({"type": "record", "name": "Lax", "fields": fields})}
    assert "invalid default" in registry.refusal("POST", "/subjects/lax/versions?normalize=true", body).message
    assert registry.get(f"/schemas/ids/{registry.register('lax', body)}/schema")["fields"] == fields


def test_a_new_field_needs_a_default_of_its_type(registry):
    registry.register("unfit", record("Unfit"))
    fields = [{"name": "a", "type": "string", "default": None}]
    body = {"schema": json.dumps({"type": "record", "name": "Unfit", "fields": fields})}
    refused = registry.refusal("POST", "/subjects/unfit/versions", body)
    assert refused.code == 40901 and "'a': the field has an invalid default" in refused.message


def test_what_javas_json_library_tolerates_is_accepted(registry):
    registry.register("quoted-part", record("Part"))
    references = [{"name": "Part", "subject": "quoted-part", "version": "1"}]
    schema_id = registry.register("quoted", record("Quoted", part="Part") | {"references": references})
    assert registry.get(f"/schemas/ids/{schema_id}")["references"][0]["version"] == 1
    assert registry.call("PUT", "/config/quoted", {"compatibility": "FULL", "alias": ""}) == {"compatibility": "FULL"}
    assert registry.get("/v1/metadata/version")["version"].count(".") == 2


def test_the_descriptor_file_that_comes_with_protoc_is_accepted(registry):
    text = (files("grpc_tools") / "_proto/google/protobuf/descriptor.proto").read_text()
    schema_id = registry.register("descriptor.proto", {"schemaType": "PROTOBUF", "schema": text})
    assert "message FileDescriptorSet" in registry.get(f"/schemas/ids/{schema_id}")["schema"]


def test_a_package_does_not_hide_the_full_name_of_an_option(registry):
    text = """syntax = "proto3"; package io.confluent.demo; import "confluent/meta.proto";
        message User { string email = 1 [(.confluent.field_meta).tags = "PII"]; %s }"""
    first = registry.register("hidden-option", {"schemaType": "PROTOBUF", "schema": text % ""})
    served = registry.get(f"/schemas/ids/{first}")["schema"]
    assert '(confluent.field_meta) = { tags: ["PII"] }' in served
    assert registry.register("hidden-option", {"schemaType": "PROTOBUF", "schema": served}) == first
    assert registry.register("hidden-option", {"schemaType": "PROTOBUF", "schema": text % "int32 age = 2;"}) != first


def test_a_protobuf_schema_is_refused_if_its_stored_form_does_not_parse(registry):
    """The stored form spells the option's value in a way that the parser does not read."""
    text = """syntax = "proto3"; import "google/protobuf/descriptor.proto";
        extend google.protobuf.MessageOptions { double floor = 50000; } message M { option (floor) = -1e999; }"""
    refused = registry.refusal("POST", "/subjects/unreadable/versions", {"schemaType": "PROTOBUF", "schema": text})
    assert refused.code == 42201 and "the form in which it would be stored" in refused.message
    assert "unreadable" not in registry.get("/subjects")
