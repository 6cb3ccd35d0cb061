"""Nested Protobuf messages keep their positions, as protoc counts them and as Confluent's Java client does."""

import base64
import random
import re

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from console.pages import request
from harness.processes import wait_for
from schemas.rest import Registry, framed, referring
from schemas.test_protobuf_oracle import compiled
from schemas.tools import attempt, success, write

EVENT = """syntax = "proto3"; message Outer { map<string, string> labels = 1;
           message Paid { int64 paid = 1; } message Refunded { int64 refunded = 1; } }"""
WITH_FIELDS = EVENT.replace("= 1;", "= 1; Paid p = 2; Refunded r = 3;", 1)


def source(rng, name="Outer", depth=0):
    """A message with maps, fields and nested messages in any order."""
    parts = []
    for number in rng.sample(range(1, 9), rng.randrange(1 if depth else 3, 6)):
        kind = rng.choice(["map", "map", "field"] + ["unused", "used"] * (depth < 2))
        if kind in ("unused", "used"):
            parts.append(source(rng, f"N{depth}{number}", depth + 1))
        start = {"map": f"map<string, {rng.choice(['int32', 'Outer'])}>", "field": "bool", "used": f"N{depth}{number}"}
        if kind in start:
            parts.append(f"{start[kind]} f_{number} = {number};")
    return f"message {name} {{ {' '.join(rng.sample(parts, len(parts)))} }}"


def as_java_prints(message):
    """Java prints a generated class's descriptor, with its entries."""
    def field(each):
        kind = each.type_name or each.Type.Name(each.type).removeprefix("TYPE_").lower()
        return f"{'repeated ' * (each.label == each.LABEL_REPEATED)}{kind} {each.name} = {each.number};"

    parts = ["option map_entry = true;"] * message.options.map_entry
    parts += [*map(field, message.field), *map(as_java_prints, message.nested_type)]
    return f"message {message.name} {{ {' '.join(parts)} }}"


def java_indexes(text, counts_entries=True):
    """Java counts the declarations of a text. A serializer that normalizes skips the entries."""
    indexes, path, counts = {}, [], [0]
    for name, end in re.findall(r"message (\w+) \{|(\})", text):
        if end:
            path.pop()
            counts.pop()
            continue
        is_entry = name.endswith("Entry")
        path.append((name, counts[-1]))
        counts[-1] += counts_entries or not is_entry
        counts.append(0)
        if not is_entry:
            indexes[tuple(each for each, _ in path)] = [index for _, index in path]
    return indexes


def protoc_indexes(file):
    return java_indexes(as_java_prints(file.message_type[0]))


def descriptor(text, directory):
    """A recent protoc refuses an explicit entry, so another option stands in for its mark."""
    file = FileDescriptorProto.FromString(compiled(text.replace("map_entry", "deprecated"), directory)[0])
    pending = list(file.message_type)
    for message in pending:
        pending += message.nested_type
        if message.options.deprecated:
            message.options.ClearField("deprecated")
            message.options.map_entry = True
    return file


def shape(message):
    """All but the order of fields and entries."""
    fields = sorted((each.number, each.name, each.label, each.type, each.type_name) for each in message.field)
    return message.name, message.options.map_entry, fields, sorted(map(shape, message.nested_type))


def forms(text, directory):
    """What Go or a person, Python and Java send."""
    file = descriptor(text, directory)
    texts = {"source": text, "python": base64.b64encode(file.SerializeToString()).decode(),
             "java": f'syntax = "proto3"; {as_java_prints(file.message_type[0])}'}
    return file, {name: {"schemaType": "PROTOBUF", "schema": each} for name, each in texts.items()}


def served(registry, schema_id):
    text, serialized = (registry.get(f"/schemas/ids/{schema_id}{end}")["schema"] for end in ("", "?format=serialized"))
    return text, FileDescriptorProto.FromString(base64.b64decode(serialized))


