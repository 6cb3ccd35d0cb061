"""Word count on the oldest supported release of Apache Kafka."""

import struct

import pytest
from conftest import SMALL, Topics

from harness.processes import SHORT_REBALANCE_DELAY, running, wait_for
from mirror.sources import ZooKeeperCluster

INPUT, OUTPUT = "streams-plaintext-input", "streams-wordcount-output"


@pytest.fixture
def topics(tmp_path):
    with running(ZooKeeperCluster(tmp_path / "kafka", **SMALL, **SHORT_REBALANCE_DELAY)) as cluster:
        yield Topics(cluster)


@pytest.mark.long
def test_word_count_restores_its_state_under_either_guarantee(topics, start, tmp_path):
    topics.create(INPUT, OUTPUT, partitions=1)
    for count, guarantee in enumerate(["at_least_once", "exactly_once_v2"], 1):
        topics.write(INPUT, [{"value": b"kafka"}])
        program = start("word_count", processing_guarantee=guarantee, state_dir=tmp_path / guarantee)
        wait_for("the count", lambda it=program, n=count: it.assert_running() or len(topics.read(OUTPUT)) >= n, 120)
        program.stop()
    assert [struct.unpack(">q", record.value())[0] for record in topics.read(OUTPUT)] == [1, 2]
