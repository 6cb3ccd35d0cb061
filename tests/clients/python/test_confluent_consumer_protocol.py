"""KIP-848 groups with confluent-kafka. Needs librdkafka 2.12 or later."""

from contextlib import closing

from confluent_kafka import Consumer, ConsumerGroupType
from confluent_kafka.admin import AdminClient
from test_confluent import create, produce, read
from harness.processes import wait_for


def test_members_share_partitions_and_resume(bootstrap, fresh):
    topic, group = fresh("shared"), fresh("sharers")
    create(bootstrap, topic, 2)
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "group.protocol": "consumer",
                "auto.offset.reset": "earliest", "enable.auto.commit": False}

    def send(value):
        produce(bootstrap, topic, [{"partition": partition, "value": value} for partition in (0, 1)])

    def is_shared():
        assert [first.poll(0.05), second.poll(0.05)] == [None, None], "a committed record was delivered again"
        return len(first.assignment()) == len(second.assignment()) == 1

    send(b"old")
    with closing(Consumer(settings)) as second:
        with closing(Consumer(settings)) as first:
            first.subscribe([topic])
            read(first, 2)
            first.commit(asynchronous=False)
            second.subscribe([f"^{topic}.*"])
            wait_for("one partition for each member", is_shared, 60)
            assert first.assignment() != second.assignment()
            admin = AdminClient({"bootstrap.servers": bootstrap})
            described = admin.describe_consumer_groups([group])[group].result(30)
            assert (described.type, len(described.members)) == (ConsumerGroupType.CONSUMER, 2)
        send(b"new")
        assert [message.value() for message in read(second, 2)] == [b"new", b"new"]
