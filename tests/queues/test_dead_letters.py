"""A dead letter that cannot be written stays pending with its cause, and is written once the cause is removed."""

import base64
import random
from pathlib import Path

import pytest

from compare import errors
from endpoint import BROKER, TOPIC
from harness import doctor
from harness.processes import wait_for
from harness.startup import command
from share_group import ACCEPTS_DEAD_LETTERS, DEAD_LETTER_TOPIC, ShareGroup, configure, connect, place_topic, require
from shares import ACCEPT, REJECT, RELEASE


def block(group, problem):
    """Rejects a record, and checks that the next one is still delivered."""
    group.produce(b"poison", b"fine")
    member = group.member().process(REJECT)
    group.await_details(problem, pending_dead_letters=1, waiting=1)
    doctor.wait_named(group.cluster, f"queue {group.name} are blocked .*{problem}")
    member.process(ACCEPT).close()


def assert_written(group):
    group.await_details(dead_lettered=1)
    doctor.wait_cleared(group.cluster, f"queue {group.name} are|nodes:")
    assert group.dead_letters() == [{
        "value": b"poison", "topic": group.name, "partition": "0", "offset": "0", "group": group.name,
        "delivery.count": "1", "message": "Offset rejected by client.", "vltava.copied": "true",
        "vltava.topic.id": base64.urlsafe_b64encode(group.topic_id.bytes).decode().rstrip("="),
    }]


def test_a_topic_that_is_missing_and_then_not_enabled(group):
    group.copy_dead_letters()
    block(group, "does not exist")
    wait_for("the warning", lambda: f"{group.target} does not exist" in group.cluster.brokers[0].log_text())
    place_topic(group.cluster, group.target)
    group.await_details("needs the config errors.deadletterqueue.group.enable", pending_dead_letters=1)
    configure(group.cluster, TOPIC, group.target, ACCEPTS_DEAD_LETTERS)
    assert_written(group)


def test_a_name_without_the_prefix_and_automatic_creation(make_cluster):
    group = ShareGroup(make_cluster())
    group.target = "failed"
    group.copy_dead_letters()
    block(group, 'must begin with "dlq."')
    configure(group.cluster, BROKER, "", {
        "errors.deadletterqueue.topic.name.prefix": "", "errors.deadletterqueue.auto.create.topics.enable": "true",
    })
    assert_written(group)


def test_a_topic_that_cannot_be_created(make_cluster):
    group = ShareGroup(make_cluster(errors_deadletterqueue_auto_create_topics_enable="true"))
    place_topic(group.cluster, "dlq_jobs")
    group.copy_dead_letters()
    block(group, "cannot create the dead-letter topic .* collides")
    require(group.cluster, "DeleteTopics", 5, TopicNames=["dlq_jobs"])
    assert_written(group)


def test_a_topic_that_is_a_mirror(make_cluster):
    source, group = make_cluster(), ShareGroup(make_cluster())
    place_topic(source, group.target, configs=ACCEPTS_DEAD_LETTERS)
    command(group.cluster.brokers[0], "mirror", "create", "old", "--source", source.bootstrap)
    group.copy_dead_letters()
    block(group, "read-only mirror")
    command(group.cluster.brokers[0], "mirror", "promote", "old", "--force", "--yes")
    assert_written(group)


def test_a_record_that_is_damaged_on_disk(make_cluster):
    group = ShareGroup(make_cluster())
    group.copy_dead_letters()
    block(group, "does not exist")
    # A start checks the end of the log, so the damage must lie well before it.
    for _ in range(3):
        group.produce(bytes(600_000))
    group.cluster.stop()
    (segment,) = group.cluster.brokers[0].data.glob("**/jobs-0/*.log")
    segment.write_bytes(segment.read_bytes().replace(b"poison", b"broken"))
    group.cluster.start()
    group.create_target()
    group.await_details("cannot read offset 0", pending_dead_letters=1, waiting=3)
    group.configure({"errors.deadletterqueue.copy.record.enable": "false"})
    group.await_details(dead_lettered=1, waiting=3)


def test_pending_dead_letters_prevent_a_reset_and_a_deletion(group):
    group.copy_dead_letters()
    block(group, "does not exist")
    endpoint = connect(group.cluster, group.cluster.brokers[0])
    topics = [{"TopicName": group.name, "Partitions": [{"StartOffset": 2}]}]

    def attempt():
        return [errors(endpoint.call(api, 0, GroupId=group.name, GroupsNames=[group.name], Topics=topics))
                for api in ("AlterShareGroupOffsets", "DeleteShareGroupOffsets", "DeleteGroups")]

    assert attempt() == [{"NON_EMPTY_GROUP"}] * 3
    group.create_target()
    assert_written(group)
    assert not any(attempt())


def test_the_records_own_topic(cluster):
    group = ShareGroup(cluster, "dlq.own")
    configure(cluster, TOPIC, group.name, ACCEPTS_DEAD_LETTERS)
    group.configure({DEAD_LETTER_TOPIC: group.name})
    block(group, "own topic")
    group.create_target()
    group.copy_dead_letters()
    assert_written(group)


