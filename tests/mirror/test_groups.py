"""Group offsets are copied, or the mirror says why not."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count

import pytest
from confluent_kafka.admin import AdminClient
from mirroring import PROMOTE, TIMEOUT, commit, committed, consumer, follow, producer, run, wait_message, write

from harness.secure import SecureCluster


@pytest.mark.long
def test_a_move_in_stages(start):
    source, target = start(), start()
    for topic in "ab":
        write(producer(source), topic, 100)
    for group, topic in [("app", "a"), ("app", "b"), ("deleted", "b"), ("trial", "b")]:
        commit(source, group, topic, 10)
    follow(source, target, "--topics a b mistyped --throttle 10MB")
    assert committed(target, "deleted", "b") == 10
    run(target, f"{PROMOTE} --topics a")
    write(producer(source), "a", 7)
    with closing(consumer(target, "app")) as member:
        member.subscribe(["a"])
        assert member.poll(TIMEOUT).offset() == 10
        commit(source, "app", "b", 90)
        wait_message(target, "b-0 is at 10 here and at 90 on the source")
        assert "stop its members here" in run(target, PROMOTE, 1).stderr
    admin = AdminClient({"bootstrap.servers": source.bootstrap})
    admin.delete_consumer_groups(["deleted"])["deleted"].result(TIMEOUT)
    commit(target, "trial", "b", 50)
    done = run(target, PROMOTE)
    for text in ["a-0 was promoted at offset 100, but ends at 107", "mistyped matches no topic", "of 1 group(s)",
                 "group trial keeps", "group deleted loses"]:
        assert text in done.stderr
    assert [max(committed(target, group, "b"), -1) for group in ["app", "trial", "deleted"]] == [90, 50, -1]
    write(producer(target), "b", 1)
    for output in [done.stdout, run(target, PROMOTE).stdout]:
        assert [(row["topic"], row["copied_end_offset"]) for row in json.loads(output)] == [("a", 100), ("b", 100)]


def test_missing_permissions_on_the_source_are_reported(start, tmp_path):
    source, target = start(SecureCluster, protocol="SASL_PLAINTEXT", authorizer=True), start()
    admin, alice = (source.access(user).write(tmp_path / user) for user in ["admin", "alice"])
    run(source, f"topics create t --command-config {admin}")
    create = f"mirror create m --source {source.bootstrap} --source-config"
    (tmp_path / "mm2").write_text("source.security.protocol=SSL\n")
    assert "without a prefix" in run(target, f"{create} {tmp_path}/mm2", 1).stderr
    assert "groups may be missing" in run(target, f"{create} {alice}").stderr
    assert "has no topics" in run(target, "mirror status m", 1).stderr
    run(source, f"acls allow alice read,describe-configs --topic t --command-config {admin}")
    said = run(target, PROMOTE).stderr
    assert "groups may be missing" in said and "of 0 group(s)" in said


@pytest.mark.long
def test_a_group_without_members_that_still_commits_is_reported(start):
    source, target = start(), start()
    write(producer(source), "t", 1)
    follow(source, target)
    with ThreadPoolExecutor() as pool:
        promotion, offsets = pool.submit(run, target, "mirror promote m --yes"), count()
        while not promotion.done():
            commit(source, "flink", "t", next(offsets))
    assert "group flink has just committed" in promotion.result().stderr


@pytest.mark.long
def test_an_offline_coordinator_on_the_source_is_a_problem(start):
    source, target = start(brokers=2, separate_controller=True, offsets_topic_replication_factor="1",
                           default_replication_factor="2"), start()
    write(producer(source), "t", 1)
    commit(source, "g", "t", 1)
    follow(source, target)
    source.brokers[1].kill()
    wait_message(target, "no stable coordinator")


@pytest.mark.long
def test_an_unchanged_offset_has_its_retention_after_a_failover(start):
    source, target = start(), start(offsets_retention_minutes="1", offsets_retention_check_interval_ms="1000")
    write(producer(source), "t", 5)
    commit(source, "g", "t", 3)
    follow(source, target)
    time.sleep(45)
    source.destroy()
    run(target, f"{PROMOTE} --force")
    time.sleep(20)
    assert committed(target, "g", "t") == 3
