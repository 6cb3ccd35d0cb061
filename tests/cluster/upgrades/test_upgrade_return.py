"""A return to Apache Kafka that an earlier release made can still be undone."""

import json

import pytest

from harness.processes import running
from harness.startup import refusal
from harness.topics import consume
from harness.way_back import undo
from upgrade import archives, fixture
from upgrade.kafka_import import digests
from upgrade.kafka_return import DIGESTS, ORDERS


@pytest.mark.parametrize("release", ["284705e"])
def test_an_undo_gives_back_the_files_and_the_records(release, tmp_path):
    archives.unpack(f"{release}-return", tmp_path)
    cluster = fixture.single_broker(tmp_path)
    assert "with --undo on all nodes" in refusal(cluster.broker(1))
    undo(cluster)
    assert digests(cluster) == json.loads((tmp_path / DIGESTS).read_text())
    with running(cluster):
        assert [record.value() for record in consume(cluster, "orders", len(ORDERS))] == ORDERS