def test_a_compacted_topic_that_refuses_a_record_without_a_key(group):
    group.create_target(cleanup_policy="compact")
    group.copy_dead_letters()
    block(group, "cannot write to")
    configure(group.cluster, TOPIC, group.target, {"cleanup.policy": "delete"})
    assert_written(group)


def test_a_feature_level_without_dead_letters(make_cluster):
    group = ShareGroup(make_cluster())
    group.create_target()
    group.copy_dead_letters()
    command(group.cluster.brokers[0], "features", "downgrade", "share.version=1")
    block(group, "need share.version 2")
    command(group.cluster.brokers[0], "features", "upgrade")
    assert_written(group)


@pytest.mark.parametrize(("replicas", "problem"), [([2], "no leader"), ([1, 2], "below the required minimum")])
def test_a_topic_whose_broker_is_down(make_cluster, replicas, problem):
    cluster = make_cluster(2)
    place_topic(cluster, "__consumer_offsets")
    group = ShareGroup(cluster)
    group.create_target(replicas, min_insync_replicas=str(len(replicas)))
    group.copy_dead_letters()
    cluster.broker(2).stop()
    wait_for("the broker to leave", lambda: cluster.live_brokers(cluster.broker(1)) == [1])
    block(group, problem)
    cluster.start()
    assert_written(group)


def test_pending_dead_letters_are_written_after_a_restart_without_a_member(make_cluster):
    group = ShareGroup(make_cluster())
    group.copy_dead_letters()
    group.configure({"share.delivery.count.limit": "2"})
    group.produce(b"rejected", b"exhausted")
    group.member().process(REJECT, RELEASE).process(RELEASE)
    group.cluster.destroy()
    group.cluster.start()
    group.create_target()
    # Describing the group would load the share partition, so only the topic is watched.
    letters = wait_for("the dead letters", group.dead_letters, interval=0.3)
    assert [(letter["value"], letter["delivery.count"], letter["message"]) for letter in letters] == [
        (b"rejected", "1", "Offset rejected by client."),
        (b"exhausted", "2", "Offset delivery count exceeded the threshold."),
    ]
    group.await_details(dead_lettered=2)


def test_an_oversized_record_holds_back_no_other(group):
    oversized, compressible = random.Random(1).randbytes(5000), bytes(5000)
    group.create_target(max_message_bytes="2000", max_decompressed_message_bytes="5050")
    group.copy_dead_letters()
    group.produce(b"before", oversized, compressible, b"after")
    group.member().process(*[REJECT] * 4)
    group.await_details("offset 1 .* raise max.message.bytes", pending_dead_letters=1, dead_lettered=3)
    configure(group.cluster, TOPIC, group.target, {"max.message.bytes": "10000"})
    group.await_details(dead_lettered=4)
    assert [letter["value"] for letter in group.dead_letters()] == [b"before", compressible, b"after", oversized]


def test_a_retry_does_not_read_oversized_records_again(make_cluster):
    group = ShareGroup(make_cluster())
    group.create_target(max_message_bytes="2000")
    group.copy_dead_letters()
    group.produce(*[random.Random(1).randbytes(10_000)] * 90)
    group.produce(b"small")
    # After a restart the records come from the file.
    group.cluster.stop()
    group.cluster.start()
    member = group.member().process(*[REJECT] * 90)
    group.await_details("offset 0", pending_dead_letters=90, waiting=1)

    def bytes_read():
        return int(Path(f"/proc/{group.cluster.brokers[0].pid}/io").read_text().split()[1])

    before = bytes_read()
    member.process(REJECT)
    group.await_details("offset 0", pending_dead_letters=90, dead_lettered=1)
    assert bytes_read() - before < 900_000
    group.delete_records(before=1)
    group.await_details("offset 1", pending_dead_letters=89, dead_lettered=2)
    group.configure({"errors.deadletterqueue.copy.record.enable": "false"})
    group.await_details(dead_lettered=91)


def test_the_dead_letter_of_a_deleted_record_says_that_it_is_no_copy(group):
    group.copy_dead_letters()
    group.produce(b"deleted", b"kept")
    group.member().process(REJECT, REJECT)
    group.delete_records(before=1)
    group.create_target()
    group.await_details(dead_lettered=2)
    letters = [(letter["offset"], letter["value"], letter["vltava.copied"]) for letter in group.dead_letters()]
    assert letters == [("0", None, "false"), ("1", b"kept", "true")]


def test_pending_dead_letters_count_towards_the_lock_limit_until_the_topic_is_unset(group):
    group.copy_dead_letters()
    group.configure({"share.partition.max.record.locks": "100"})
    group.produce(*[b"a"] * 101)
    member = group.member().process(*[REJECT] * 100)
    assert member.finds_nothing()
    group.configure({DEAD_LETTER_TOPIC: ""})
    assert member.take() == {100: 1}
    group.await_details(discarded=100, in_flight=1)
