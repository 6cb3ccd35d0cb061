"""Groups, their lag and resets, and open transactions."""

import re
import subprocess
import time

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from playwright.sync_api import expect

from console.pages import click, commit, committed, request, row, visit
from harness.processes import binary, wait_for
from harness.topics import create_topic, produce

NAME = '../<img src=x onerror=alert(1)>?a=b&c#d'


def test_lag_in_records_and_time_and_a_reset_with_preview(page, cluster, broker):
    create_topic(cluster, "lag", 2)
    three_hours_ago = int(time.time() - 3 * 3600) * 1000
    produce(cluster, "lag", ({"value": "x", "partition": index % 2, "timestamp": three_hours_ago}
                             for index in range(20)))
    commit(cluster, NAME, "lag", [4, 2**63 - 1])

    visit(page, broker, "topics?q=lag")
    expect(row(page, "In sync").last).to_have_text("6")
    visit(page, broker, "groups?q=onerror")
    expect(row(page, "onerror")).to_have_text([NAME, "Empty", "classic", "lag", "1", "6", re.compile(r"^3 h \d+ min$")])
    page.get_by_role("link", name=NAME).click()
    expect(page.get_by_role("heading", level=1)).to_have_text(NAME)
    expect(row(page, "9,223")).to_have_text(["lag", "1", "9,223,372,036,854,775,807", "10", "0", "0 s", "–"])

    click(page, "Reset offsets")
    form = page.get_by_role("dialog")
    click(form, "Preview")
    expect(row(form, "lag-0")).to_have_text(["lag-0", "4", "0", "-4", "10"])
    form.get_by_label("Reset to").select_option("Shift by")
    form.get_by_label("Number").fill("-1")
    click(form, "Preview")
    expect(row(form, "lag-0")).to_have_text(["lag-0", "4", "3", "-1", "7"])
    assert committed(cluster, NAME, "lag", 2) == [4, 2**63 - 1], "a preview changes nothing"
    click(form, "Reset offsets")
    expect(form).to_have_count(0)
    assert committed(cluster, NAME, "lag", 2) == [3, 10]

    click(page, "Delete group")
    click(form, "Delete")
    expect(page.get_by_role("heading", name="Groups")).to_be_visible()
    assert all(offset < 0 for offset in committed(cluster, NAME, "lag", 2))


@pytest.mark.long
def test_one_record_of_one_partition_is_skipped(page, cluster, broker, tmp_path):
    create_topic(cluster, "poison", 3)
    produce(cluster, "poison", ({"value": "x", "partition": index % 3} for index in range(30)))
    commit(cluster, "poison", "poison", [5, 5, 5])
    visit(page, broker, "group?name=poison")
    click(page, "Reset offsets")
    form = page.get_by_role("dialog")
    for partitions, target, number, cause in [
        ("1", "An offset", "+1", 'choose "Shift by"'),
        ("1", "An offset", "1,5", "whole number"),
        ("1", "An offset", "1700000000000", 'past the end of every partition: choose "A time"'),
        ("one", "Shift by", "+1", "as numbers"),
        ("3", "Shift by", "+1", "Cannot reset: poison has no partition 3"),
    ]:
        form.get_by_label("Partitions").fill(partitions)
        form.get_by_label("Reset to").select_option(target)
        form.get_by_label("Number").fill(number)
        click(form, "Preview")
        expect(form.get_by_role("alert")).to_contain_text(cause)
    form.get_by_label("Partitions").fill("1")
    click(form, "Preview")
    expect(row(form, "poison-")).to_have_text(["poison-1", "5", "6", "+1", "4"])
    page.screenshot(path=tmp_path / "preview.png")
    click(form, "Reset offsets")
    expect(form).to_have_count(0)
    assert committed(cluster, "poison", "poison", 3) == [5, 6, 5]


