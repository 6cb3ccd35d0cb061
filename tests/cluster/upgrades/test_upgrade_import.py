"""An import from Apache Kafka that an earlier release began can still be reverted or finalized."""

import json

import pytest

from harness import doctor
from harness.commands import run_vltava
from harness.processes import running
from harness.startup import command
from harness.takeover import IMPORT, import_kafka
from harness.topics import consume, produce
from upgrade import archives, fixture
from upgrade.kafka_import import DIGESTS, FROM_KAFKA, FROM_RELEASE, digests
from upgrade.levels import finalize_and_restart

ORDERS = [*FROM_KAFKA, FROM_RELEASE, b"after the upgrade"]
UNFINALIZED = "keeps Kafka's files"


@pytest.fixture(params=["8ce3c53", pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
def upgraded(request, tmp_path):
    archives.unpack(f"{request.param}-import", tmp_path)
    cluster = fixture.single_broker(tmp_path)
    broker = cluster.broker(1)
    broker.settings |= IMPORT
    assert min(broker.data.glob("orders-0/*.log")).stat().st_nlink == 2, "Kafka's files share this segment"
    with running(cluster):
        produce(cluster, "orders", [{"value": ORDERS[-1]}])
        yield cluster


def test_a_revert_gives_kafka_its_files_unchanged_and_keeps_the_later_records(upgraded):
    broker = upgraded.broker(1)
    upgraded.stop()
    import_kafka(broker, "--revert")
    assert digests(upgraded) == json.loads((upgraded.directory / DIGESTS).read_text())
    [kept] = broker.data.glob("vltava-reverted-*/data/orders-0")
    exported = run_vltava("set-aside", "export", kept).stdout.splitlines()
    assert [json.loads(line)["value"].encode() for line in exported] == ORDERS[len(FROM_KAFKA):]


def test_finalizing_deletes_only_kafkas_files(upgraded):
    broker = upgraded.broker(1)
    doctor.wait_named(upgraded, UNFINALIZED)
    assert "Kafka's files are deleted" in import_kafka(broker, "--finalize")
    assert not (broker.data / "vltava-kafka").exists()
    doctor.wait_cleared(upgraded, UNFINALIZED)
    finalize_and_restart(upgraded)
    assert [record.value() for record in consume(upgraded, "orders", len(ORDERS))] == ORDERS
    assert "12345" in command(broker, "configs", "describe", "topic", "orders")
