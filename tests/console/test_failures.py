"""What the pages show while brokers die."""

import re
import subprocess

import pytest
from playwright.sync_api import expect

from console.pages import visit, wait_healthy
from harness.processes import REPLICATED, binary, wait_for
from harness.topics import create_topic, produce


@pytest.mark.long
def test_leadership_moves_on_the_page_and_a_dead_console_says_so(page, new_cluster):
    cluster = new_cluster(3, **REPLICATED).start()
    create_topic(cluster, "orders")
    leader = cluster.leader("orders")
    watcher = cluster.others(leader)[0]
    visit(page, watcher)
    cell, timeline = page.locator(".map .chip"), page.get_by_role("region", name="Timeline")
    expect(cell).to_have_text(str(leader.node_id))
    wait_healthy(page, watcher)
    expect(page.get_by_text(f"Node {cluster.controller()}", exact=True)).to_be_visible()
    chart = page.get_by_role("region", name="Records written per second")
    rate = chart.locator(".u-series").filter(has_text=f"Broker {leader.node_id}").locator(".u-value")
    expect(rate).to_have_text("0")
    for _ in range(100):
        produce(cluster, "orders", [{"value": "x"}] * 100)
        if rate.text_content() != "0":
            break
    else:
        raise AssertionError("the chart shows no throughput")

    leader.kill()
    successor = cluster.leader("orders")
    expect(cell).to_have_text(str(successor.node_id))
    expect(timeline).to_contain_text(f"Broker {successor.node_id} elected leader of orders-0")
    expect(timeline).to_contain_text(f"Broker {leader.node_id} is down")
    expect(page.locator(".worst.warn")).to_contain_text(f"voter {leader.node_id} is down")
    leader.start()
    expect(timeline).to_contain_text(f"Broker {leader.node_id} joined the ISR of orders-0")

    watcher.kill()
    expect(page.get_by_role("alert")).to_have_text(re.compile(
        rf"The broker that serves this console \(127.0.0.1:{watcher.http_port}\) does not answer"))
    expect(cell).to_be_visible()
    watcher.start()
    expect(timeline).to_contain_text("Regained contact")
    expect(page.get_by_role("alert")).to_have_count(0)


@pytest.mark.long
def test_a_broker_without_a_quorum_explains_itself(page, new_cluster):
    broker = new_cluster(3, **REPLICATED).brokers[0]
    broker.start()
    wait_for("the HTTP listener", lambda: broker.get("/livez")[0] == 200)
    visit(page, broker)
    expect(page.get_by_role("alert")).to_contain_text(f"The broker at {broker.address} does not answer")


@pytest.mark.long
def test_the_failover_demo_can_be_watched(page):
    command = [binary(), "demo", "failover", "--plain", "--kills", "20", "--rate", "50"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:
        try:
            page.goto(next(line for line in demo.stdout if line.startswith("console at ")).split()[-1])
            expect(page.get_by_role("region", name="Timeline")).to_contain_text("elected leader of")
        finally:
            demo.terminate()
            demo.communicate(timeout=60)
