"""Mirrors of tiered topics."""

import json
import time

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from mirroring import (
    PROMOTE, TIMEOUT, create, follow, producer, purge, read, run, wait_message, wait_status, write,
)

from harness.object_store import FileStore
from harness.processes import REPLICATED, wait_for

TIERED = {"remote.storage.enable": "true", "local.retention.ms": "1"}


@pytest.fixture
def store(tmp_path):
    (tmp_path / "bucket").mkdir()
    return FileStore(tmp_path / "bucket").settings | {
        "remote.log.manager.task.interval.ms": "200", "log.retention.check.interval.ms": "200",
        "log.initial.task.delay.ms": "0",
    }


def sizes(cluster, topic):
    return json.loads(run(cluster, f"topics describe {topic} --sizes").stdout)[0]


def wait_only_remote(cluster, topic):
    wait_for(f"{topic} to leave the disks", lambda: sizes(cluster, topic)["local_bytes"] == 0, TIMEOUT, 0.3)


@pytest.mark.long
def test_the_copy_is_tiered_and_follows_the_deletions_of_the_source(start, store):
    source, target = start(**store), start(**store)
    create(source, "history", configs=TIERED)
    for topic in ["history", "plain"]:
        write(producer(source), topic, 20)
    run(target, f"mirror create m --source {source.bootstrap}")
    run(target, "configs set topic plain remote.storage.enable=true local.retention.ms=1")
    run(target, "configs set topic plain remote.storage.enable=false remote.log.delete.on.disable=true", 1)
    for topic in ["history", "plain"]:
        wait_status(target, topic, end_offset=20)
        wait_only_remote(target, topic)
    purge(source, "history", 5)
    run(target, PROMOTE)
    assert list(read(target, "history")) == list(range(5, 20)) and read(target, "plain") == read(source, "plain")


@pytest.mark.long
def test_a_new_leader_compares_an_uploaded_batch_and_only_the_source_deletes(start, store):
    source, target = start(log_retention_check_interval_ms="3600000"), start(brokers=3, **store, **REPLICATED)
    create(source, "t", configs={"retention.ms": "1000"})
    write(producer(source), "t", 10)
    follow(source, target)
    run(target, "configs set topic t remote.storage.enable=true local.retention.ms=1")
    wait_only_remote(target, "t")
    leader = target.leader("t")
    leader.stop()
    target.start()
    write(producer(source), "t", 10)
    wait_status(target, "t", end_offset=20, state="caught up")
    time.sleep(2)
    assert json.loads(run(target, "mirror verify m").stdout)[0]["records"] == 20

    run(target, "mirror pause m")
    wait_status(target, "t", state="paused")
    write(producer(source), "t", 10)
    purge(source, "t", 25)
    run(target, "mirror update m --skip-deleted")
    run(target, "mirror resume m")
    wait_status(target, "t", end_offset=30)
    wait_for("the deletion", lambda: list(read(target, "t")) == list(range(25, 30)), TIMEOUT, 0.3)


def lose_markers(source, before_ends=lambda: None):
    """An unclean election cuts a tiered log at its last upload, as a restore by release 0.1.2 did."""
    committing, aborting, lost = (producer(source, name) for name in ["committing", "aborting", "lost"])
    source.broker(2).stop()
    for client in [committing, aborting]:
        client.begin_transaction()
        write(client, "t", 2)
    before_ends()
    lost.begin_transaction()
    write(lost, "t", 2)
    committing.commit_transaction(TIMEOUT)
    aborting.abort_transaction(TIMEOUT)
    wait_for("the upload", lambda: sizes(source, "t")["remote_bytes"], TIMEOUT, 0.3)
    time.sleep(2)
    source.broker(1).stop()
    source.broker(2).start()
    wait_for("the election", lambda: source.topic("t").get(0, {}).get("leader") == 2, TIMEOUT)
    # A source lists a stopped broker for a few seconds, and `mirror create` must reach every listed one.
    wait_for("the broker list", lambda: all(1 not in source.live_brokers(it) for it in source.running()), TIMEOUT, 0.3)
    assert write(producer(source), "t", 2) == [4, 5]
    assert list(read(source, "t")) == [0, 1, 4, 5]


@pytest.fixture
def unclean(start, store):
    source = start(brokers=3, **store, **REPLICATED)
    configs = TIERED | {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
    admin = AdminClient({"bootstrap.servers": source.bootstrap})
    admin.create_topics([NewTopic("t", 1, replica_assignment=[[1, 2]], config=configs)])["t"].result(TIMEOUT)
    source.wait_in_sync("t")
    return source


@pytest.mark.long
def test_transactions_that_lost_their_markers_keep_their_outcomes(start, unclean):
    source, target = unclean, start()
    lose_markers(source)
    follow(source, target)
    wait_message(target, "all history goes to local disks")
    run(target, "mirror verify m")
    run(target, PROMOTE)
    assert read(target, "t") == read(target, "t", "read_uncommitted") == read(source, "t")


@pytest.mark.long
def test_a_later_marker_does_not_end_a_transaction_that_lost_its_own(start, unclean):
    """The copies end before the transactions, within them, or do not exist yet."""
    source, before, within, new = unclean, start(), start(), start()

    def pause(target, end_offset):
        wait_status(target, "t", end_offset=end_offset)
        run(target, "mirror pause m")
        wait_status(target, "t", state="paused")

    for target in [before, within]:
        follow(source, target)
    pause(before, 0)
    lose_markers(source, lambda: pause(within, 4))
    for name, end in [("aborting", "commit_transaction"), ("committing", "abort_transaction")]:
        client = producer(source, name)
        client.begin_transaction()
        write(client, "t", 1)
        getattr(client, end)(TIMEOUT)
    wait_for("the markers", lambda: list(read(source, "t")) == [0, 1, 4, 5, 6], TIMEOUT, 0.3)
    follow(source, new)
    for target in [before, within]:
        run(target, "mirror resume m")
    for target in [new, before]:
        wait_status(target, "t", end_offset=10)
        assert list(read(target, "t")) == [0, 1, 4, 5, 6]
        run(target, "mirror verify m")
    wait_status(within, "t", state="stopped")
    assert not read(within, "t")
