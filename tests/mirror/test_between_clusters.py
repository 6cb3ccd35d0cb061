"""Mirrors between two Vltava clusters: refusals, stops, security and the loss of the source."""

import json
import threading

import pytest
from confluent_kafka.admin import AdminClient, NewPartitions
from mirroring import (
    TIMEOUT, commit, committed, create, producer, purge, read, run,
    status, wait_message, wait_status, write,
)

from harness import doctor
from harness.processes import wait_for
from harness.secure import SecureCluster, password


def test_a_new_producer_with_a_copied_id_and_sequence_is_not_a_duplicate(start):
    source, target = start(), start()
    write(producer(source), "t", 1)
    run(target, f"mirror create m --source {source.bootstrap}")
    run(target, "mirror promote m --yes --quiet-period 0")
    assert write(producer(target), "t", 1) == [1]


@pytest.mark.long
def test_promotion_refuses_a_source_with_writes_and_an_existing_topic_is_kept(start):
    source, target = start(), start()
    writer, done = producer(source), threading.Event()
    write(writer, "t", 1)
    write(writer, "mine", 5)
    write(producer(target), "mine", 2)
    assert "mine is not followed" in run(target, f"mirror create m --source {source.bootstrap}").stderr
    assert "already exists here" in run(target, "mirror promote m --yes", 1).stderr

    def keep_writing():
        while not done.wait(0.05):
            write(writer, "t", 1)

    thread = threading.Thread(target=keep_writing)
    thread.start()
    try:
        assert "still receives writes" in run(target, "mirror promote m --topics t --yes", 1).stderr
    finally:
        done.set()
        thread.join()
    assert len(read(target, "mine")) == 2


def test_a_forced_promotion_aborts_open_transactions_and_lists_what_may_be_missing(start):
    source, target = start(), start()
    write(producer(source), "t", 3)
    client = producer(source, "open")
    client.begin_transaction()
    write(client, "t", 2)
    run(target, f"mirror create m --source {source.bootstrap}")
    wait_status(target, "t", end_offset=5)
    assert "no progress" in run(target, "mirror promote m --yes --quiet-period 0 --wait 1", 1).stderr
    source.destroy()
    doctor.wait_named(target, "mirror m is failing")
    said = run(target, "mirror promote m --yes --force").stderr
    assert "from offset 3 is aborted" in said and "records from offset 5 may be missing" in said
    assert "rewind it" in said
    write(producer(target), "t", 1)
    assert list(read(target, "t")) == [0, 1, 2, 6]
    doctor.wait_cleared(target)


@pytest.mark.long
def test_recreated_and_overtaken_partitions_stop_and_new_topics_follow(start):
    source, target = start(), start()
    for topic in ["recreated", "overtaken"]:
        write(producer(source), topic, 3)
    run(target, f"mirror create m --source {source.bootstrap}")
    for topic in ["recreated", "overtaken"]:
        wait_status(target, topic, end_offset=3)
    run(target, "mirror pause m")
    wait_status(target, "overtaken", state="paused")
    admin = AdminClient({"bootstrap.servers": source.bootstrap})
    admin.delete_topics(["recreated"])["recreated"].result(TIMEOUT)
    for topic in ["recreated", "new", "overtaken"]:
        write(producer(source), topic, 10)
    wait_status(target, "overtaken", lag_records=10, percent_copied=23)
    assert 'vltava_mirror_lag_records{mirror="m",topic="overtaken"} 10' in target.brokers[0].get("/metrics", 30)[1]
    admin.create_partitions([NewPartitions("overtaken", 2)])["overtaken"].result(TIMEOUT)
    for change in ["topic new is created", "topic overtaken gets 2 partitions"]:
        wait_message(target, change)
    purge(source, "overtaken", 8)
    run(target, "mirror resume m")
    for topic in ["recreated", "overtaken"]:
        wait_status(target, topic, state="stopped", end_offset=3)
    said = run(target, "mirror status m", 1).stderr
    assert "the topic was deleted" in said and "deleted offsets 3 to 7" in said
    assert "deleting it here loses" in said and status(target, "overtaken")["percent_copied"] is None
    assert "stopped: the source's retention" in run(target, "mirror verify m --topics overtaken", 1).stdout
    assert "mirror m is stopped" in run(target, "doctor", 3).stdout
    wait_for("the new topic is copied", lambda: status(target, "new").get("end_offset") == 10, TIMEOUT, 0.5)
    for topic in ["recreated", "overtaken"]:
        commit(source, "late", topic, 9)
    said = run(target, "mirror promote m --yes --force").stderr
    assert "recreated-0: group offsets" in said and "overtaken-0: group offsets" not in said
    assert committed(target, "late", "overtaken") == 3 and committed(target, "late", "recreated") < 0
    doctor.wait_cleared(target)


