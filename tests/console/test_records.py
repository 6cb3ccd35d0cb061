"""Reading, searching, tailing, exporting and producing records."""

import http.client
import json
import re

import pytest
from playwright.sync_api import expect

from console.pages import click, first_record, numbers, offsets, request, visit
from harness.commands import vltava
from harness.processes import wait_for
from harness.topics import consume, create_topic, produce

MARKUP = '<script>alert("script")</script><img src=x onerror=alert("image")>'
NUMBERS = '{"id":9223372036854775807,"odd":9007199254740993,"price":0.10000000000000000001,"none":[]}'


def test_markup_stays_text_and_numbers_stay_exact_in_the_page_and_the_export(page, cluster, broker):
    create_topic(cluster, "exact", message_timestamp_after_max_ms=str(2**63 - 1), retention_ms="-1")
    large = "é" * 20_000 + "END"
    produce(cluster, "exact", [
        {"key": MARKUP, "value": MARKUP, "headers": [(MARKUP, MARKUP)], "timestamp": 1},
        {"key": "=1+1", "value": NUMBERS, "timestamp": 2},
        {"key": b"\xff\x00", "value": None, "timestamp": 3},
        {"value": large, "timestamp": 2**63 - 1},
    ])
    visit(page, broker, "topic?name=exact&from=oldest")
    expect(offsets(page)).to_have_text(numbers(0, 4))
    for offset in range(4):
        click(page, f"Record at offset {offset} of partition 0")
    values, keys = (page.get_by_role("region", name=name).locator("pre") for name in ("Value", "Key"))
    expect(values.nth(0)).to_have_text(MARKUP)
    expect(page.locator("dl > *")).to_have_text([MARKUP, MARKUP])
    assert page.locator("main script, main img").count() == 0
    assert values.nth(1).text_content() == (
        '{\n  "id": 9223372036854775807,\n  "odd": 9007199254740993,\n'
        '  "price": 0.10000000000000000001,\n  "none": []\n}')
    expect(keys.nth(2)).to_contain_text("00000000  ff 00")
    expect(values.nth(2)).to_have_text("null")
    expect(page.get_by_text(f"Timestamp {2**63 - 1}")).to_be_visible()
    expect(page.get_by_text("Truncated")).to_be_visible()

    with page.expect_download() as download:
        click(page, "Export")
    lines = [json.loads(line) for line in download.value.path().read_text().splitlines()]
    assert [(line["key"], line["value"]) for line in lines] == [
        (MARKUP, MARKUP), ("=1+1", NUMBERS), ({"base64": "/wA="}, None), (None, large)]
    assert (lines[0]["headers"], lines[3]["timestamp"]) == ([[MARKUP, MARKUP]], str(2**63 - 1))

    page.get_by_label("Show as").select_option("Hex")
    expect(keys.nth(1)).to_contain_text("3d 31 2b 31")


@pytest.mark.long
def test_an_export_of_the_newest_records_is_written_back_in_order(page, cluster, broker):
    for topic in ("exported", "replayed"):
        create_topic(cluster, topic)
    produce(cluster, "exported", [{"key": b"\xff", "value": "\ufeffa\r\n", "headers": [("h", b"\xfe"), ("n", None)]},
                                  {"key": "", "value": b"\x80" * 100_000}, {"key": b"\xff", "value": None}])
    visit(page, broker, "topic?name=exported")
    expect(offsets(page)).to_have_text(["2", "1", "0"])
    with page.expect_download() as download:
        click(page, "Export")
    vltava(cluster, "produce", "replayed", "--input", "json", input=download.value.path().read_text())
    original, copy = ([(record.key(), record.value(), record.headers(), record.timestamp())
                       for record in consume(cluster, topic, 3)] for topic in ("exported", "replayed"))
    assert copy == original


