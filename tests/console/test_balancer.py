"""The balancer's page, and the doctor's findings about the balancer."""

import pytest
from playwright.sync_api import expect

from console.pages import actions, click, row, visit
from console.test_findings import run, wait_agreed
from console.test_narrow import OUTSIDE
from harness.processes import REPLICATED
from harness.topics import create_topic, produce

RACK = "<img src=x onerror=alert(1)>"


@pytest.mark.long
def test_advice_a_move_a_pause_and_a_dead_broker(page, new_cluster, tmp_path):
    cluster = new_cluster(3, racks=["a", "a", RACK], vltava_balancer_mode="advise", vltava_balancer_interval_ms="500",
                          vltava_balancer_max_disk_percent="100", vltava_balancer_throttle_bytes_per_second="1024",
                          **REPLICATED)
    broker = cluster.start().brokers[0]
    run(broker, "kafka-topics --create --topic orders --replica-assignment 1:2")
    create_topic(cluster, "everywhere")
    produce(cluster, "orders", [{"value": "x" * 100_000}] * 40)
    run(broker, "balancer unpin orders")
    visit(page, broker, "findings")
    wait_agreed(page, broker, "fewer racks than they could be: orders-0", "the balancer advises")

    visit(page, broker, "balancer")
    expect(page.locator(".tile").first).to_contain_text("advise")
    expect(row(page, RACK).nth(1)).to_have_text("active")
    click(page, "Pause")
    expect(actions(page)).to_have_text(["Resume"])
    expect(page.get_by_role("main")).to_contain_text("The balancer is paused")
    assert "the balancer is paused" in run(broker, "doctor", check=False).stdout
    page.get_by_role("link", name="Plan").click()
    expect(row(page, "orders")).to_contain_text(["orders", "0", "racks", "12", "3", "MiB"])
    page.screenshot(path=tmp_path / "plan.png")

    page.get_by_role("link", name="Status").click()
    run(broker, "configs set broker default vltava.balancer.mode=continuous")
    click(page, "Resume")
    expect(row(page, "orders")).to_contain_text(["orders", "0", "racks", "12", "3", "MiB", "%"])
    page.screenshot(path=tmp_path / "moving.png")

    cluster.broker(3).kill()
    expect(row(page, RACK).nth(1)).to_contain_text("dead in")
    expect(page.get_by_role("main")).to_contain_text("balancing waits while broker 3 is down")
    expect(row(page, "orders").last).to_contain_text("Stalled")
    page.screenshot(path=tmp_path / "stalled.png")
    page.set_viewport_size({"width": 390, "height": 844})
    assert page.evaluate(OUTSIDE) == []
    said = run(broker, "doctor", check=False).stdout
    assert "The balancer rebuilds the replicas of broker 3 in about" in said, said
    assert said.count("move of orders-0") == 1, said
