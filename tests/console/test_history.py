"""The charts of the history, and the events beside them."""

import json
import re
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import expect

from console.pages import commit, first_record, request, row, visit
from harness.topics import create_topic, produce

WRITER = "<img src=x onerror=alert(1)>"


def line(page, chart, label):
    """The latest value of a line."""
    return page.get_by_role("region", name=chart, exact=True).locator(".u-series", has_text=label).locator(".u-value")


def test_a_topic_shows_earlier_events_and_its_clients_and_keeps_its_range(page, cluster, broker):
    create_topic(cluster, "charted")
    produce(cluster, "charted", [{"value": "x"}], client_id=WRITER)
    visit(page, broker, "topic?name=charted&tab=history")
    expect(row(page.get_by_role("region", name="Writers"), WRITER).first).to_have_text(WRITER)
    expect(page.get_by_role("region", name="Readers")).to_contain_text("No client has read this topic")
    expect(page.get_by_role("region", name="Timeline")).to_contain_text("create topic charted")
    chart = page.get_by_role("region", name="Records written per second")
    expect(chart.locator(".mark").first).to_have_attribute("title", re.compile("charted"))

    page.get_by_role("link", name="7d").click()
    expect(page).to_have_url(re.compile(r"name=charted&tab=history&range=7d$"))
    expect(page.get_by_role("link", name="7d")).to_have_attribute("aria-current", "true")
    area = chart.locator(".u-over")
    area.drag_to(area, source_position={"x": 10, "y": 20}, target_position={"x": 60, "y": 20}, steps=3)
    expect(page).to_have_url(re.compile(r"&since=\d+&until=\d+$"))
    expect(page.get_by_role("region", name="Timeline")).to_contain_text("No event in this range")


def test_rebalances_do_not_displace_findings_from_the_overview(page, broker):
    recorded = [("group-rebalanced", "group")] * 200 + [("finding-ended", "cluster"), ("consumer-stuck", "group")]

    def answer(route):
        wanted = set(parse_qs(urlsplit(route.request.url).query)["kind"][0].split(","))
        events = [{"time": "1", "node": 1, "kind": kind, "text": kind}
                  for kind, category in recorded if wanted & {kind, category}]
        route.fulfill(json={"events": events[:200], "warnings": []})

    page.route("**/api/events?*", answer)
    visit(page, broker)
    entries = page.get_by_role("region", name="Timeline").locator("li span")
    expect(entries).to_have_text(["finding-ended", "consumer-stuck"])


@pytest.mark.long
def test_a_cluster_without_a_history_says_so_once(page, broker):
    page.route("**/api/history?*", lambda route: route.fulfill(status=503, body="this cluster keeps no history"))
    visit(page, broker)
    expect(page.get_by_text("This cluster keeps no history.")).to_be_visible()
    expect(page.get_by_role("region", name="Records written per second")).to_be_hidden()
    expect(page.get_by_role("region", name="Brokers")).to_contain_text("Up")


@pytest.mark.long
def test_the_pages_draw_what_happened_before_they_were_opened(page, new_cluster):
    cluster = new_cluster().start()
    [broker] = cluster.brokers
    create_topic(cluster, "orders", 10)
    records = [{"value": "x", "partition": index} for index in range(10) for _ in range(1 + index)]
    commit(cluster, "billing", "orders", [0] * 10)
    visit(page, broker, "group?name=billing")
    expect(line(page, "Lag in records", "All topics")).to_have_text("0")
    visit(page, broker, "topics")
    produce(cluster, "orders", records, client_id=WRITER)
    first_record(cluster, "orders")

    visit(page, broker, "group?name=billing")
    expect(line(page, "Lag in records", "All topics")).to_have_text("55")
    expect(line(page, "Lag in time", "oldest record")).to_have_text(re.compile(r"\d m?s$"))
    visit(page, broker, "topic?name=orders&tab=history")
    expect(line(page, "Records per second by writer", WRITER)).to_be_visible()
    expect(line(page, "Lag by group, in records", "billing")).to_have_text("55")
    partitions = page.get_by_role("region", name="Busiest partitions")
    expect(partitions).to_contain_text("2 more with lower peaks")
    expect(partitions).to_contain_text("Partition 9")
    expect(page.get_by_role("region", name="Readers")).to_contain_text("rdkafka")
    visit(page, broker, "broker?id=1")
    expect(line(page, "Disk space", "Free")).to_have_text(re.compile(r"\d [KMGT]iB$"))
    visit(page, broker)
    expect(line(page, "Largest lags, in records", "billing")).to_have_text("55")

    for since, until in [(0, 2**63 - 1), (-2**63, 0), (5, 1)]:
        status, text = request(broker, f"/api/history?metrics=node.cpu&since={since}&until={until}")
        assert status == 200 and json.loads(text)["points"] <= 1000, text