@pytest.mark.long
def test_what_is_served_has_the_registered_descriptor_and_indexes(registry, tmp_path, long):
    shifted, seeds = 0, range(100 if long else 10)
    for seed in seeds:
        text = f'syntax = "proto3"; {source(random.Random(seed))}'
        file, bodies = forms(text, tmp_path)
        shifted += java_indexes(text) != protoc_indexes(file)
        for writer, query in [(writer, query) for writer in bodies for query in ("", "?normalize=true")]:
            subject = f"indexes-{seed}-{writer}-{len(query)}"
            answer = registry.call("POST", f"/subjects/{subject}/versions{query}", bodies[writer])
            printed, serialized = served(registry, answer["id"])
            reparsed = descriptor(printed, tmp_path)
            assert answer["schema"] == printed
            assert shape(reparsed.message_type[0]) == shape(serialized.message_type[0]) == shape(file.message_type[0])
            omits_entries = writer == "java" and query
            written = java_indexes(bodies["java"]["schema"], counts_entries=not omits_entries)
            assert protoc_indexes(reparsed) == protoc_indexes(serialized) == written, (subject, text)
            assert java_indexes(printed) == (java_indexes(text) if writer == "source" else written), (subject, text)
            is_shifted = written != java_indexes(text)
            assert ("map_entry" in printed) == (is_shifted and writer != "source"), (subject, text)
            equivalent = [{"schemaType": "PROTOBUF", "schema": printed}, *([] if omits_entries else bodies.values())]
            for body, end in [(bodies[writer], query), (equivalent[0], "?normalize=true"),
                              *((body, "") for body in equivalent)]:
                assert registry.call("POST", f"/subjects/{subject}{end}", body)["id"] == answer["id"], (subject, text)
    assert shifted > len(seeds) / 3


@pytest.mark.parametrize("text", [EVENT, WITH_FIELDS], ids=["unused", "used"])
def test_a_lookup_gives_no_id_under_which_its_records_would_be_misread(registry, tmp_path, text):
    bodies, subject = forms(text, tmp_path)[1], f"misread-{len(text)}"
    counting, path = registry.register(subject, bodies["python"]), f"/subjects/{subject}"
    refusal = registry.refusal("POST", f"{path}?normalize=true", bodies["java"])
    assert refusal.code == 40403 and "Version 1 differs only" in refusal.message and "auto.register" in refusal.message
    other = bodies["java"] | {"schema": bodies["java"]["schema"].replace("refunded", "returned")}
    assert registry.refusal("POST", f"{path}?normalize=true", other).message == "Schema not found"
    assert registry.call("POST", f"{path}/versions?normalize=true", bodies["java"])["id"] != counting
    assert registry.call("POST", path, bodies["java"])["id"] == counting


@pytest.mark.parametrize("queries", [("", "?normalize=true"), ("?normalize=true", "")], ids=["counted", "skipped"])
def test_an_imported_file_is_found_with_either_numbering(registry, tmp_path, queries):
    body, path = forms(EVENT, tmp_path)[1]["java"], f"/subjects/shop%2Fevent{len(queries[0])}.proto"
    registry.call("POST", f"{path}/versions{queries[0]}", body)
    assert registry.call("POST", path + queries[1], body)["version"] == 1
    assert registry.call("POST", f"{path}/versions{queries[1]}", body)["version"] == 2


def test_maps_after_the_nested_messages_suit_every_client(registry, tmp_path):
    """Also Java with use.latest.version and normalize.schemas, which skips entries only when it writes."""
    text = 'syntax = "proto3"; message Outer { message Paid {} message Refunded {} map<string, string> last = 1; }'
    file, bodies = forms(text, tmp_path)
    (schema_id,) = {registry.call("POST", f"/subjects/last/versions{query}", body)["id"]
                    for body in bodies.values() for query in ("?normalize=true", "")}
    printed = served(registry, schema_id)[0]
    assert java_indexes(printed) == java_indexes(printed, counts_entries=False) == protoc_indexes(file)
    assert protoc_indexes(FileDescriptorProto.FromString(compiled(printed, tmp_path)[0])) == protoc_indexes(file)


def test_the_name_of_a_field_shifts_no_index(registry, tmp_path):
    file, bodies = forms(EVENT.replace("labels", "sitemap_entry"), tmp_path)
    answer = registry.call("POST", "/subjects/sitemap/versions?normalize=true", bodies["source"])
    assert protoc_indexes(served(registry, answer["id"])[1]) == protoc_indexes(file)


