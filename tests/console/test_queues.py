"""Queues: their records by state, their members and blocked dead letters."""

import re
import subprocess
import time

import pytest
from playwright.sync_api import expect

from console.pages import click, row, visit, watermarks
from console.test_narrow import OUTSIDE
from harness.processes import REPLICATED, binary, wait_for
from harness.topics import create_topic, produce

NAME = "<img/src=x/onerror=alert(1)>?a=b&c#d"


def command(broker, line):
    return [binary(), *line.split(), "--bootstrap-server", broker.address]


def run(broker, line):
    subprocess.run(command(broker, line), check=True, timeout=120, stdout=subprocess.DEVNULL)


@pytest.mark.long
def test_records_by_state_and_blocked_dead_letters(page, new_cluster, tmp_path):
    cluster = new_cluster(group_share_max_record_lock_duration_ms="600000").start()
    [broker] = cluster.brokers
    create_topic(cluster, "jobs")
    three_hours_ago = int(time.time() - 3 * 3600) * 1000
    produce(cluster, "jobs", [{"value": "x" * 100_000, "timestamp": three_hours_ago}] * 15)
    run(broker, f"queues create {NAME} --topic jobs --backoff 10m --lock 10m --dead-letter-topic dlq.jobs")
    consumer = f"kafka-console-share-consumer --topic jobs --group {NAME} --max-messages"
    run(broker, f"{consumer} 2 --reject")
    run(broker, f"{consumer} 3 --release")
    visit(page, broker, "queues")
    age = re.compile(r"^3 h \d+ min$")
    expect(row(page, "jobs")).to_have_text([NAME, "jobs", "0", "10", "0", "3", "0", "2", age])
    run(broker, "topics delete dlq.jobs")
    run(broker, f"{consumer} 4 --reject")
    # Nobody reads the pipe, so the member holds its record.
    with subprocess.Popen(command(broker, f"{consumer} 1"), stdout=subprocess.PIPE) as member:
        try:
            expect(row(page, "jobs")).to_have_text([NAME, "jobs", "1", "5", "1", "3", "4", "2", age])
            expect(page.locator(".notice.bad")).to_contain_text("dlq.jobs does not exist")
            page.get_by_role("link", name=NAME).click()
            expect(page.locator(".tile strong")).to_have_text(["5", "1", "3", "2", age])
            expect(row(page, "console-share-consumer").filter(has_text="jobs: ")).to_have_text("jobs: 0")
            expect(row(page, "read_committed").last).to_have_text("dlq.jobs")
            page.screenshot(path=tmp_path / "queue.png")
            page.set_viewport_size({"width": 390, "height": 844})
            assert page.evaluate(OUTSIDE) == []
        finally:
            member.kill()
    visit(page, broker, "groups")
    expect(row(page, "jobs").nth(2)).to_have_text("share")
    visit(page, broker, "queue?name=absent")
    expect(page.get_by_role("alert")).to_contain_text("group")


@pytest.mark.long
def test_the_counts_of_a_partition_without_a_leader_are_unknown(page, new_cluster):
    cluster = new_cluster(3, **REPLICATED).start()
    broker = cluster.broker(1)
    run(broker, "kafka-topics --create --topic jobs --replica-assignment 1,3")
    cluster.wait_in_sync("jobs")
    run(broker, "queues create workers --topic jobs --timeout 60")
    visit(page, broker, "queues")
    expect(row(page, "workers")).to_have_text(["workers", "jobs", *"000000", "none"])
    cluster.broker(3).kill()
    expect(row(page, "workers")).to_have_text(["workers", "jobs", "0", *"––––––"])
    page.get_by_role("link", name="workers").click()
    expect(row(page, "jobs")).to_have_text(["jobs", *"0000000", "none", "jobs", "1", "0", *"––––––"])
    expect(page.locator(".tile strong")).to_have_text([*"–––––"])


@pytest.mark.long
def test_a_queue_is_created_redriven_without_its_page_reset_and_deleted(page, new_cluster, tmp_path):
    cluster = new_cluster().start()
    [broker], form = cluster.brokers, page.get_by_role("dialog")
    create_topic(cluster, "jobs")
    produce(cluster, "jobs", [{"value": "x"}] * 3)
    visit(page, broker, "queues")
    click(page, "Create queue")
    form.get_by_label("Name").fill("workers")
    form.get_by_label("Topics").fill("absent")
    form.get_by_label("Delivery limit").fill("3")
    click(form, "Create")
    expect(form.get_by_role("alert")).to_contain_text("absent")
    page.screenshot(path=tmp_path / "create.png")
    form.get_by_label("Topics").fill("jobs")
    click(form, "Create")
    expect(page.get_by_text("Created dead-letter topic dlq.workers")).to_be_visible()
    expect(page.get_by_role("button", name="Redrive")).to_be_visible()
    click(page, "Configure")
    form.get_by_label("Lock").fill("55s")
    click(form, "Save")
    expect(row(page, "read_committed")).to_have_text(["3", "55 s", "none", "read_committed", "dlq.workers"])

    run(broker, "kafka-console-share-consumer --topic jobs --group workers --max-messages 3 --reject")
    visit(page, broker, "topic?name=jobs&tab=consumers")
    expect(row(page, "workers").nth(1)).to_have_text("share")
    page.get_by_role("link", name="workers").click()
    expect(page.locator(".tile strong").nth(3)).to_have_text("3")
    click(page, "Redrive")
    form.get_by_label("Skip for good").fill("0:1")
    click(form, "Preview")
    expect(row(form, "jobs-0")).to_have_text(["jobs-0", "2", "0", "1", "0"])
    assert watermarks(cluster, "jobs", 1) == [(0, 3)]
    with page.expect_response("**/queue/redrive"):
        click(form, "Send")
    page.goto("about:blank")
    wait_for("two records and a marker", lambda: watermarks(cluster, "jobs", 1)[0][1] >= 6, 60)
    visit(page, broker, "group?name=workers")
    expect(row(page.get_by_role("region", name="Your last redrive"), "jobs-0")).to_have_text(["jobs-0", *"2010"])
    page.screenshot(path=tmp_path / "redriven.png")
    click(page, "Redrive")
    click(form, "Preview")
    expect(form).to_contain_text("There are no new dead letters.")
    click(form, "Cancel")

    click(page, "Reset offsets")
    form.get_by_label("Reset to").select_option("An offset")
    form.get_by_label("Number").fill("1")
    click(form, "Preview")
    expect(row(form, "jobs-0").nth(2)).to_have_text("1")
    click(form, "Reset offsets")
    expect(row(page.get_by_role("region", name="Partitions"), "jobs").nth(2)).to_have_text("1")
    expect(page.locator(".tile strong").first).to_have_text(re.compile("^[1-9]$"))
    click(page, "Delete queue")
    expect(form).to_contain_text("unfinished record")
    click(form, "Delete")
    expect(page.get_by_text("There are no queues yet.")).to_be_visible()
