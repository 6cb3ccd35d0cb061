"""Verdicts and canonical text against Java's Avro library, on seeded schemas."""

import json
import os
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from harness.kafka import QUICK_START_JVM
from schemas.rest import referring
from schemas.seeded import Choices, verdict

DEFAULTS = {"null": None, "boolean": True, "int": 1, "long": 2, "float": 0.5, "double": 1.5, "bytes": "b", "string": ""}


def named(pick, place):
    original = f"T{place}"
    extras = [{}, {"aliases": [original]}, {"aliases": [f"a.{original}"]}, {"x": 1, "doc": "d"}]
    return {"name": pick(f"{place} name", [original] * 3 + [f"Renamed{place}"]),
            "namespace": pick(f"{place} namespace", ["a", "a", "b.c"]),
            **pick(f"{place} extra", extras)}


def avro_type(pick, place, enclosing, kinds=None):
    """A type, and a list with its default if it has one."""
    nested = ["record", "array", "map", "union", "union"] if len(place) < 4 else []
    kind = pick(f"{place} kind", kinds or ["plain"] * 3 + ["logical", "enum", "fixed", "recursive", *nested])
    if kind == "plain":
        name = pick(f"{place} plain", pick(f"{place} family", [["int", "long", "float", "double"], list(DEFAULTS)]))
        return pick(f"{place} spelling", [name, {"type": name}]), [DEFAULTS[name]]
    if kind == "logical":
        decimals = [{"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale} for scale in (1, 2)]
        times = [{"logicalType": "date", "type": "int"}, {"type": "long", "logicalType": "timestamp-micros"}]
        return pick(f"{place} logical", decimals + times), []
    if kind == "enum":
        symbols = list(pick(f"{place} symbols", ["A", "AB", "BA", "ABC"]))
        default = pick(f"{place} fallback", [{}, {"default": "A"}])
        return {"type": kind, **named(pick, place), **default, "symbols": symbols}, ["A"]
    if kind == "fixed":
        return {"type": kind, **named(pick, place), "size": pick(f"{place} size", [1, 2])}, []
    if kind == "recursive":
        return ["null", enclosing], [None]
    if kind in ("array", "map"):
        keyword, empty = ("items", []) if kind == "array" else ("values", {})
        return {"type": kind, keyword: avro_type(pick, place + "i", enclosing)[0]}, [empty]
    if kind == "union":
        groups = [["plain"], ["record", "enum"], ["array", "map", "fixed"]]
        branches = [avro_type(pick, place + index, enclosing, groups[int(index)])
                    for index in pick(f"{place} branches", ["0", "01", "10", "012", "12"])]
        return [branch for branch, _ in branches], branches[0][1]
    name, fields = named(pick, place), []
    for index in pick(f"{place} fields", ["0", "01", "10", "012", "12"]):
        inner, default = avro_type(pick, place + index, f"{name['namespace']}.{name['name']}")
        spellings = [{"name": f"f{index}"}, {"name": f"g{index}"}, {"aliases": [f"f{index}"], "name": f"h{index}"}]
        has_default = default and pick(f"{place} {index} default", [True, True, False])
        fields.append({**({"default": default[0]} if has_default else {}), "type": inner,
                       **pick(f"{place} {index} field", spellings)})
    return {"fields": fields, "type": kind, **name}, []


def java(pairs):
    """For each writer's and reader's schema, the verdict and the writer's as Java prints it."""
    class_path = Path(os.environ["AVRO_CLASS_PATH"]).read_text().strip()
    done = subprocess.run(["java", *QUICK_START_JVM, "-cp", class_path, Path(__file__).with_name("AvroOracle.java")],
                          input="".join(f"{writer}\t{reader}\n" for writer, reader in pairs),
                          stdout=subprocess.PIPE, text=True, check=True)
    return [line.split("\t") for line in done.stdout.splitlines()]


def without_parts(schema):
    """The schema with names in place of its inner named types, and those by their names, innermost first."""
    parts = {}

    def visit(node):
        if isinstance(node, list):
            return [visit(each) for each in node]
        if not isinstance(node, dict):
            return node
        node = {key: visit(each) if key in ("type", "fields", "items", "values") else each
                for key, each in node.items()}
        if "namespace" not in node or node["name"] == schema["name"]:
            return node
        parts[name := f"{node['namespace']}.{node['name']}"] = node
        return name

    return visit(schema), parts


@pytest.mark.long
def test_a_schema_is_found_by_its_inlined_form_and_with_forward_references(registry, long):
    cases = []
    for seed in range(500 if long else 60):
        whole = avro_type(Choices(seed, 0, 0), "_", "", ["record"])[0]
        (top, parts), references = without_parts(whole), {}
        for name, part in parts.items():
            used = {other: references[other] for other in references if f'"{other}"' in json.dumps(part)}
            registry.register(f"part-{seed}-{name}", {"schema": json.dumps(part)} | referring(**used))
            references[name] = (f"part-{seed}-{name}", 1)
        used = {name: target for name, target in references.items() if f'"{name}"' in json.dumps(top)}
        schema_id = registry.register(f"whole-{seed}", {"schema": json.dumps(top)} | referring(**used))
        definitions = [{"name": f"z{index}", "type": part} for index, part in enumerate(reversed(parts.values()))]
        forward = top | {"fields": top["fields"] + definitions}
        cases.append((seed, schema_id, json.dumps(whole), json.dumps(forward), used))
    assert sum(bool(case[-1]) for case in cases) > len(cases) / 3
    served = [registry.get(f"/schemas/ids/{case[1]}?format=resolved")["schema"] for case in cases]
    texts = [text for case, resolved in zip(cases, served, strict=True) for text in (case[2], resolved, case[3])]
    printed = (canonical for _, canonical in java((text, '"null"') for text in texts))
    for (seed, schema_id, whole, forward, _), resolved in zip(cases, served, strict=True):
        assert next(printed) == next(printed) == resolved
        for text in (whole, resolved):
            for path in ("", "?normalize=true", "/versions"):
                assert registry.call("POST", f"/subjects/whole-{seed}{path}", {"schema": text})["id"] == schema_id
        forward_id = registry.register(f"forward-{seed}", {"schema": forward})
        assert registry.get(f"/schemas/ids/{forward_id}")["schema"] == next(printed), forward
        changed = json.loads(whole) | {"doc": "another"}
        assert registry.refusal("POST", f"/subjects/whole-{seed}", {"schema": json.dumps(changed)}).code == 40403


@pytest.mark.long
def test_verdicts_and_canonical_text_equal_javas(registry, long):
    pairs = []
    for seed in range(500 if long else 100):
        texts = [json.dumps(avro_type(Choices(seed, variant, 0.12), "_", "", ["record"])[0]) for variant in range(16)]
        pairs += [(f"avro-{seed}", texts[0], reader) for reader in sorted(set(texts) - {texts[0]})]
    counts, registered = Counter(), set()
    for (subject, writer, reader), (expected, canonical) in zip(pairs, java(each[1:] for each in pairs), strict=True):
        if subject not in registered:
            registered.add(subject)
            assert registry.get(f"/schemas/ids/{registry.register(subject, {'schema': writer})}")["schema"] == canonical
        found = verdict(registry, subject, "AVRO", reader)
        if (found, expected) == ("INCOMPATIBLE", "COMPATIBLE"):
            # An intended difference: Java ignores logical types.
            path = f"/compatibility/subjects/{subject}/versions/latest?verbose=true"
            messages = registry.call("POST", path, {"schema": reader})["messages"]
            assert messages and all("LOGICAL_TYPE_CHANGED" in message for message in messages), messages
        else:
            assert found == expected, f"writer {writer}\nreader {reader}"
        counts[expected] += 1
    print(counts)
    assert min(counts["COMPATIBLE"], counts["INCOMPATIBLE"]) > len(pairs) / 5
