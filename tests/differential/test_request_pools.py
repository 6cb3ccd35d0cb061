"""Clients that hold a request memory pool give way to others. Only Vltava runs."""

import re
from select import select

import pytest

from compare import errors
from harness import wire
from harness.processes import wait_for
from message_schemas import schema
from test_limits import MIB, SETTING, TIMEOUT_SECONDS, broker_configs, large_description, running

LIMIT = 16 * MIB
SLOW_READER = "has not read a large response"


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(tmp_path_factory.mktemp("pools"), LIMIT, **{SETTING: str(LIMIT)}) as broker:
        yield broker


def metric(broker, name, label):
    text = broker.node.get("/metrics", TIMEOUT_SECONDS)[1]
    return int(re.search(rf'^vltava_{name}{{\w+="{label}"}} (\d+)$', text, re.MULTILINE)[1])


def fetch(topic, partitions, wait_ms):
    """Only the first partitions exist, which is enough for the request to wait."""
    entries = [{"Partition": index, "PartitionMaxBytes": MIB} for index in range(partitions)]
    topics = [{"Topic": topic.name, "Partitions": entries}]
    return schema("FetchRequest", 11).encode(
        {"Topics": topics, "MaxWaitMs": wait_ms, "MinBytes": MIB, "MaxBytes": MIB, "SessionEpoch": -1})


def test_a_long_poll_keeps_less_memory_and_ends_when_its_pool_is_needed(broker):
    topic = broker.scope().topic()
    with broker.node.connect(TIMEOUT_SECONDS) as poll:
        poll.send(1, 11, fetch(topic, 14_000, 3_600_000))
        wait_for("the smaller reservation", lambda: 0 < metric(broker, "request_pool_used_bytes", "large") < LIMIT / 2,
                 TIMEOUT_SECONDS)
        for partitions in (1100, 4000):
            assert broker.errors("Fetch", 11, fetch(topic, partitions, 0)) == {"UNKNOWN_TOPIC_OR_PARTITION"}
        assert not select([poll.socket], [], [], 0)[0], "a request of another class ended the poll"
        assert broker.errors("Fetch", 11, fetch(topic, 14_000, 0)) == {"UNKNOWN_TOPIC_OR_PARTITION"}
        assert errors(schema("FetchResponse", 11).decode(poll.receive())) == {"UNKNOWN_TOPIC_OR_PARTITION"}


@pytest.mark.long
def test_a_slow_reader_is_disconnected_only_for_a_request_of_its_class(broker):
    body, topic = large_description(broker), broker.scope().topic()
    with broker.node.connect(TIMEOUT_SECONDS) as slow:
        slow.send(15, 0, body)
        assert select([slow.socket], [], [], TIMEOUT_SECONDS)[0]
        for partitions in (1100, 4000):
            assert broker.errors("Fetch", 11, fetch(topic, partitions, 0)) == {"UNKNOWN_TOPIC_OR_PARTITION"}
        assert metric(broker, "request_pool_disconnects_total", "large") == 0
        assert broker.errors("DescribeGroups", 0, body) == set()
        assert metric(broker, "request_pool_disconnects_total", "large") == 1
        wait_for("the log line", lambda: SLOW_READER in broker.node.log_text())
        with pytest.raises((wire.ConnectionClosed, ConnectionError)):
            slow.receive()


def test_refusals_are_counted(broker):
    before = metric(broker, "refused_requests_total", "memory")
    assert errors(broker.call("DescribeConfigs", Resources=broker_configs(None)["Resources"] * 1000))
    assert metric(broker, "refused_requests_total", "memory") == before + 1
