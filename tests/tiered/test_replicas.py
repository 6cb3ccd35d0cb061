"""A replica without data copies only the local tail."""

import pytest
from tiering import EARLIEST, EARLIEST_LOCAL, Topic

from harness import wire
from harness.processes import wait_for


@pytest.mark.long(except_ids=["KIP-405"])
@pytest.mark.parametrize("skips_uploaded", ["false", "true"], ids=["KIP-405", "KIP-1023"])
def test_a_wiped_replica_can_lead_with_all_history_and_producers(start, files, skips_uploaded):
    cluster = start(files, 2, separate_controller=True, follower_fetch_last_tiered_offset_enable=skips_uploaded,
                    default_replication_factor="2")
    topic = Topic(cluster)
    leader = cluster.leader(topic.name)
    (follower,) = cluster.others(leader)

    def send_first(broker):
        with broker.connect(60) as connection:
            batch = wire.record_batch([b"first"], producer_id=1 << 40, producer_epoch=0, base_sequence=0)
            return wire.produce(connection, topic.name, 0, batch)

    wait_for("the first record", lambda: send_first(leader) == ("NONE", 0))
    topic.written[0, 0] = b"first"
    topic.write(600)
    topic.wait_offloaded()
    topic.alter(local_retention_bytes=-2)
    follower.kill()
    follower.wipe()
    cluster.start().wait_in_sync(topic.name)
    expected = 601 if skips_uploaded == "true" else topic.offset(EARLIEST_LOCAL)
    leader.kill()
    assert (topic.offset(EARLIEST), topic.offset(EARLIEST_LOCAL)) == (0, expected)
    assert send_first(follower) == ("NONE", 0)
    topic.write(150)
    topic.wait_uploaded()
    topic.assert_readable()
    topic.wait_no_orphans(files)
