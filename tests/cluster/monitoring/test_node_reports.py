"""The doctor compares what the nodes report about themselves."""

import subprocess

import pytest

from cluster.storage.test_clocks import with_clock_offset
from harness import doctor, wire
from harness.log_files import partition_directory
from harness.processes import LOOPBACK, binary, wait_for
from harness.topics import create_topic


@pytest.mark.parametrize("settings", [{}, {"cluster_id": "MkU3OEVBNTcwNTJENDM2Qg"}], ids=["own ids", "equal ids"])
def test_separate_clusters_behind_one_bootstrap_list(make_cluster, settings):
    one, other = (make_cluster(1, **settings).broker(1) for _ in range(2))

    def separate(address):
        return [line for line in doctor.findings(f"{one.address},{address}") if "2 separate clusters" in line]

    (finding,) = wait_for("the finding", lambda: separate(other.address))
    assert finding.startswith("critical") and one.address in finding and other.address in finding
    assert all(finding.count(cluster_id) == 2 for cluster_id in settings.values())
    assert not separate(f"localhost:{one.port}")


def test_a_dedicated_controller_reports_through_a_broker(make_cluster, tmp_path):
    offset = tmp_path / "clock-offset"
    faked = with_clock_offset(offset)
    offset.write_text("+8d")
    cluster = make_cluster(1, separate_controller=True, homes=[LOOPBACK, faked])
    doctor.wait_named(cluster, "the clock of node 100 is 8 days ahead")
    cluster.controllers[0].kill()
    offset.write_text("+0")
    doctor.wait_cleared(cluster.start())


def test_a_corrupt_only_copy_is_named_until_its_records_are_deleted(make_cluster, monkeypatch, tmp_path):
    monkeypatch.setenv("VLTAVA_LOG", "vltava_quorum=info")
    cluster = make_cluster(1, vltava_scrub_interval_ms="200", log_retention_check_interval_ms="200")
    broker = cluster.broker(1)
    create_topic(cluster, "t", replicas=1, segment_bytes=str(1 << 20), retention_ms="-1")
    batch = wire.record_batch([bytes(600_000)])
    for _ in range(2):
        wait_for("a write", lambda: cluster.ask(lambda to: wire.produce(to, "t", 0, batch))[0] == "NONE")
    broker.stop()
    first = min(partition_directory(broker, "t", 0).glob("*.log"))
    with first.open("r+b") as segment:
        segment.seek(1000)
        segment.write(b"x")
    doctor.wait_named(cluster.start(), "critical nodes: node 1 has corrupt records in the only copy of t-0",
                      "node 1 logged an error for t-0: .*corrupt")
    offsets = tmp_path / "offsets.json"
    offsets.write_text('{"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 1}]}')
    subprocess.run([binary(), "kafka-delete-records", "--bootstrap-server", broker.address,
                    "--offset-json-file", offsets], check=True)
    wait_for("the deletion", lambda: not first.exists())
    broker.stop()
    doctor.wait_cleared(cluster.start())