@pytest.mark.long
def test_a_time_may_be_an_age(page, cluster, broker):
    create_topic(cluster, "aged")
    now = int(time.time())
    produce(cluster, "aged", ({"value": "x", "timestamp": (now - hours * 3600) * 1000} for hours in (48, 24, 2, 1)))
    commit(cluster, "aged", "aged", [0])
    visit(page, broker, "group?name=aged")
    click(page, "Reset offsets")
    form = page.get_by_role("dialog")
    form.get_by_label("Reset to").select_option("A time")
    for text, offset in [("1.5d", "1"), ("2h30m", "2"), ("90m ago", "3"), ("1w", "0"), (f"@{now - 7200}", "2")]:
        form.get_by_label("Local time").fill(text)
        click(form, "Preview")
        expect(row(form, "aged-0").nth(2)).to_have_text(offset)


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_members_are_shown_and_prevent_a_reset(page, cluster, broker, protocol):
    name = f"members-{protocol}"
    create_topic(cluster, name, 2)
    commit(cluster, name, name, [0, 0])
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name, "client.id": "reader",
                         "group.protocol": protocol})
    consumer.subscribe([name])
    wait_for("the assignment", lambda: consumer.poll(0.1) or consumer.assignment(), 60)
    visit(page, broker, f"group?name={name}")
    members = page.get_by_role("region", name="Members")
    expect(row(members, "reader").last).to_have_text(re.compile(f"{name}: (0, 1|1, 0)"))
    for label in ("Reset offsets", "Delete group"):
        expect(page.get_by_role("button", name=label)).to_be_disabled()
    status, text = request(broker, "/api/group/reset", {"name": name, "offsets": [[name, 0, "0"]]})
    assert status == 409 and "members" in text, text
    reset = [binary(), "groups", "reset", name, "--to", "earliest", "--execute", "-b", broker.address]
    assert text in subprocess.run(reset, capture_output=True, text=True, timeout=120, check=False).stderr
    consumer.close()
    expect(page.get_by_role("button", name="Reset offsets")).to_be_enabled()


@pytest.mark.long
def test_a_marker_is_no_lag_and_an_open_transaction_can_be_aborted(page, cluster, broker):
    create_topic(cluster, "txn")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "<b>payments</b>",
                         "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("txn", "kept")
    producer.commit_transaction(60)
    commit(cluster, "after-last-record", "txn", [1])
    visit(page, broker, "group?name=after-last-record")
    expect(row(page, "txn")).to_have_text(["txn", "0", "1", "2", "0", "0 s", "–"])

    producer.begin_transaction()
    producer.produce("txn", "aborted")
    assert producer.flush(60) == 0
    hidden = page.get_by_text("An open transaction hides the newest records of partition 0.")
    for origin in ("tail", "oldest"):
        visit(page, broker, f"topic?name=txn&from={origin}")
        expect(hidden).to_be_visible()
    visit(page, broker, "transactions")
    expect(row(page, "payments")).to_contain_text(["<b>payments</b>", "Ongoing", "txn-0"])
    click(page, "Abort <b>payments</b>")
    click(page.get_by_role("dialog"), "Abort")
    expect(page.get_by_text("No transaction is open.")).to_be_visible()
    with pytest.raises(KafkaException):
        producer.commit_transaction(60)

    visit(page, broker, "topic?name=txn&from=oldest")
    values = page.locator("tr.record td:last-child")
    expect(page.get_by_role("progressbar")).to_have_count(0)
    expect(values).to_have_text(["kept"])
    expect(hidden).to_have_count(0)
    page.get_by_label("Include uncommitted").check()
    expect(values).to_have_text(["kept", "aborted"])


@pytest.mark.long
def test_missed_records_and_the_time_until_retention(page, cluster, broker):
    create_topic(cluster, "expiring", 2, retention_ms=str(10 * 3_600_000))
    written = int(time.time() - 3.5 * 3600) * 1000
    produce(cluster, "expiring", ({"value": "x", "partition": index % 2, "timestamp": written} for index in range(20)))
    commit(cluster, "expiring", "expiring", [2, 2])
    visit(page, broker, "group?name=expiring")
    missed, expiry = (page.locator(".tile").filter(has_text=label) for label in ("Missed", "Expires in"))
    expect(expiry).to_contain_text(re.compile(r"6 h \d+ min"))
    expect(missed.locator("strong")).to_have_text("0")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for deleted in admin.delete_records([TopicPartition("expiring", 1, 7)]).values():
        deleted.result(60)
    page.reload()
    expect(missed).to_contain_text("5records deleted unread in expiring-1")
    expect(expiry).to_contain_text("now")
