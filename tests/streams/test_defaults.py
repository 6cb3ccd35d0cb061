"""With default settings, an application counts each record once, keeps late ones, or stops with the remedy."""

import json
import re
import time

import pytest
from conftest import SMALL, Topics
from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness.kafka import KafkaCluster
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running, wait_for
from harness.startup import command

MINUTE = 60_000
AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
              "allow.everyone.if.no.acl.found": "true"}


def test_a_crash_repeats_no_result(topics, start):
    topics.create("crash-in", "crash-out", partitions=1)
    records = 5_000
    topics.write("crash-in", [{"key": "1", "value": "[1,1,1]"}] * records)
    plan = json.dumps([{"step": "source", "topic": "crash-in"}, {"step": "key_by", "second": True},
                       {"step": "totals", "to": "crash-out"}])
    settings = {"workload": "pipeline", "plan": plan, "application_id": "crash", "group_instance_id": "only",
                "commit_interval_ms": 5_000, "linger_ms": 0}
    assert start("workloads", **settings, exit_after=records - 1).process.wait(120) == 9
    program = start("workloads", **{**settings, "commit_interval_ms": 100})
    repartition = TopicPartition("crash-step-2-repartition", 0)

    def is_processed():
        program.assert_running()
        committed = topics.committed("crash")
        [end] = topics.admin.list_offsets({repartition: OffsetSpec.latest()}).values()
        return committed == {"crash-in": records, repartition.topic: end.result(60).offset}

    wait_for("all input to be processed", is_processed, timeout=120)
    program.stop()
    assert [int(record.value()) for record in topics.read("crash-out")] == list(range(1, records + 1))


def write_a_late_reading(topics, name):
    topics.create(f"{name}-in", f"{name}-out", partitions=1)
    first = (int(time.time() * 1000) // MINUTE - 10) * MINUTE
    times = {"early": first, "end": first + MINUTE, "late": first}
    topics.write(f"{name}-in", [{"key": key, "value": f"{at} 1"} for key, at in times.items()])


def assert_the_late_reading_is_kept(topics, program, name):
    wait_for("the commit", lambda: program.assert_running() or topics.committed(name) == {f"{name}-in": 3}, 120)
    program.stop()
    assert f"{name}-late-records" in topics.names()
    [late] = topics.read(f"{name}-late-records")
    assert (late.key(), dict(late.headers())["__streams.errors.offset"]) == (b"late", b"2")


def test_a_late_record_goes_to_a_topic_that_the_library_creates(topics, start):
    write_a_late_reading(topics, "late")
    assert_the_late_reading_is_kept(topics, start("workloads", workload="readings", application_id="late"), "late")


def test_each_missing_acl_stops_the_start_with_the_command_that_adds_it(start, tmp_path):
    with running(Cluster(tmp_path / "cluster", 1, **SMALL, **SHORT_REBALANCE_DELAY, **AUTHORIZER)) as cluster:
        topics, [broker] = Topics(cluster), cluster.brokers
        write_a_late_reading(topics, "acls")
        # A resource with an ACL is closed to everyone else.
        command(broker, "acls", "allow", "other", "all", "--topic", "acls-late-records", "--transactional-id", "*")

        def start_readings():
            return start("workloads", workload="readings", application_id="acls", bootstrap_servers=cluster.bootstrap)

        for resource in ("--topic", "--transactional-id"):
            [remedy] = re.findall(r"`vltava (acls [^`]*)`", start_readings().failure())
            assert resource in remedy
            command(broker, *remedy.replace("USER", "ANONYMOUS").split())
        command(broker, "acls", "allow", "ANONYMOUS", "read", "--topic", "acls-late-records")
        assert_the_late_reading_is_kept(topics, start_readings(), "acls")


def test_a_transaction_timeout_that_the_brokers_refuse_stops_the_start(topics, start):
    topics.create("timeout-in", partitions=1)
    program = start("workloads", workload="readings", application_id="timeout", transaction_timeout_ms=3_600_000)
    assert "lower transaction.timeout.ms to the brokers' transaction.max.timeout.ms" in program.failure()


@pytest.mark.long
def test_a_kafka_broker_that_cannot_replicate_its_transaction_log_stops_the_start(start, tmp_path):
    settings = {**SMALL, **SHORT_REBALANCE_DELAY, "transaction.state.log.replication.factor": "3"}
    with running(KafkaCluster(tmp_path / "kafka", 1, **settings)) as cluster:
        topics = Topics(cluster)
        write_a_late_reading(topics, "single")
        settings = {"workload": "readings", "application_id": "single", "bootstrap_servers": cluster.bootstrap}
        failure = start("workloads", **settings, max_block_ms=2_000).failure()
        assert "transaction.state.log.replication.factor" in failure
        assert "processing.guarantee=at_least_once" in failure
        program = start("workloads", **settings, processing_guarantee="at_least_once")
        assert_the_late_reading_is_kept(topics, program, "single")
