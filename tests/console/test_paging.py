"""Paging in both directions, compared with what librdkafka reads."""

import random
import time

import pytest
from confluent_kafka import Producer
from playwright.sync_api import expect

from console.pages import click, numbers, offsets, read_pages, visit
from harness.processes import wait_for
from harness.topics import consume, create_topic, produce


def read_places(cluster, topic, partitions, committed=False):
    """(partition, offset, value) of all records, in ascending order."""
    records = consume(cluster, topic, partitions=range(partitions), is_strict=True,
                      isolation_level="read_committed" if committed else "read_uncommitted")
    return [(record.partition(), record.offset(), record.value()) for record in records]


def check_backwards(broker, expected, **query):
    """Every page but the last is full, and each partition's offsets descend through all of the expected ones."""
    pages = list(read_pages(broker, **{"from": "newest", **query}))
    assert all(len(page) == 50 for page in pages[:-1])
    places = [(record["partition"], int(record["offset"])) for page in pages for record in page]
    assert sorted(reversed(places), key=lambda place: place[0]) == [record[:2] for record in expected]


@pytest.mark.long(except_ids=["True"])
@pytest.mark.parametrize("committed", [False, True])
def test_backwards_over_markers_and_aborted_and_open_transactions(cluster, broker, committed):
    topic, choices = f"transactional-{committed}", random.Random(1)
    create_topic(cluster, topic, 3, retention_ms="-1")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": topic, "retry.backoff.ms": 5})
    producer.init_transactions(60)
    for size, end in [(200, "commit"), (3000, "abort"), (1, "commit"), (90, "commit"), (600, "abort"), (70, None)]:
        producer.begin_transaction()
        for _ in range(size):
            producer.produce(topic, choices.choice(["needle", "hay", "hay"]), partition=choices.randrange(3),
                             timestamp=choices.randrange(1, 1000))
        assert producer.flush(60) == 0
        if end:
            getattr(producer, f"{end}_transaction")(60)
    try:
        expected = read_places(cluster, topic, 3, committed)
        assert len(expected) == (291 if committed else 3961)
        check_backwards(broker, expected, topic=topic, read_uncommitted=not committed)
        needles = [record for record in expected if record[2] == b"needle"]
        check_backwards(broker, needles, topic=topic, read_uncommitted=not committed, query="needle")
    finally:
        producer.abort_transaction(60)


def test_backwards_over_the_gaps_of_compaction(new_cluster):
    cluster = new_cluster(log_cleaner_backoff_ms="50").start()
    create_topic(cluster, "compacted", 2, cleanup_policy="compact", segment_ms="50", min_cleanable_dirty_ratio="0")
    keys = [*range(60), *["same"] * 5000, *range(60, 70), *["other"] * 5000]
    produce(cluster, "compacted", ({"key": str(key), "value": "x", "partition": partition}
                                   for key in keys for partition in (0, 1)))

    def is_compacted():
        produce(cluster, "compacted", [{"key": str(time.time()), "value": "x", "partition": index} for index in (0, 1)])
        return sum(offset < len(keys) for _, offset, _ in read_places(cluster, "compacted", 2)) == 2 * 72

    wait_for("compaction", is_compacted, 90, 0.2)
    check_backwards(cluster.brokers[0], read_places(cluster, "compacted", 2), topic="compacted")


@pytest.mark.long
def test_the_page_steps_both_ways_from_the_newest_and_from_an_offset(page, cluster, broker):
    create_topic(cluster, "steps")
    produce(cluster, "steps", ({"value": "needle" if index % 2 else "hay"} for index in range(130)))
    previous, following = (page.get_by_role("button", name=f"{name} page") for name in ("Previous", "Next"))
    visit(page, broker, "topic?name=steps")
    expect(offsets(page)).to_have_text(numbers(129, 79, -1))
    expect(previous).to_be_disabled()
    for button, shown in [(following, (79, 29)), (following, (29, -1)), (previous, (79, 29)), (following, (29, -1))]:
        button.click()
        expect(offsets(page)).to_have_text(numbers(*shown, -1))
    expect(following).to_be_disabled()

    page.get_by_label("Search").fill("needle")
    click(page, "Read")
    expect(offsets(page)).to_have_text(numbers(129, 29, -2))
    following.click()
    expect(page.get_by_text("65 found in 130 records")).to_be_visible()

    visit(page, broker, "topic?name=steps&from=offset&at=70")
    expect(offsets(page)).to_have_text(numbers(70, 120))
    for shown in [(20, 70), (0, 20)]:
        previous.click()
        expect(offsets(page)).to_have_text(numbers(*shown))
    expect(previous).to_be_disabled()


@pytest.mark.long
def test_pages_that_are_no_longer_kept_are_read_again(page, cluster, broker):
    create_topic(cluster, "far")
    produce(cluster, "far", [{"value": "x"}] * 1100)
    visit(page, broker, "topic?name=far")
    expect(offsets(page).first).to_have_text("1099")
    for name, firsts in [("Next page", range(1049, 0, -50)), ("Previous page", range(99, 1100, 50))]:
        page.get_by_role("button", name=name).focus()
        for first in firsts:
            page.keyboard.press("Enter")
            expect(offsets(page).first).to_have_text(str(first))
            expect(offsets(page).nth(49)).to_have_text(str(first - 49))
    expect(page.get_by_role("button", name="Previous page")).to_be_disabled()
