"""The lag metrics cover every group that commits."""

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
    protocols = {"live-classic": "classic", "live-consumer": "consumer", "never-commits": "classic"}
    for group in [*(f"abandoned-{number}" for number in range(ABANDONED)), "live-classic", "live-consumer"]:
        commit(admin, group)
    members = [
        Consumer({**client, "group.id": group, "group.protocol": protocol, "enable.auto.commit": False})
        for group, protocol in protocols.items()
    ]
    for member in members:
        member.subscribe(["events"])
    wait_for("the assignments", lambda: all([member.poll(0.1) or member.assignment() for member in members]))
    produce(broker, 1)

    def lags():
        return [broker.metric(f'vltava_group_lag_records{{group="live-{kind}"') for kind in ("classic", "consumer")]

    wait_for("the live groups", lambda: lags() == [8, 8], timeout=60, interval=1)
    text = broker.get("/metrics", 60)[1]
    names = ("topic_lag_records", "topic_lag_seconds", "lag_records", "committed_offset")
    assert [text.count(f"\nvltava_group_{name}{{") for name in names] == [ABANDONED + 2] * 2 + [5_000] * 2
    assert "never-commits" not in text
    assert broker.metric("vltava_group_topic_lag_records") == 8 * (ABANDONED + 2)
    assert broker.metric("vltava_group_lag_unknown_partitions") == (ABANDONED + 2) * PARTITIONS - 5_000
    for member in members:
        member.close()
