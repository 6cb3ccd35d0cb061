"""The library continues the word count of an earlier release, from its local store and from its changelog."""

import shutil

import pytest
from confluent_kafka import OFFSET_END, TopicPartition
from confluent_kafka.admin import AdminClient

from harness.startup import command
from upgrade.all_features import CHANGELOG, COUNTS, STREAMS_RELEASES, WORDS, Installation


def delete_the_local_store(upgraded):
    shutil.rmtree(upgraded.state_dir)


def empty_the_changelog(upgraded):
    command(upgraded.broker, "configs", "set", "topic", CHANGELOG, "cleanup.policy=compact,delete",
            "--allow-destructive")
    admin = AdminClient(upgraded.client)
    [deletion] = admin.delete_records([TopicPartition(CHANGELOG, 0, OFFSET_END)]).values()
    assert deletion.result(30).low_watermark > 0


@pytest.mark.parametrize("release", STREAMS_RELEASES)
@pytest.mark.parametrize("remove_one_copy", [delete_the_local_store, empty_the_changelog])
def test_either_copy_of_the_released_state_continues_the_counts(tmp_path, release, remove_one_copy):
    upgraded = Installation.unpack(release, tmp_path)
    try:
        upgraded.cluster.start().wait_in_sync(WORDS, COUNTS, CHANGELOG)
        remove_one_copy(upgraded)
        assert upgraded.count_words(b"vltava prague kafka") == {b"kafka": 3, b"prague": 2, b"vltava": 1}
    finally:
        upgraded.cluster.destroy()