@pytest.mark.long
def test_a_purge_of_a_repartition_topic_is_followed_across_an_open_transaction(start):
    source, target, topic = start(), start(), "totals-by-account-repartition"
    create(source, topic, configs={"retention.ms": "-1"})
    client = producer(source, "task")
    client.begin_transaction()
    write(client, topic, 3)
    run(target, f"mirror create m --source {source.bootstrap}")
    wait_status(target, topic, end_offset=3)
    run(target, "mirror pause m")
    wait_status(target, topic, state="paused")
    client.commit_transaction(TIMEOUT)
    wait_status(target, topic, source_end_offset=4)
    write(producer(source), topic, 4)
    purge(source, topic, 6)
    run(target, "mirror resume m")
    run(target, "mirror promote m --yes --quiet-period 0")
    assert list(read(target, topic)) == [6, 7]


def test_only_an_administrator_mirrors_and_the_password_is_not_shown(start, tmp_path):
    source = start(SecureCluster, protocol="SASL_SSL")
    target = start(SecureCluster, protocol="SASL_SSL", authorizer=True)
    alice, bob, admin = (source.access(user).write(tmp_path / user) for user in ["alice", "bob", "admin"])
    run(source, f"topics create t --command-config {alice}")
    create = f"mirror create m --source {source.bootstrap} --source-config {alice} --command-config"
    assert "needs Alter on the cluster" in run(target, f"{create} {bob}", 1).stderr
    run(target, f"{create} {admin}")
    assert "needs DescribeConfigs" in run(target, f"mirror list --command-config {bob}", 1).stderr
    shown = run(target, f"mirror status m --wait --command-config {admin}").stdout
    assert '"topic": "t"' in shown
    shown += run(target, f"mirror list --command-config {admin}").stdout + target.brokers[0].log_text()
    assert password("alice") not in shown


@pytest.mark.long
def test_acls_and_quotas_spare_what_belongs_to_this_cluster(start, tmp_path):
    source, target = (start(SecureCluster, protocol="SASL_PLAINTEXT", authorizer=True,
                            allow_everyone_if_no_acl_found="true") for _ in range(2))
    admin, alice = (source.access(user).write(tmp_path / user) for user in ["admin", "alice"])

    def here(line, code=0):
        return run(target, f"{line} --command-config {alice}", code)

    for line in ["topics create copied excluded", "acls allow bob all --cluster", "acls allow bob read --topic '*'",
                 "acls allow bob write --topic excluded",
                 "quotas set --user bob producer_byte_rate=1000 controller_mutation_rate=2.5"]:
        run(source, f"{line} --command-config {admin}")
    here("topics create own")
    created = here(f"mirror create m --source {source.bootstrap} --source-config {admin} --exclude excluded "
                   "--acls --quotas")
    assert "ACLs on the cluster are not copied" in created.stderr
    (copied,) = json.loads(here("acls list").stdout)
    assert "copied" in copied.values()
    assert "controller_mutation_rate" in here("quotas list").stdout
    here("acls allow alice all --cluster")
    wait_for("the ACL on the cluster", lambda: "User:bob" in here("acls list --cluster").stdout, TIMEOUT, 0.5)

    edits = ["quotas set --user bob consumer_byte_rate=2000", "acls delete --principal bob --topic copied"]
    for edit in edits:
        assert "follows the source of mirror m" in here(edit, 1).stderr
    here("mirror update m --acls=false --quotas=false")
    for edit in edits:
        here(edit)
    here("mirror update m --quotas")
    assert "the quotas of bob are not copied" in here("mirror promote m --yes --quiet-period 0").stderr
    assert "2000" in here("quotas list").stdout
