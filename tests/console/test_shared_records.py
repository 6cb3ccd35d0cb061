"""The console and `vltava consume` filter and decode records alike."""

import json
import subprocess

import pytest
from confluent_kafka import Consumer
from playwright.sync_api import expect

from console.pages import click, read_pages, visit
from harness.processes import binary, wait_for
from harness.topics import create_topic, produce


def command(cluster, *words):
    return [binary(), *words, "-b", cluster.bootstrap, "--timeout", "60", "-o", "json"]


def run_consume(cluster, *words):
    done = subprocess.run(command(cluster, "consume", *words), capture_output=True, text=True, timeout=120, check=True)
    return [json.loads(line) for line in done.stdout.splitlines()], done.stderr


def test_a_filter_selects_the_same_records_in_both(cluster, broker):
    create_topic(cluster, "books")
    books = [{"status": "failed", "total": 40, "title": "War and Peace", "items": [{"sku": "a"}]},
             {"status": "failed", "total": 5}, {"status": "paid", "total": 40}]
    produce(cluster, "books", [{"key": f"k{index}", "value": json.dumps(book), "headers": {"n": str(index)}}
                               for index, book in enumerate(books)])
    for text, expected in {
        'status="failed"': [0, 1], "status=failed and total=40": [0], "title=War and Peace": [0], "items.sku=a": [0],
        "value.total > 5 and not key = k0": [2], "headers.n = 1 or status~pa": [1, 2],
        '.~"a"': [0],
    }.items():
        [page] = read_pages(broker, **{"topic": "books", "from": "oldest", "filter": text})
        records, warnings = run_consume(cluster, "books", "--where", text)
        assert [int(each["offset"]) for each in page] == [each["offset"] for each in records] == expected, text
        assert not warnings
    for text, cause in {"status=lost": "(3 searched)", "status=failed total=40": 'needs "and" or "or"'}.items():
        assert cause in run_consume(cluster, "books", "--where", text)[1]


def test_a_read_without_an_end_reports_a_misspelled_field(cluster, tmp_path):
    create_topic(cluster, "followed")
    produce(cluster, "followed", [{"value": '{"status": 1}'}])
    log, words = tmp_path / "errors", command(cluster, "consume", "followed", "--follow", "--where", "state=1")
    with log.open("w") as errors, subprocess.Popen(words, stderr=errors) as process:
        try:
            wait_for("the warning", lambda: "no searched record has the field state" in log.read_text())
        finally:
            process.kill()


@pytest.mark.long
def test_the_records_of_every_kind_of_group_are_decoded(page, new_cluster):
    cluster = new_cluster().start()
    create_topic(cluster, "t")
    produce(cluster, "t", [{"value": "x"}])
    run_consume(cluster, "t", "--group", "old", "--max", "1")
    subprocess.run(command(cluster, "queues", "create", "queue", "--topic", "t"), check=True, timeout=120)
    run_consume(cluster, "t", "--queue", "queue", "--max", "1")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "new", "group.protocol": "consumer",
                         "auto.offset.reset": "earliest"})
    consumer.subscribe(["t"])
    assert consumer.poll(60).value() == b"x"
    consumer.close()

    records, warnings = run_consume(cluster, "__consumer_offsets", "--decode")
    assert not warnings and {record["key_encoding"] for record in records} == {"group"}
    last = {(record["key"]["group"], record["key"]["type"]): record["value"] for record in records if record["value"]}
    assert last["old", "OffsetCommit"]["offset"] == last["queue", "SharePartition"]["startOffset"] == 1
    assert last["old", "GroupMetadata"]["protocolType"] == "consumer"
    assert last["new", "ConsumerGroupMemberMetadata"]["subscribedTopicNames"] == ["t"]
    assert "group" not in {record["key_encoding"] for record in run_consume(cluster, "__consumer_offsets")[0]}

    visit(page, cluster.brokers[0], "topic?name=__consumer_offsets")
    page.get_by_label("Filter").fill("key.group = old and offset = 1")
    click(page, "Read")
    expect(page.get_by_text("found in")).to_be_visible()
    key = page.locator("tr.record td.key").first
    expect(key).to_have_text('{"group":"old","topic":"t","partition":0,"type":"OffsetCommit"}')
    key.click()
    expect(page.get_by_role("region", name="Value")).to_contain_text('"offset": 1')
    expect(page.get_by_text("searched as bytes")).to_have_count(0)
