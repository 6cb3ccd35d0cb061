"""The pages on a phone."""

import json

import pytest
from playwright.sync_api import expect

from console.pages import click, commit, visit
from console.workers import running_worker
from harness.processes import free_ports
from harness.topics import create_topic, produce

TOPIC = "com.example.warehouse.inventory.stock_level_changes.v2"

# Text may end in an ellipsis, but no cell, control or heading may lie beyond the screen or in a sideways scroller.
OUTSIDE = """() => [...document.querySelectorAll("td, a, button, input, select, textarea, h1, h2, .tile, .notice, pre")]
  .filter((element) => element.checkVisibility())
  .filter((element) => element.getBoundingClientRect().right > 390.5 || element.getBoundingClientRect().left < 0)
  .map((element) => element.outerHTML.slice(0, 100))"""


@pytest.mark.long
def test_every_page_and_form_fits_390_pixels(page, new_cluster, tmp_path):
    [port] = free_ports(1)
    cluster = new_cluster(vltava_console_connect_url=f"http://127.0.0.1:{port}").start()
    create_topic(cluster, TOPIC, 2)
    value = json.dumps({"sku": "A" * 200, "level": 2**63})
    produce(cluster, TOPIC, [{"key": "k" * 100, "value": value, "headers": [("trace", "t" * 99)], "partition": 0}] * 3)
    commit(cluster, f"{TOPIC}_readers", TOPIC, [1, 0])
    page.set_viewport_size({"width": 390, "height": 844})

    def check(what):
        assert page.evaluate(OUTSIDE) == [], what
        assert page.evaluate("document.documentElement.scrollWidth") == 390, what

    with running_worker(tmp_path, cluster.bootstrap, port):
        for route, text, forms in [
            ("", TOPIC, []),
            ("brokers", "Up", []),
            ("broker?id=1", "Requests", []),
            ("broker?id=1&tab=configuration", "node.id", ["Edit log.retention.bytes"]),
            ("broker?id=1&tab=storage", "Online", []),
            ("topics", TOPIC, ["Create topic"]),
            (f"topic?name={TOPIC}&from=time&at=0&open=0", "Link to this record", ["Produce record", "Purge records"]),
            (f"topic?name={TOPIC}&tab=history", "_readers", []),
            (f"topic?name={TOPIC}&tab=partitions", "Leader epoch", []),
            (f"topic?name={TOPIC}&tab=consumers", "_readers", []),
            (f"topic?name={TOPIC}&tab=configuration", "retention.ms", []),
            ("groups", "_readers", []),
            (f"group?name={TOPIC}_readers", "Committed", ["Reset offsets"]),
            ("queues", "no queues", ["Create queue"]),
            ("mirrors", "No other cluster", ["Create mirror"]),
            ("transactions", "No transaction", []),
            ("security?tab=users", "No SCRAM users", ["Add user"]),
            ("connect", "RUNNING", ["Create connector"]),
            ("connector?name=lines", "Task 0", ["Restart"]),
            ("connector?name=lines&tab=configuration", "connector.class", ["Edit configuration"]),
            ("connector?name=lines&tab=offsets", '"offsets"', []),
        ]:
            visit(page, cluster.brokers[0], route)
            expect(page.get_by_role("main")).to_contain_text(text)
            check(route)
            for button in forms:
                click(page, button)
                expect(page.get_by_role("dialog")).to_be_visible()
                check(button)
                page.keyboard.press("Escape")
