"""Filters, escaped text, typed times, and refused records."""

import json
import operator
import random
from decimal import Decimal

import pytest
from playwright.sync_api import expect

from console.pages import click, offsets, read_pages, request, visit
from harness.topics import create_topic, produce

OPERATORS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, "<=": operator.le, ">": operator.gt,
             ">=": operator.ge}


def test_filters_and_searches_agree_with_python(cluster, broker):
    choices = random.Random(1)
    amounts = [str(2**53), str(2**53 + 1), str(2**64 + 1), str(-2**63), "0.1", "0.10000000000000000001", "1e2", "100",
               "-0.0", "0"]
    names = ["Žofie", "😀", 'a "b"', "a/b\\c", "tab\there", "plain"]
    orders = [(choices.choice(amounts), choices.choice(names)) for _ in range(120)]
    create_topic(cluster, "filtered")
    produce(cluster, "filtered", (
        {"value": f'{{"order": {{"amount": {amount}, "names": [{json.dumps(name, ensure_ascii=index % 2)}]}}}}'}
        for index, (amount, name) in enumerate(orders)))

    def check(holds, **query):
        pages = read_pages(broker, **{"topic": "filtered", "from": "oldest", "limit": 500, **query})
        found = [int(record["offset"]) for page in pages for record in page]
        assert found == [offset for offset, order in enumerate(orders) if holds(*order)], query

    for symbol, compare in OPERATORS.items():
        for bound in (str(2**53 + 1), "0.1", "100.0", "0"):
            check(lambda amount, _, c=compare, b=bound: c(Decimal(amount), Decimal(b)),
                  filter=f"value.order.amount {symbol} {bound}")
    for wanted in names:
        check(lambda _, name, w=wanted: name == w, filter=f"value.order.names[*] = {json.dumps(wanted)}")
        check(lambda _, name, w=wanted: name == w, query=wanted.upper())


@pytest.mark.long
def test_a_filter_is_typed_explained_and_shared(page, cluster, broker):
    create_topic(cluster, "queried")
    produce(cluster, "queried", [{"value": json.dumps({"id": 2**53 + index, "city": "Plzeň"})} for index in range(3)])
    visit(page, broker, "topic?name=queried")
    page.get_by_label("Filter").fill("id >")
    click(page, "Read")
    expect(page.get_by_role("alert")).to_contain_text("The filter needs a number")
    page.get_by_label("Filter").fill("town = Plzeň")
    click(page, "Read")
    expect(page.get_by_text("No searched record has the field town")).to_be_visible()
    page.get_by_label("Filter").fill(f"value.id = {2**53 + 1}")
    page.get_by_label("Search").fill("plzeň")
    click(page, "Read")
    expect(page.get_by_text("1 found in 3 records")).to_be_visible()
    page.reload()
    shown = page.locator("tr.record td:last-child")
    expect(shown).to_have_text(['{"id": 9007199254740993, "city": "Plzeň"}'])
    page.get_by_label("Show as").select_option("Text")
    expect(shown).to_have_text([r'{"id": 9007199254740993, "city": "Plze\u0148"}'])


@pytest.mark.long
def test_times_are_accepted_with_any_precision(browser, cluster, broker):
    noon = 1_769_860_800_000
    create_topic(cluster, "times", retention_ms="-1", message_timestamp_after_max_ms=str(2**63 - 1))
    produce(cluster, "times", [{"value": "x", "timestamp": noon + 5500}])
    with browser.new_context(timezone_id="Europe/Prague") as context:
        page = context.new_page()
        visit(page, broker, "topic?name=times&from=time&at=2026-01-31T12:00:05Z")
        expect(offsets(page)).to_have_text(["0"])
        for typed, after_noon in [
            ("2026-01-31", -13 * 3_600_000), ("2026-01-31 13:00", 0), (" 2026-01-31T13:00:05 ", 5000),
            ("2026-01-31 9:00", -4 * 3_600_000), ("2026-01-31 13:00:05.5", 5500), ("2026-01-31T12:00:05,123456Z", 5123),
            ("2026-01-31T07:00-05", 0), ("2026-01-31 17:30:01 +0530", 1000), ("1769860802", 2000), (str(noon + 1), 1),
        ]:
            page.get_by_label("Local time").fill(typed)
            click(page, "Read")
            assert page.url.endswith(f"at={noon + after_noon}"), typed
        for typed in ("", "2026-02-30", "2026-01-31 25:00", "01/02/2026", "20260131"):
            page.get_by_label("Local time").fill(typed)
            click(page, "Read")
            expect(page.get_by_role("alert")).to_contain_text("Enter a time such as")