def test_only_a_version_without_referrers_is_superseded(registry, tmp_path):
    bodies = forms(WITH_FIELDS.replace("labels", "imported"), tmp_path)[1]
    old = registry.register("imported", bodies["source"])
    user = {"schemaType": "PROTOBUF", "schema": 'syntax = "proto3"; import "dep"; message M { Outer.Paid p = 1; }'}
    registry.register("importer", user | referring(dep=("imported", 1)))
    assert registry.register("imported", bodies["python"]) == old
    assert registry.call("POST", "/subjects/imported", bodies["python"])["version"] == 1
    registry.erase("importer")
    assert registry.register("imported", bodies["python"]) != old


def test_a_subjects_setting_changes_only_its_own_ids_and_outlasts_soft_deletion(registry, tmp_path):
    body, declared = forms(EVENT.replace("labels", "shared"), tmp_path)[1]["source"], {"messageIndexes": "DECLARED"}
    first = registry.register("declared", body)
    plain = served(registry, first)[0]
    registry.call("PUT", "/config/declared", declared | {"compatibility": "NONE"})
    moved = served(registry, first)[0]
    second = registry.call("POST", "/subjects/unset/versions", body)
    assert second["id"] != first and registry.get(f"/schemas/guids/{second['guid']}")["schema"] == plain != moved
    assert registry.register("unset-too", body) == second["id"]
    assert "share that id" in registry.refusal("PUT", "/config/unset", declared).message
    registry.call("PUT", "/config/declared-too", declared)
    assert registry.register("declared-too", body) == first
    assert "share that id" in registry.refusal("PUT", "/config/declared-too", {"messageIndexes": ""}).message
    registry.erase("declared-too")

    registry.call("DELETE", "/subjects/declared")
    assert served(registry, first)[0] == moved
    assert registry.get("/config/declared") == declared | {"compatibilityLevel": "BACKWARD"}
    registry.call("DELETE", "/subjects/declared/versions/1?permanent=true")
    assert registry.refusal("GET", "/config/declared").code == 40408


@pytest.mark.parametrize("scope", ["reset", "context"])
def test_a_reset_of_the_config_keeps_the_setting_and_an_empty_string_removes_it(registry, scope):
    subject, path = f":.{scope}:reset", f"/config/:.{scope}:{'reset' * (scope == 'reset')}"
    registry.register(subject, {"schemaType": "PROTOBUF", "schema": EVENT.replace("labels", scope)})

    def text():
        return registry.get(f"/subjects/{subject}/versions/1")["schema"]

    plain = text()
    registry.call("PUT", path, {"messageIndexes": "DECLARED", "compatibility": "NONE"})
    moved = text()
    assert registry.call("DELETE", path)["compatibilityLevel"] == "NONE"
    assert registry.get(path) == {"messageIndexes": "DECLARED", "compatibilityLevel": "BACKWARD"}
    assert text() == moved != plain
    registry.call("PUT", path, {"messageIndexes": ""})
    assert text() == plain and registry.refusal("DELETE", path).code == 40401


def test_a_guid_has_one_numbering_in_all_contexts(new_cluster):
    registry = Registry(new_cluster().start().brokers[0])
    body, compiled_indexes = {"schemaType": "PROTOBUF", "schema": EVENT}, {"messageIndexes": "COMPILED"}
    first, second = (registry.call("POST", f"/subjects/:.{context}:s/versions", body) for context in "ab")
    (guid,) = {first["guid"], second["guid"]}
    for scope in (":.a:", ":.b:s"):
        assert guid in registry.refusal("PUT", f"/config/{scope}", compiled_indexes).message
    registry.call("PUT", "/config", {"messageIndexes": "DECLARED"})
    declared = registry.get(f"/schemas/guids/{guid}")["schema"]

    registry.call("PUT", "/config/:.c:", compiled_indexes)
    registry.call("PUT", "/mode/:.c:", {"mode": "IMPORT"})
    path, same = "/subjects/:.c:s/versions", body | {"id": 1, "schema": first["schema"]}
    assert "other messageIndexes" in registry.refusal("POST", path, same | {"guid": guid}).message
    imported = registry.call("POST", path, same)
    assert imported["guid"] != guid and "map_entry" in registry.get(f"/schemas/guids/{imported['guid']}")["schema"]
    assert registry.get(f"/contexts/.c/schemas/guids/{guid}")["schema"] == declared
    for context in "ab":
        registry.erase(f":.{context}:s")
    assert registry.refusal("GET", f"/schemas/guids/{guid}").code == 40403


