"""A journal without space: writes go on, and the metric and the doctor say that they are slower."""

import pytest

from harness import doctor
from harness.processes import Cluster
from harness.pulse import Pulse
from harness.small_disk import SmallDisk
from harness.topics import create_topic

MIB = 1 << 20


@pytest.mark.long
def test_a_lasting_fallback_is_counted_and_named(tmp_path):
    cluster = Cluster(tmp_path / "cluster", 1, vltava_disk_reserve_bytes=str(8 * MIB),
                      vltava_metadata_reserve_bytes=str(4 * MIB), log_segment_bytes=str(4 * MIB))
    (broker,) = cluster.brokers
    # A journal file needs 32 MiB above the reserve.
    disk = SmallDisk(broker.data, 38)
    try:
        cluster.start()
        create_topic(cluster, "t", replicas=1)
        pulse = Pulse(cluster, "t").start()
        doctor.wait_named(cluster, "the journal is full most of the time.*free space on its disk")
        pulse.stop()
        assert pulse.acknowledged_at
        assert broker.metric("vltava_journal_fallbacks_total") > 0
        assert broker.metric("vltava_journal_size_bytes") == 0
    finally:
        cluster.destroy()
        disk.unmount()
