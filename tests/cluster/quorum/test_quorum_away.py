"""Brokers serve for as long as the quorum is away, and one that is replaced meanwhile sends its clients elsewhere."""

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from cluster.monitoring.test_health import LOST, readiness
from harness import wire
from harness.history import EAGER
from harness.links import linked_cluster
from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, kill_together, wait_for
from harness.topics import create_topic


def write(broker, value):
    """Connects for each attempt, because a broker whose promises are late may close its connections."""
    def is_acknowledged():
        with broker.connect() as connection:
            return wire.produce(connection, "orders", 0, wire.record_batch([value]))[0] == "NONE"

    wait_for("a write", is_acknowledged)


def round_trip(cluster, value):
    """New clients write a transaction to every partition, read it as a group, and commit their offsets."""
    common = {"bootstrap.servers": cluster.bootstrap, "log_level": 0, **EAGER}
    producer = Producer({**common, "transactional.id": value})
    producer.init_transactions(60)
    producer.begin_transaction()
    for topic in ("replicated", "single"):
        for partition in range(3):
            producer.produce(topic, value, partition=partition)
    producer.commit_transaction(60)
    consumer = Consumer({**common, "group.id": "readers", "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe(["replicated", "single"])
    assert [record.value() for record in consumer.consume(6, 60)] == [value.encode()] * 6
    consumer.commit(asynchronous=False)
    consumer.close()


@pytest.mark.long(except_ids=["killed"])
@pytest.mark.parametrize("fault", ["killed", "cut"])
def test_transactions_and_groups_work_without_the_quorum(tmp_path, fault):
    settings = {"offsets_topic_num_partitions": "3", "transaction_state_log_num_partitions": "3"}
    with linked_cluster(tmp_path, brokers=3, controllers=3, **settings, **REPLICATED,
                        **SHORT_REBALANCE_DELAY) as (cluster, links):
        create_topic(cluster.start(), "replicated", 3)
        create_topic(cluster, "single", 3, replicas=1)
        round_trip(cluster, "before")
        cluster.wait_in_sync("replicated", "__consumer_offsets", "__transaction_state")
        for controller in cluster.controllers[:2]:
            controller.kill() if fault == "killed" else links.cut(controller.node_id)
        for broker in cluster.brokers:
            assert readiness(broker, f"ready\nwarning: {LOST}")[0] == 200
        round_trip(cluster, "during")


def test_the_last_node_serves_committed_records(cluster):
    create_topic(cluster, "orders")
    survivor = cluster.leader("orders")
    write(survivor, b"a")
    kill_together(cluster.others(survivor))
    readiness(survivor, LOST)
    consumer = Consumer({"bootstrap.servers": survivor.address, "group.id": "g", "enable.auto.commit": False, **EAGER})
    consumer.assign([TopicPartition("orders", 0, -2)])
    assert consumer.poll(60).value() == b"a"


def test_a_leader_that_only_the_controller_cannot_reach_learns_of_its_successor(tmp_path):
    with linked_cluster(tmp_path, brokers=3, controllers=1, **REPLICATED) as (cluster, links):
        create_topic(cluster.start(), "orders")
        former = cluster.leader("orders")
        producer = Producer({"bootstrap.servers": former.address, "log_level": 0, **EAGER})
        producer.list_topics("orders", 30)
        links.cut(former.node_id, cluster.controllers[0].node_id)
        cluster.wait_replaced(former, "orders", timeout=60)
        assert readiness(former, "not ready")[0] == 503
        errors = []
        producer.produce("orders", b"a", on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
        assert errors == [None]


@pytest.mark.long
def test_brokers_that_are_cut_off_together_serve_their_own_partitions_and_give_up_the_others(tmp_path):
    with linked_cluster(tmp_path, brokers=4, controllers=1, **REPLICATED) as (cluster, links):
        former = cluster.start().broker(1)
        admin = AdminClient({"bootstrap.servers": former.address, "log_level": 0})
        admin.create_topics([NewTopic("orders", 2, replica_assignment=[[1, 2], [1, 3]],
                                      config={"min.insync.replicas": "1"})])["orders"].result(60)
        cluster.wait_in_sync("orders")
        producer, errors = Producer({"bootstrap.servers": former.address, "log_level": 0}), []
        producer.list_topics("orders", 30)
        links.cut([1, 2], [3, 4, 100])
        producer.produce("orders", b"a", partition=1, on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
        assert errors == [None]
        assert readiness(former, f"ready\nwarning: {LOST}")[0] == 200
        write(former, b"b")


@pytest.mark.long
def test_a_new_client_of_a_leader_that_was_cut_off_long_ago_finds_its_successor(tmp_path):
    with linked_cluster(tmp_path, brokers=3, controllers=1, **REPLICATED) as (cluster, links):
        create_topic(cluster.start(), "orders")
        former = cluster.leader("orders")
        links.cut(former.node_id)
        cluster.wait_replaced(former, "orders", timeout=60)
        wait_for("the former leader to name itself again",
                 lambda: cluster.topic_as_known_by(former, "orders").get(0, {}).get("leader") == former.node_id)
        producer, errors = Producer({"bootstrap.servers": former.address, "log_level": 0}), []
        producer.produce("orders", b"a", on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)
        assert errors == [None]
        consumer = Consumer({"bootstrap.servers": former.address, "group.id": "g", "log_level": 0})
        consumer.assign([TopicPartition("orders", 0, -2)])
        assert consumer.poll(60).value() == b"a"