@pytest.mark.long
def test_seeking_paging_searching_and_sharing(page, cluster, broker):
    create_topic(cluster, "seek", retention_ms="-1")
    produce(cluster, "seek", ({"value": f"{'Needle' if index % 100 == 0 else 'hay'} {index}",
                               "timestamp": 1_700_000_000_000 + index * 1000} for index in range(6000)))
    visit(page, broker, "topic?name=seek")
    expect(offsets(page)).to_have_text(numbers(5999, 5949, -1))

    page.get_by_label("Start at").select_option("Offset")
    page.get_by_role("textbox", name="Offset").fill("5930")
    click(page, "Read")
    expect(offsets(page)).to_have_text(numbers(5930, 5980))
    click(page, "Next page")
    expect(offsets(page)).to_have_text(numbers(5980, 6000))

    page.get_by_label("Start at").select_option("Time")
    page.get_by_label("Local time").fill("2023-11-14T22:15:01")
    click(page, "Read")
    expect(offsets(page).first).to_have_text("101")

    page.get_by_label("Start at").select_option("Oldest")
    page.get_by_label("Search").fill("needle")
    click(page, "Read")
    expect(offsets(page)).to_have_text(numbers(0, 5000, 100))
    click(page, "Next page")
    expect(page.get_by_text("60 found in 6,000 records")).to_be_visible()

    click(page, "Record at offset 5100 of partition 0")
    page.get_by_role("link", name="Link to this record").click()
    page.reload()
    expect(page.get_by_role("region", name="Value")).to_contain_text("Needle 5100")


@pytest.mark.long
def test_a_search_shows_progress_and_can_be_cancelled_and_continued(page, cluster, broker):
    create_topic(cluster, "cancel")
    produce(cluster, "cancel", [{"value": "hay"}, {"value": "needle"}])
    # The held request stands for a search that takes long.
    page.route("**/api/records", lambda route: None, times=1)
    visit(page, broker, "topic?name=cancel&from=oldest&q=needle")
    expect(page.get_by_role("progressbar", name="Progress")).to_be_visible()
    click(page, "Cancel")
    expect(page.get_by_text("cancelled at 0%")).to_be_visible()
    click(page, "Continue")
    expect(page.get_by_text("1 found in 2 records")).to_be_visible()


@pytest.mark.long
def test_a_tail_shows_what_the_form_produces_and_misses_nothing_while_paused(page, cluster, broker):
    create_topic(cluster, "tail", 2)
    produce(cluster, "tail", [{"value": "before", "partition": 0}])
    with page.expect_response("**/api/records"):
        visit(page, broker, "topic?name=tail&from=tail")
    click(page, "Produce record")
    form = page.get_by_role("dialog")
    form.get_by_label("Key", exact=True).fill("zz")
    form.get_by_label("Key format").select_option("Hex")
    form.get_by_label("Value", exact=True).fill(NUMBERS)
    form.get_by_label("Value format").select_option("JSON")
    form.get_by_label("Partition").fill("1")
    form.get_by_label("Headers").fill("trace=a=b")
    click(form, "Produce")
    expect(form.get_by_role("alert")).to_have_text("The key must be pairs of hex digits.")
    form.get_by_label("Key", exact=True).fill("ff 01")
    click(form, "Produce")
    shown = page.locator("tr.record td:last-child")
    expect(shown).to_have_text([NUMBERS])
    record = first_record(cluster, "tail", 1)
    assert (record.key(), record.value(), record.headers()) == (b"\xff\x01", NUMBERS.encode(), [("trace", b"a=b")])

    click(page, "Pause")
    expect(page.get_by_text(re.compile("paused"))).to_be_visible()
    produce(cluster, "tail", [{"value": "meanwhile", "partition": 0}])
    click(page, "Continue")
    expect(shown).to_have_text(["meanwhile", NUMBERS])


def test_reads_are_limited_and_a_closed_connection_ends_its_read(cluster, broker):
    create_topic(cluster, "limited")
    tail = {"topic": "limited", "from": "tail", "limit": 1}

    def start():
        connection = http.client.HTTPConnection("127.0.0.1", broker.http_port, timeout=60)
        connection.request("POST", "/api/records", json.dumps(tail), {"content-type": "application/json"})
        response = connection.getresponse()
        return (connection, response) if response.status == 200 else None

    tails = [wait_for("a free read", start) for _ in range(8)]
    assert request(broker, "/api/records", tail) == (
        429, "the console is running 8 searches and tails, which is its limit: try again shortly")
    assert broker.get("/livez", 60) == (200, "live\n")
    for connection, response in tails:
        response.close()
        connection.close()
    # Sooner than the 20 seconds after which a read ends by itself.
    wait_for("a free read", lambda: request(broker, "/api/records", {**tail, "from": "oldest"})[0] == 200, 15)
