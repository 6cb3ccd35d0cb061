"""A migration from Apache Kafka, with a broker killed on each side."""

import json

from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from mirroring import TIMEOUT, consumer, drain, producer, read, run, wait_status, write

from harness.kafka import KafkaCluster


def transact(client, rounds):
    for number in range(rounds):
        client.begin_transaction()
        write(client, "payments", 10)
        (client.abort_transaction if number % 2 else client.commit_transaction)(TIMEOUT)


def test_records_transactions_and_groups_keep_their_offsets(start):
    # A killed Kafka broker forgets the deletions since its last checkpoint.
    kafka = start(KafkaCluster, log_retention_ms="-1", log_initial_task_delay_ms="0",
                  log_flush_start_offset_checkpoint_interval_ms="200")
    vltava = start(brokers=3)
    admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
    names = ["orders", "payments", "emptied"]
    for created in admin.create_topics([NewTopic(name, 1, 1) for name in names]).values():
        created.result(TIMEOUT)
    plain, transactional = producer(kafka), producer(kafka, "payer")
    write(plain, "orders", 100)
    write(plain, "emptied", 30)
    transact(transactional, 3)
    for deleted in admin.delete_records([TopicPartition("orders", 0, 7), TopicPartition("emptied", 0, 30)]).values():
        deleted.result(TIMEOUT)

    findings = json.loads(run(vltava, f"mirror create m --source {kafka.bootstrap} --dry-run").stdout)
    verdicts = {(row["kind"], row["name"], row["carries_over"]) for row in findings}
    assert {("topic", "orders", True), ("transactional ids", "payer", False), ("space", "", True)} <= verdicts
    assert json.loads(run(vltava, "mirror list").stdout) == []

    run(vltava, f"mirror create m --source {kafka.bootstrap}")
    wait_status(vltava, "orders", end_offset=100)
    assert write(producer(vltava), "orders", 1) == ["POLICY_VIOLATION"]
    leader = vltava.leader("payments")
    leader.kill()
    transact(transactional, 3)
    vltava.start(TIMEOUT)
    kafka.brokers[0].kill()
    wait_status(vltava, "orders", state="failing")
    kafka.start()
    write(plain, "orders", 100)
    run(vltava, "mirror status m --wait")
    assert [row["result"] for row in json.loads(run(vltava, "mirror verify m").stdout)] == ["equal"] * 3

    group = consumer(kafka, "billing")
    group.commit(offsets=[TopicPartition("orders", 0, 150)], asynchronous=False)
    group.close()
    run(vltava, "mirror promote m --yes --quiet-period 1")
    for name, isolation, count in [
        ("orders", "read_committed", 193), ("payments", "read_committed", 40), ("payments", "read_uncommitted", 60),
    ]:
        copied = read(vltava, name, isolation)
        assert len(copied) == count and copied == read(kafka, name, isolation)
    group = consumer(vltava, "billing")
    group.subscribe(["orders"])
    assert list(drain(group)) == list(range(150, 200))
    assert write(producer(vltava), "emptied", 1) == [30]
    configs = json.loads(run(vltava, "configs describe topic orders").stdout)
    assert any({"retention.ms", "-1"} <= set(map(str, row.values())) for row in configs)
