"""Schemas in the console, in Chromium."""

import json
from decimal import Decimal
from urllib.parse import quote

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from playwright.sync_api import expect

from console.pages import click, offsets, row, visit
from harness.topics import create_topic, produce
from harness.wire import uvarint, varint
from schemas.browser import shown_values
from schemas.rest import framed, record
from schemas.topics import read

LARGE = 2**53 + 1
MARKUP = "<img src=x onerror=alert(1)>"


@pytest.mark.long
def test_avro_is_shown_exactly_and_searched_by_field(page, cluster, broker):
    create_topic(cluster, "paid")
    money = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
    schema, amount = record("Payment", id="long", amount=money, note="string")["schema"], "12345678901234567890.10"
    with SchemaRegistryClient({"url": broker.registry_url}) as client:
        serialize, context = AvroSerializer(client, schema), SerializationContext("paid", MessageField.VALUE)
        values = [serialize({"id": n, "amount": Decimal(amount), "note": MARKUP}, context) for n in (LARGE - 1, LARGE)]
    produce(cluster, "paid", [{"value": value} for value in (*values, values[0][:8], framed(999_999), "plain")])
    _, exact, cut, _, plain = shown_values(page, broker, "paid", 5)
    assert json.loads(exact, parse_float=str) == {"id": LARGE, "amount": amount, "note": MARKUP}
    assert cut.startswith("00000000  00 ") and plain == "plain"
    expect(page.get_by_text("Avro, schema")).to_have_count(2)
    expect(page.get_by_text("Not decoded with schema")).to_have_count(2)
    expect(page.get_by_text("Some records are shown and searched as bytes")).to_be_visible()
    page.get_by_label("Filter").fill(f"value.id = {LARGE}")
    page.get_by_label("Search").fill(amount)
    page.get_by_label("Start at").select_option("Newest")
    expect(offsets(page)).to_have_text(["1"])
    page.get_by_label("Show as").select_option("Hex")
    expect(page.locator("tr.record")).to_contain_text(values[1].hex(" "))


@pytest.mark.long
@pytest.mark.parametrize("kind, schema, payload", [
    ("AVRO", record("Typed", total="long")["schema"], varint(LARGE)),
    ("PROTOBUF", 'syntax = "proto3"; message Typed { int64 total = 1; }', b"\0\x08" + uvarint(LARGE)),
    ("JSON", '{"properties": {"total": {"type": "integer"}}}', b'{"total":%d}' % LARGE),
], ids=["avro", "protobuf", "json"])
def test_a_typed_record_is_encoded_with_its_subjects_schema(page, cluster, broker, registry, kind, schema, payload):
    topic = f"typed-{kind}"
    create_topic(cluster, topic, vltava_value_schema_validation="true")
    schema_id = registry.register(f"{topic}-value", {"schemaType": kind, "schema": schema})
    visit(page, broker, f"topic?name={topic}")
    click(page, "Produce record")
    dialog = page.get_by_role("dialog")
    dialog.locator("[name=value]").fill('{"total": "many"}')
    click(dialog, "Produce")
    expect(dialog.get_by_role("alert")).to_contain_text("its value has no schema id")
    dialog.get_by_label("Value format").select_option("schema")
    click(dialog, "Produce")
    expect(dialog.get_by_role("alert")).to_contain_text("total")
    dialog.locator("[name=value]").fill(json.dumps({"total": LARGE}))
    click(dialog, "Produce")
    expect(page.locator("tr.record")).to_contain_text(str(LARGE))
    assert [message.value() for message in read(cluster, topic)] == [framed(schema_id, payload)]


def test_a_subject_shows_its_versions_and_their_differences(page, broker, registry):
    registry.register("shown-part", record("Part"))
    references = {"references": [{"name": "Part", "subject": "shown-part", "version": 1}]}
    for field in ("first", "second", "third"):
        schema_id = registry.register(quote(MARKUP), record("Shown", field, part="Part") | references)
    visit(page, broker, "schemas?q=onerror")
    expect(row(page, MARKUP)).to_have_text([MARKUP, "Avro", "3", str(schema_id)])
    page.get_by_role("link", name=MARKUP).click()
    expect(page.locator("del")).to_contain_text('"second"')
    expect(page.locator("ins")).to_contain_text('"third"')
    page.get_by_role("combobox", name="Version").select_option("1")
    expect(page.get_by_role("region", name="Version 1", exact=True)).to_contain_text('"first"')
    page.get_by_label("Compare with").select_option("3")
    expect(page.locator("del")).to_contain_text('"third"')
    expect(row(page, "shown-part")).to_have_text(["Part", "shown-part", "1"])


@pytest.mark.long
def test_a_long_schema_is_folded_and_a_missing_base_is_replaced(page, broker, registry):
    for count in (100, 101):
        registry.register("folded", record("Long", *(f"f{index}" for index in range(count))))
    visit(page, broker, "subject?name=folded&version=latest&base=9")
    expect(page.locator("ins")).to_contain_text('"f100"')
    expect(page.locator("pre.diff")).to_contain_text("unchanged lines")
    expect(page.locator("pre.diff")).not_to_contain_text('"f50"')


@pytest.mark.long
def test_a_value_with_an_unknown_id_causes_a_warning(page, cluster, broker):
    produce(cluster, "unknown-id", [{"value": framed(999_998)}])
    shown_values(page, broker, "unknown-id", 1)
    expect(page.get_by_text("Some records are shown and searched as bytes")).to_be_visible()
