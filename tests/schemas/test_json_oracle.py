"""Python's jsonschema against our validation and our verdicts, on seeded schemas and values."""

import json
import random
from collections import Counter

import pytest

from jsonschema import Draft202012Validator, validators

from schemas.seeded import Choices, verdict

DRAFT = {"$schema": "https://json-schema.org/draft/2020-12/schema"}
SCALARS = [None, True, 0, 1, 1.5, 2.0, 4, -3, "", "a", "ab", "žba"]
COUNTS = [f"{end}{noun}" for end in ("min", "max") for noun in ("Length", "Items", "Properties", "Contains")]
PLAIN = {
    "type": ["object", "array", "integer", "number", ["string", "null"], ["object", "array"]],
    "enum": [[1, "a"], [1, "a", 2, {}]], "const": [2, "a"], "multipleOf": [0.5, 2, 4], "pattern": ["^a", "b"],
    "required": [["a"], ["a", "b"]], "dependentRequired": [{"a": ["b"]}, {"a": []}], "uniqueItems": [True, False],
    **dict.fromkeys([*COUNTS, "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"], [0, 1, 2]),
}
SINGLE = ["items", "contains", "additionalProperties", "propertyNames", "not", "if", "then", "else",
          "unevaluatedProperties", "unevaluatedItems"]
NAMED = ["properties", "properties", "patternProperties", "dependentSchemas"]
LISTS = ["allOf", "anyOf", "oneOf", "prefixItems"]


def schema(pick, place="_"):
    made = {}
    for slot in range(5 - len(place)):
        nested = (SINGLE + NAMED + LISTS) * (3 - len(place))
        keyword, inner = pick(f"{place} {slot}", [*PLAIN, "type", "type", *[None] * 6, *nested]), f"{place}{slot}"
        if keyword in PLAIN:
            made[keyword] = pick(f"{inner} value", PLAIN[keyword])
        elif keyword in SINGLE:
            made[keyword] = pick(f"{inner} open", [True, True, False]) and schema(pick, inner)
        elif keyword:
            parts = {name: schema(pick, place + name) for name in pick(f"{inner} parts", ["a", "ab", "b"])}
            made[keyword] = parts if keyword in NAMED else list(parts.values())
    return made


def value(rng, depth=0):
    kind = rng.randrange(3) if depth < 2 else 0
    if kind == 1:
        return [value(rng, depth + 1) for _ in range(rng.randrange(4))]
    if kind == 2:
        return {name: value(rng, depth + 1) for name in rng.sample(["a", "b", "ab", "c"], rng.randrange(4))}
    return rng.choice(SCALARS)


def register(registry, subject, made):
    registry.register(subject, {"schemaType": "JSON", "schema": json.dumps(DRAFT | made)})


def is_compatible(registry, subject, made):
    return {"COMPATIBLE": True, "INCOMPATIBLE": False}[verdict(registry, subject, "JSON", json.dumps(DRAFT | made))]


@pytest.mark.long
def test_validation_equals_pythons(registry, long):
    """A schema reads the records of a constant exactly if that value is valid."""
    counts, rng = Counter(), random.Random(1)
    for index in range(80 if long else 30):
        register(registry, subject := f"constant-{long}-{index}", {"const": (constant := value(rng))})
        for made in (schema(Choices(rng.getrandbits(32), 0, 0)) for _ in range(100 if long else 25)):
            counts[expected := Draft202012Validator(made).is_valid(constant)] += 1
            assert is_compatible(registry, subject, made) == expected, json.dumps([made, constant])
    print(counts)
    assert min(counts[True], counts[False]) > counts.total() / 5


def test_the_built_in_meta_schemas_judge_as_the_published_ones(registry, long):
    counts, rng = Counter(), random.Random(3)
    drafts = [getattr(validators, f"Draft{name}Validator") for name in ("4", "6", "7", "201909", "202012")]
    keywords = sorted({name for draft in drafts for name in draft.VALIDATORS} | {"$defs", "title", "$id"})
    values = [True, 0, -1, 1.5, "string", "a#b", [], ["a"], ["null", "null"], [{}],
              {}, {"a": {}}, {"a": ["b"]}, {"type": 1}]
    cases = [{keyword: each} for keyword in keywords for each in values]
    for index, constant in enumerate(cases if long else rng.sample(cases, 40)):
        register(registry, subject := f"meta-{long}-{index}", {"const": constant})
        for draft in drafts:
            counts[expected := draft(draft.META_SCHEMA).is_valid(constant)] += 1
            uri = draft.META_SCHEMA["$schema"]
            assert is_compatible(registry, subject, {"$ref": uri}) == expected, (uri, constant)
    assert min(counts[True], counts[False]) > counts.total() / 5
    holder = {"properties": {"rule": {"$ref": "https://json-schema.org/draft-07/schema"},
                             "size": {"$ref": "http://json-schema.org/draft-07/schema#/definitions/nonNegativeInteger"}}}
    register(registry, "meta-holder", holder)
    assert is_compatible(registry, "meta-holder", holder | {"title": "Same"})


@pytest.mark.long
def test_what_is_called_compatible_accepts_the_old_values(registry, long):
    counts, rng = Counter(), random.Random(2)
    samples = SCALARS + [value(rng) for _ in range(100)]
    for seed in range(600 if long else 50):
        register(registry, subject := f"json-{seed}", old := schema(Choices(seed, 0, 0)))
        assert is_compatible(registry, subject, old | {"title": "Same"}), json.dumps(old)
        valid = list(filter(Draft202012Validator(old).is_valid, samples))
        for new in (schema(Choices(seed, variant, 0.1)) for variant in range(1, 11)):
            # As in Confluent's registry, the alternatives of oneOf are taken not to overlap.
            if new != old and "oneOf" not in json.dumps([old, new]):
                counts[found := is_compatible(registry, subject, new)] += 1
                rejected = found and [each for each in valid if not Draft202012Validator(new).is_valid(each)]
                assert not rejected, json.dumps([old, new, rejected[0]])
    print(counts)
    assert min(counts[True], counts[False]) > counts.total() / 10
