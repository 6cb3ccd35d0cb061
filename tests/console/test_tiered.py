"""A tiered topic's sizes and records, also while its object store is away."""

import json
import re

import pytest
from playwright.sync_api import expect

from console.pages import numbers, offsets, read_pages, request, visit
from harness.object_store import FileStore
from harness.processes import wait_for
from harness.topics import create_topic, produce

SHORT_TIERING_TIMERS = {"remote.log.manager.task.interval.ms": "200", "log.retention.check.interval.ms": "200",
                        "log.initial.task.delay.ms": "0", "remote.fetch.max.wait.ms": "1"}


@pytest.mark.long
def test_both_tiers_are_shown_and_read(page, new_cluster, tmp_path):
    store = FileStore(tmp_path / "store")
    cluster = new_cluster(**store.settings, **SHORT_TIERING_TIMERS).start()
    (broker,) = cluster.brokers
    create_topic(cluster, "history", remote_storage_enable="true", local_retention_ms="1")
    produce(cluster, "history", [{"value": "x" * 100}] * 120)

    def partition():
        return json.loads(request(broker, "/api/topic?name=history")[1])["partitions"][0]

    wait_for("local retention", lambda: partition()["local_start"] == "120", 60)
    assert int(partition()["remote_size"]) == sum(file.stat().st_size for file in store.directory.rglob("*.log"))
    visit(page, broker, "topic?name=history&tab=partitions")
    expect(page.locator("th:nth-last-child(-n+3)")).to_have_text(["Local start offset", "Local size", "Remote size"])
    expect(page.locator("td:nth-last-child(-n+3)")).to_have_text(["120", "0 B", re.compile(r"^1[23]\S* [kK]")])

    moved = store.directory.rename(tmp_path / "moved")
    store.directory.touch()
    expect(page.get_by_text("history-0 cannot be read from the object store")).to_be_visible()
    page.screenshot(path=tmp_path / "outage.png")
    lines = request(broker, "/api/records", {"topic": "history", "from": "oldest", "limit": 50})[1].splitlines()
    assert json.loads(lines[-1])["error"].startswith("partition history-0 cannot be read from the object store")
    store.directory.unlink()
    moved.rename(store.directory)

    visit(page, broker, "topic?name=history&from=oldest")
    expect(offsets(page)).to_have_text(numbers(0, 50))
    pages = read_pages(broker, **{"topic": "history", "from": "newest"})
    assert [record["offset"] for records in pages for record in records] == numbers(119, -1, -1)
