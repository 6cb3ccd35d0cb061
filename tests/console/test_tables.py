"""Sorting and filtering tables, and values with units."""

import json

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from playwright.sync_api import expect

from console.pages import click, commit, request, row, visit
from harness.processes import wait_for
from harness.topics import create_topic, produce


def names(page):
    return page.locator("tbody tr td:first-child")


@pytest.mark.long
def test_the_biggest_topic_and_the_slowest_group_are_found_beyond_the_first_page(page, new_cluster, tmp_path):
    cluster = new_cluster().start()
    topics = [f"topic-{index}" for index in range(55)]
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for created in admin.create_topics([NewTopic(topic, 1, 1) for topic in topics], operation_timeout=60).values():
        created.result(120)
    # As text, 9 would be the largest. By name, these topics are on the second page.
    for topic, count in [("topic-8", 9), ("topic-9", 1100)]:
        produce(cluster, topic, [{"value": "x" * 10}] * count)
        commit(cluster, f"reads-{topic}", topic, [0])
    visit(page, cluster.brokers[0], "topics")
    expect(page.get_by_text("1–50 of 55")).to_be_visible()
    held = []
    page.route("**/api/topics/lag?queues=true", lambda route: held.append(route), times=1)
    click(page, "Groups")
    expect(page.get_by_text("Loading groups and lag…")).to_be_visible()
    wait_for("the request for the lag", lambda: page.title() and held)[0].continue_()
    expect(page.get_by_text("Loading groups and lag…")).to_have_count(0)
    for title in ("Size", "Records", "Largest lag"):
        click(page, title)
        expect(page.get_by_role("columnheader", name=title)).to_have_attribute("aria-sort", "descending")
        expect(names(page).nth(0)).to_have_text("topic-9")
        expect(names(page).nth(1)).to_have_text("topic-8")
    page.screenshot(path=tmp_path / "sorted.png")
    click(page, "Largest lag")
    expect(names(page).first, "unknown values stay last").to_have_text("topic-8")

    click(page, "Name")
    click(page, "Next")
    expect(names(page)).to_have_text(topics[50:])
    page.get_by_label("Filter topics").press_sequentially("C-5")
    expect(names(page)).to_have_text(["topic-5", *topics[50:]])
    expect(page.get_by_label("Filter topics")).to_be_focused()
    page.reload()
    expect(page.get_by_text("6 of 55 rows")).to_be_visible()
    page.get_by_label("Filter topics").fill("absent")
    expect(page.get_by_text("Nothing matches the filter.")).to_be_visible()

    visit(page, cluster.brokers[0], "groups")
    click(page, "Lag in records")
    expect(names(page)).to_have_text(["reads-topic-9", "reads-topic-8"])
    page.set_viewport_size({"width": 390, "height": 844})
    page.get_by_label("Sort by").select_option("Lag in records")
    expect(names(page)).to_have_text(["reads-topic-8", "reads-topic-9"])


@pytest.mark.long
def test_5000_rows_are_sorted_exactly_and_only_a_page_is_built(page, broker):
    def group(index):
        return {"name": f"group-{index}", "state": "Empty", "kind": "classic", "topics": [f"topic-{index % 1000}"],
                "coordinator": 1, "lag": str(2**60 + index * 7 % 5000), "lag_ms": None}

    reply = {"groups": list(map(group, range(5000))), "page": {"index": 0, "size": 50, "total": 5000}, "warnings": []}
    page.route("**/api/groups?*", lambda route: route.fulfill(json=reply))
    visit(page, broker, "groups?sort=-Lag in records")
    expect(names(page)).to_have_count(50)
    expect(names(page).first).to_have_text("group-2857")
    expect(page.get_by_text("has no value")).to_have_count(0)
    click(page, "Lag in time")
    expect(page.get_by_text("Lag in time has no value in the last 5,000 rows")).to_be_visible()
    click(page, "Lag in records")
    page.get_by_label("Filter groups").fill("classic topic-999")
    expected = sorted(range(999, 5000, 1000), key=lambda index: -(index * 7 % 5000))
    expect(names(page)).to_have_text([f"group-{index}" for index in expected])


@pytest.mark.long
def test_durations_and_sizes_are_accepted_and_shown_with_units(page, cluster, broker, tmp_path):
    visit(page, broker, "topics")
    click(page, "Create topic")
    form = page.get_by_role("dialog")
    form.get_by_label("Name", exact=True).fill("units")
    form.get_by_label("Configs").fill("retention.ms=3")
    click(form, "Create")
    expect(form).to_contain_text("will keep records for only 3ms")
    form.get_by_label("Configs").fill("retention.ms=3d\nsegment.bytes=64MiB")
    click(form, "Create")
    page.get_by_role("link", name="Configuration").click()
    expect(row(page, "259200000").nth(1)).to_have_text("3d 259200000")
    expect(row(page, "67108864").nth(1)).to_have_text("64 MiB 67108864")
    click(page, "Edit retention.bytes")
    form.get_by_label("Value").fill("7d")
    click(form, "Save")
    expect(form.get_by_role("alert")).to_contain_text("expected a size")
    page.screenshot(path=tmp_path / "refused.png")
    form.get_by_label("Value").fill("1.5 GB")
    click(form, "Save")
    expect(row(page, "1500000000").first).to_have_text("retention.bytes")


def test_a_queues_durations_are_numbers_or_text(cluster, broker):
    create_topic(cluster, "timed")
    settings = {"lock_ms": 20_000, "backoff_ms": "2s", "max_backoff_ms": "1m"}
    queue = {"name": "timed", "topics": ["timed"], "to": "earliest", "settings": settings}
    assert request(broker, "/api/queues/create", queue)[0] == 200
    configs = json.loads(request(broker, "/api/queue/configs?name=timed")[1])
    assert [configs[name] for name in ("share.record.lock.duration.ms", "vltava.share.redelivery.backoff.ms",
                                       "vltava.share.redelivery.backoff.max.ms")] == ["20000", "2000", "60000"]
    status, text = request(broker, "/api/queue/configure", {"name": "timed", "settings": {"lock_ms": "30 days"}})
    assert status == 400 and "too long" in text, text
