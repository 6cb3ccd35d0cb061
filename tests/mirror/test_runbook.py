"""Types the commands of docs/start/migration.md."""

import os

import pytest
from confluent_kafka import Producer
from mirroring import TIMEOUT, commit, committed, create, producer, read, run, write
from runbook import Runbook
from sources import jars

from harness.kafka import KafkaCluster
from harness.processes import wait_for


@pytest.mark.long
def test_there_and_both_ways_back(start, tmp_path, request):
    kafka, vltava = start(KafkaCluster, jars=jars("4.4")), start()
    book = Runbook(tmp_path, kafka, vltava)
    worker, enter, missing = book.worker, book.enter, book.missing
    request.addfinalizer(worker.kill)

    create(kafka, "orders", 2)
    write(producer(kafka), "orders", 100)
    commit(kafka, "billing", "orders", 60)
    assert "orders" in enter(book.check)
    assert "equal" in enter(book.copy)
    enter(book.back_before)
    assert not vltava.topic("orders")

    enter(book.copy)
    assert "billing" in enter(book.switch)
    assert committed(vltava, "billing", "orders") == 60
    client = producer(vltava, "payer")
    for end in [client.abort_transaction, client.commit_transaction]:
        client.begin_transaction()
        write(client, "orders", 10)
        end(TIMEOUT)

    run(vltava, "configs set topic orders max.message.bytes=4000000")
    create(vltava, "refunds", 2, {"vltava.durability": "flush", "max.message.bytes": "4000000", "retention.ms": "-1"})

    def write_large(topic, size):
        large = Producer({"bootstrap.servers": vltava.bootstrap, "message.max.bytes": 10_000_000})
        large.produce(topic, os.urandom(size), partition=0)
        assert large.flush(TIMEOUT) == 0

    for topic in ["orders", "refunds"]:
        write_large(topic, 3_000_000)
    worker.start()
    enter(book.back_after)
    wait_for("the records to return", lambda: not missing(), TIMEOUT, 0.5)
    for topic, count in [("orders", 111), ("refunds", 1)]:
        returned = list(read(kafka, topic).values())
        assert len(returned) == count and returned == list(read(vltava, topic).values())
    assert "retention.ms" in run(kafka, "configs describe topic refunds").stdout

    run(vltava, "configs set topic refunds max.message.bytes=6000000")
    write_large("refunds", 5_000_000)
    worker.wait_for_failure("back")
    assert missing() == "refunds-0 has not returned from offset 1\n"
    assert committed(kafka, "billing", "orders") == 60
