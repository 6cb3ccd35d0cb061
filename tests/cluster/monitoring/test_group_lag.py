"""The lag metrics cover every group."""

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from harness import wire
from harness.history import EAGER
from harness.processes import wait_for
from harness.topics import create_topic

PARTITIONS, ABANDONED = 50, 110


def produce(broker, count):
    with broker.connect() as connection:
        assert wire.produce(connection, "events", 0, wire.record_batch([b"x"] * count))[0] == "NONE"


def commit(admin, group):
    def committed():
        offsets = [TopicPartition("events", index, 0) for index in range(PARTITIONS)]
        futures = admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)])
        try:
            result = futures[group].result(30)
        except KafkaException:
            return False
        return not any(partition.error for partition in result.topic_partitions)

    wait_for(f"a commit of {group}", committed)


@pytest.mark.long
def test_abandoned_groups_hide_no_lag(make_cluster):
    cluster = make_cluster(1, offsets_topic_num_partitions="1", group_initial_rebalance_delay_ms="0")
    broker, client = cluster.broker(1), {"bootstrap.servers": cluster.bootstrap, **EAGER}
    create_topic(cluster, "events", PARTITIONS)
    produce(broker, 7)
    admin = AdminClient(client)
    for group in [*(f"abandoned-{number}" for number in range(ABANDONED)), "live"]:
        commit(admin, group)
    protocols = {"live": "classic", "new-classic": "classic", "new-consumer": "consumer"}
    members = [
        Consumer({**client, "group.id": group, "group.protocol": protocol, "enable.auto.commit": False})
        for group, protocol in protocols.items()
    ]
    for member in members:
        member.subscribe(["events"])

    def lags(name):
        for member in members:
            member.poll(0)
        return [broker.metric(f'vltava_group_{name}{{group="{group}"') for group in protocols]

    def series(name):
        return broker.get("/metrics", 60)[1].count(f"\nvltava_group_{name}{{")

    # A new group starts at the end of the log, so the older records are not its lag.
    wait_for("all groups", lambda: lags("lag_records") == [7, 0, 0] and series("topic_lag_records") == ABANDONED + 3,
             timeout=60, interval=1)
    assert broker.metric("vltava_group_topic_lag_records") == 7 * (ABANDONED + 1)
    assert series("topic_lag_seconds") == ABANDONED + 3
    assert (series("lag_records"), series("committed_offset")) == (5_000, 5_000 - 2 * PARTITIONS)
    assert broker.metric("vltava_group_lag_unknown_partitions") == (ABANDONED + 3) * PARTITIONS - 5_000

    def all_are_late():
        produce(broker, 1)
        return all(lags("topic_lag_records")) and all(lags("topic_lag_seconds"))

    wait_for("lag without a commit", all_are_late, timeout=60, interval=1)
    for member in members:
        member.close()