@pytest.mark.long
def test_an_id_that_needs_the_setting_is_reported_by_the_broker_and_the_tools(cluster, broker, registry):
    def consume(topic):
        done = attempt(cluster, "consume", topic, "--values", "--decode")
        assert done.returncode == 0, done.stderr
        return done.stdout.split(), done.stderr.count("are read as Outer.Paid, but are Outer.Refunded")

    body = {"schemaType": "PROTOBUF", "schema": EVENT.replace("labels", "disputed")}
    clear = registry.register("clear", body | {"schema": 'syntax = "proto3"; message M { map<bool, bool> m = 1; }'})
    disputed = registry.register("disputed-value", body)
    # Only Java gives the index 0 to a message, and only a compiler the index 2.
    write(cluster, "decided", [framed(disputed, bytes([4, 0, index, 8, 5])) for index in (0, 4)])
    assert consume("decided") == (['{"paid":5}', '{"refunded":5}'], 0)
    write(cluster, "disputed", [framed(disputed, bytes([4, 0, 2, 8, 5]))] * 2)
    assert consume("disputed") == (['{"paid":5}'] * 2, 1)
    assert "messageIndexes" in request(broker, "/api/records", {"topic": "disputed", "from": "oldest", "limit": 9})[1]
    wait_for("the warning", lambda: "PUT /config/disputed-value with messageIndexes" in broker.log_text())
    assert [broker.log_text().count(f"schema {each} of subject") for each in (clear, disputed)] == [0, 1]
    registry.call("PUT", "/config/disputed-value", {"messageIndexes": "DECLARED"})
    assert consume("disputed") == (['{"refunded":5}'] * 2, 0)


def test_a_message_that_only_unknown_fields_select_is_reported(cluster, registry):
    text = EVENT.replace("labels", "guessed").replace("refunded = 1;", "refunded = 1; string why = 2;")
    schema_id = registry.register("guessed-value", {"schemaType": "PROTOBUF", "schema": text})
    write(cluster, "guessed", [framed(schema_id, bytes([4, 0, 2, 8, 5, 18, 1, 65]))] * 2)
    done = attempt(cluster, "consume", "guessed", "--values", "--decode")
    assert done.stdout.split() == ['{"refunded":5,"why":"A"}'] * 2
    assert done.stderr.count("are read as Outer.Refunded, but are Outer.Paid if their serializer counted") == 1
    assert "COMPILED for Outer.Paid or DECLARED for Outer.Refunded" in done.stderr


def test_a_stored_text_that_hides_entries_is_superseded_or_settled(cluster, registry, tmp_path):
    bodies = forms(EVENT, tmp_path)[1]
    old = registry.register("hidden", bodies["source"])
    assert registry.call("POST", "/subjects/hidden", bodies["python"])["id"] == old
    registry.call("PUT", "/mode/hidden", {"mode": "READONLY"})
    assert registry.register("hidden", bodies["python"]) == old
    registry.call("DELETE", "/mode/hidden")
    assert registry.register("hidden", bodies["source"]) == old
    assert registry.register("hidden", bodies["python"]) == registry.register("hidden", bodies["java"]) != old

    write(cluster, "hidden", [framed(old, bytes([4, 0, 2, 8, 5]))])
    for setting, name in [("COMPILED", "Paid"), ("DECLARED", "Refunded")]:
        registry.call("PUT", "/config/hidden", {"messageIndexes": setting})
        text, file = served(registry, old)
        assert java_indexes(text) == protoc_indexes(file) and java_indexes(text)["Outer", name] == [0, 1]
        assert registry.get("/schemas?subjectPrefix=hidden")[0]["schema"] == text
        assert name.lower() in success(cluster, "consume", "hidden", "--values", "--decode")