def test_times_have_their_offset_and_one_that_the_clocks_skip_or_repeat_is_refused(browser, cluster, broker):
    create_topic(cluster, "zoned", retention_ms="-1")
    produce(cluster, "zoned", [{"value": "x", "timestamp": 1_769_860_800_000}])
    with browser.new_context(timezone_id="Europe/Prague") as context:
        page = context.new_page()
        visit(page, broker, "topic?name=zoned&from=time&at=0")
        expect(page.locator("tr.record")).to_contain_text("2026-01-31T13:00:00.000+01:00")
        for typed, advice in [("2026-03-29 02:30", "2026-03-29T02:30:00+01:00 or 2026-03-29T02:30:00+02:00"),
                              ("2025-10-26 02:30", "2025-10-26T02:30:00+02:00 or 2025-10-26T02:30:00+01:00")]:
            page.get_by_label("Local time").fill(typed)
            click(page, "Read")
            expect(page.get_by_role("alert")).to_contain_text(advice)
        page.get_by_label("Local time").fill("2025-10-26 03:00")
        click(page, "Read")
        assert page.url.endswith("at=1761444000000")


def test_a_refused_record_has_the_brokers_reason(page, cluster, broker):
    create_topic(cluster, "keyed", cleanup_policy="compact", max_message_bytes="200")
    visit(page, broker, "topic?name=keyed")
    click(page, "Produce record")
    form = page.get_by_role("dialog")
    form.get_by_placeholder("Needed for compaction").fill("k" * 300)
    click(form, "Produce")
    expect(form.get_by_role("alert")).to_contain_text("MESSAGE_TOO_LARGE")
    status, text = request(broker, "/api/produce", {"topic": "keyed", "key": None, "value": "", "headers": []})
    assert status == 400 and "Compacted topic cannot accept message without key" in text, text
    large = {"topic": "keyed", "key": "aw==", "value": "AAAA" * 100, "headers": []}
    status, text = request(broker, "/api/produce", large)
    assert status == 400 and "200" in text and text.endswith("(MESSAGE_TOO_LARGE)"), text


def test_a_headers_name_may_contain_dots(cluster, broker):
    create_topic(cluster, "dotted")
    headers = [("a.b.c", "1"), ("a.b", '{"c": 1}'), ("a", '{"b": {"c": 1}}'), ("a.bc", "1"), ("a.b.c.d", "1"),
               ("ab.c", "1"), ("a.b.c", "2")]
    produce(cluster, "dotted", [{"value": "", "headers": [header]} for header in headers])
    [page] = read_pages(broker, **{"topic": "dotted", "from": "oldest", "filter": "headers.a.b.c = 1"})
    assert [record["offset"] for record in page] == ["0", "1", "2"]


def test_a_cursor_beyond_the_end_of_the_log_is_refused(cluster, broker):
    create_topic(cluster, "shorter")
    produce(cluster, "shorter", [{"value": "only"}])
    for origin in ("oldest", "newest"):
        query = {"topic": "shorter", "from": origin, "limit": 50, "cursor": [[0, "0", "100"]]}
        status, text = request(broker, "/api/records", query)
        assert status == 409 and "truncated or created again" in text
