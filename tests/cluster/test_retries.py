"""librdkafka sends batches to the next leader while the last one's refusals still come in (ADR 12)."""

import time

import pytest

from harness.history import RunningProducer, read_all
from harness.processes import wait_for
from harness.topics import create_topic

#: It is a race within the client, so that several take part, each with a topic of its own.
TOPICS = [f"retried-{index}" for index in range(8)]
PARTITIONS = 9


class EpochBumps(list):
    """As librdkafka's logger: why it went to another producer epoch."""

    def log(self, _level: int, template: str, *arguments: str) -> None:
        if "epoch bump" in (line := template % arguments):
            self.append(line)


@pytest.mark.long
def test_changes_of_leader_cost_a_producer_no_epoch(cluster):
    bumps = EpochBumps()
    settings = {
        "linger.ms": 0, "topic.metadata.refresh.interval.ms": 200, "metadata.max.age.ms": 60_000,
        "debug": "eos", "logger": bumps,
    }
    for topic in TOPICS:
        create_topic(cluster, topic, PARTITIONS)
    producers = [RunningProducer(cluster.bootstrap, topic, 100, per_second=150, **settings).start() for topic in TOPICS]
    for _ in range(6):
        since = time.monotonic()
        wait_for("records everywhere", lambda: all(
            producer.produced_after(since, index) for producer in producers for index in range(PARTITIONS)
        ), timeout=60)
        leader = cluster.leader(TOPICS[0])
        leader.pause()
        # Until its session is over, and clients know who leads now.
        time.sleep(3.5)
        leader.resume()
        cluster.wait_in_sync(*TOPICS)
    for producer in producers:
        producer.stop()
    assert not bumps
    for producer in producers:
        # By value: librdkafka tells no offset for a stored batch whose successor is acknowledged ahead of its retry.
        sent = [f"{key}:{number}".encode() for key, count in enumerate(producer.next_sequence) for number in range(count)]
        assert not producer.failures
        assert sorted(read_all(cluster.bootstrap, producer.topic, PARTITIONS).values()) == sorted(sent)
