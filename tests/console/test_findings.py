"""The badge, the overview, the findings page and `vltava doctor` agree, and their findings clear."""

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from console.pages import click, request, visit, wait_healthy
from console.test_narrow import OUTSIDE
from harness.processes import REPLICATED, binary, wait_for
from harness.topics import create_topic, produce

SHOWN = """() => ({
  badge: document.querySelector("a.health")?.className,
  findings: [...document.querySelectorAll(".finding")].map((finding) =>
    [".badge", ".muted", "strong", "p", "pre"].map((part) => finding.querySelector(part)?.textContent ?? null)),
})"""
#: The doctor's fields in the order of `SHOWN`. `remedy` is a name for scripts, and the page shows its text in `fix`.
FIELDS = ("severity", "check", "problem", "fix", "command")
TONES = {0: "good", 1: "bad", 3: "warn", 4: "unknown"}


def run(broker, line, check=True):
    command = [binary(), *line.split(), "--bootstrap-server", broker.address]
    return subprocess.run(command, check=check, timeout=120, stdout=subprocess.PIPE, text=True)


def comparable(findings):
    """Without markup, and without the figures that change between two examinations."""
    return re.sub(r"`|[\d.]+ ([KMGT]iB|s|min)\b", "", json.dumps(findings))


def wait_agreed(page, broker, *texts):
    """Waits until the doctor says all texts, the page has exactly its findings, and the badge has its severity."""
    def agree():
        doctor, shown = run(broker, "doctor -o json", check=False), page.evaluate(SHOWN)
        print(doctor.stdout, shown)
        findings = [[finding[field] for field in FIELDS] for finding in json.loads(doctor.stdout)]
        return (all(text in doctor.stdout for text in texts) and comparable(findings) == comparable(shown["findings"])
                and TONES[doctor.returncode] in shown["badge"].split())

    wait_for(f"agreement on {texts}", agree, 90)


@pytest.mark.long
def test_a_full_disk(page, new_cluster, tmp_path):
    [broker] = new_cluster(vltava_disk_reserve_bytes=str(1 << 60)).brokers
    broker.start()
    wait_for("a full disk", lambda: "is full" in broker.get("/readyz")[1], 60)
    visit(page, broker)
    expect(page.locator(".worst.bad")).to_contain_text("is full and refuses writes")
    page.screenshot(path=tmp_path / "overview.png")
    page.get_by_role("link", name="1 critical problem").click()
    wait_agreed(page, broker, "is full and refuses writes")
    page.set_viewport_size({"width": 390, "height": 844})
    assert page.evaluate(OUTSIDE) == []

    broker.stop()
    expect(page.locator("a.health")).to_have_text("No contact")
    del broker.settings["vltava.disk.reserve.bytes"]
    broker.start()
    wait_healthy(page, broker)
    wait_agreed(page, broker)


@pytest.mark.long
def test_a_failing_mirror_and_blocked_dead_letters(page, new_cluster, tmp_path):
    source, cluster = new_cluster().start(), new_cluster().start()
    [broker] = cluster.brokers
    create_topic(source, "orders")
    create_topic(cluster, "jobs")
    produce(cluster, "jobs", [{"value": "x"}] * 2)
    run(broker, f"mirror create old --source {source.bootstrap} --topics orders --timeout 60")
    run(broker, "queues create <b>workers --topic jobs --dead-letter-topic dlq.jobs --timeout 60")
    visit(page, broker, "findings")
    wait_healthy(page, broker)

    source.brokers[0].stop()
    run(broker, "topics delete dlq.jobs --timeout 60")
    run(broker, "kafka-console-share-consumer --topic jobs --group <b>workers --max-messages 2 --reject")
    wait_agreed(page, broker, "mirror old is failing", "dead letters of queue <b>workers are blocked (2 pending)")
    page.screenshot(path=tmp_path / "findings.png")

    source.start()
    create_topic(cluster, "dlq.jobs", errors_deadletterqueue_group_enable="true")
    click(page, "Check again")
    wait_healthy(page, broker)
    wait_agreed(page, broker)


@pytest.mark.long
def test_many_tabs_are_answered_while_a_broker_hangs(page, new_cluster):
    cluster = new_cluster(3, **REPLICATED).start()
    watcher, victim, _ = cluster.brokers
    visit(page, watcher, "findings")
    wait_healthy(page, watcher)
    victim.pause()
    with ThreadPoolExecutor(20) as tabs:
        assert set(tabs.map(lambda _: request(watcher, "/api/findings?refresh=true")[0], range(200))) == {200}
    expect(page.get_by_role("main")).to_contain_text(re.compile(f"broker {victim.node_id} is (fenced|not reachable)"))
    expect(page.locator("a.health")).to_have_class(re.compile("warn|bad"))
    victim.resume()
    wait_healthy(page, watcher, f"node {victim.node_id} stalled")
    watcher.pause()
    expect(page.locator("a.health")).to_have_text("No contact", timeout=25_000)
