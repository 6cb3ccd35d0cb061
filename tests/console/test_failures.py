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

    def shows_a_rate():
        produce(cluster, "orders", [{"value": "x"}] * 100)
        return rate.text_content() not in ("0", "–")

    wait_for("a rate on the chart", shows_a_rate, 60)

    leader.kill()
    successor = cluster.leader("orders")
    expect(cell).to_have_text(str(successor.node_id))
    expect(timeline).to_contain_text(f"broker {successor.node_id} took the leadership of")
    expect(page.locator(".worst.warn")).to_contain_text(f"voter {leader.node_id} is down")
    expect(page.get_by_role("main")).to_contain_text(f"history of node {leader.node_id} is missing")
    expect(rate).to_be_visible()
    page.reload()
    expect(timeline).to_contain_text(f"broker {leader.node_id} was fenced")
    expect(chart.get_by_title(f"broker {leader.node_id} was fenced").first).to_be_visible()
    with page.expect_response("**/api/consoles?*"):
        leader.start()
    expect(timeline).to_contain_text(f"broker {leader.node_id} joined the ISR of")

    watcher.kill()
    expect(page.get_by_role("alert")).to_have_text(re.compile(
        rf"The broker that serves this console \(127.0.0.1:{watcher.http_port}\) does not answer"))
    expect(cell).to_be_visible()
    other = next(broker for broker in cluster.others(watcher) if broker is not leader)
    offer = page.get_by_role("alert").get_by_role("link", name=f"broker {other.node_id}")
    expect(offer).to_have_attribute("href", f"http://127.0.0.1:{other.http_port}/#/")
    expect(page.get_by_role("alert").get_by_role("link", name=f"broker {watcher.node_id}")).to_have_count(0)
    watcher.start()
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
            expect(page.get_by_role("region", name="Timeline")).to_contain_text("took the leadership of")
        finally:
            demo.terminate()
            demo.communicate(timeout=60)
