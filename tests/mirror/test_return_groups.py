"""Kafka loads the groups that Vltava has written, and both deliver exactly the unfinished records of a queue."""

import pytest
from audit import Client
from endpoint import GROUP
from mirroring import TIMEOUT
from resources import Member, Producer, Topic
from share_group import ShareGroup, configure
from shares import ACCEPT, REJECT, RELEASE
from sources import jars
from stream_threads import StreamThread, subtopology

from harness.processes import replicated_on, wait_for
from harness.takeover import directories, import_kafka, successor
from harness.way_back import convert, returned

pytestmark = pytest.mark.long


def go_to_kafka(vltava, release, adopt):
    # An imported log is doubtful until its broker has recorded that it is in sync.
    marks = [directory / "vltava-doubtful-replicas" for node in vltava.brokers for directory in directories(node)]
    wait_for("complete logs", lambda: all(it.read_text() == "0\n0\n" for it in marks))
    vltava.stop()
    said = "".join(convert(vltava, release[:3]))
    return adopt(returned(vltava, jars(release))).start(), said


def go_to_vltava(kafka, adopt):
    kafka.stop()
    vltava = adopt(successor(kafka)).start()
    for node in vltava.nodes:
        import_kafka(node, "--finalize")
    return vltava


def groups(client):
    """Each group's type. A partition that Kafka cannot load hides its groups."""
    listed = [client.ask(broker, "ListGroups") for broker in client.cluster.running()]
    return {it["GroupId"]: it["GroupType"].lower() for response in listed for it in response["Groups"]}


@pytest.mark.parametrize("release", ["4.1.0", "4.2.0", "4.3.1", "4.4"])
def test_a_queue_goes_on_after_each_switch(new_cluster, adopt, release):
    vltava = new_cluster(1, offsets_topic_num_partitions="2").start()
    jobs, idle, deleted = (ShareGroup(vltava, name) for name in ["jobs", "idle", "deleted"])
    for _ in range(6):
        jobs.produce(*[b"job"] * 50)
    idle.produce(b"skipped", b"job")
    idle.reset(1)
    deleted.produce(b"job")
    # So many scattered records are stored in pages.
    jobs.member().process(*[ACCEPT, RELEASE, REJECT, ACCEPT] * 70).process(RELEASE).close()
    unfinished = {1: 3} | dict.fromkeys(range(5, 280, 4), 2) | dict.fromkeys(range(280, 300), 1)

    kafka, _ = go_to_kafka(vltava, release, adopt)
    jobs.drain(kafka, unfinished, released=[1, 9, 280])
    idle.drain(kafka, {1: 1})
    jobs.produce(b"job")

    vltava = go_to_vltava(kafka, adopt)
    jobs.drain(vltava, {1: 4, 9: 3, 280: 2, 300: 1}, released=[280])
    idle.drain(vltava, {})
    deleted.drain(vltava, {0: 1})
    Client(vltava).require("DeleteGroups", GroupsNames=["deleted"])
    Client(vltava).require("DeleteShareGroupOffsets", GroupId="idle", Topics=[{"TopicName": "idle"}])

    kafka, _ = go_to_kafka(vltava, release, adopt)
    jobs.drain(kafka, {280: 3})
    wait_for("the groups", lambda: groups(Client(kafka)) == {"jobs": "share", "idle": "share"}, TIMEOUT)

    vltava = go_to_vltava(kafka, adopt)
    jobs.drain(vltava, {})
    assert groups(Client(vltava)) == {"jobs": "share", "idle": "share"}
    assert not Client(vltava).require("DescribeShareGroupOffsets", Groups=[{"GroupId": "idle", "Topics": None}])[
        "Groups"][0]["Topics"]


@pytest.mark.parametrize(("release", "outcome"), [("4.3.1", "delivers those records again"), ("4.4", "tries to write")])
def test_the_report_names_dead_letters_that_are_not_written(new_cluster, adopt, release, outcome):
    vltava = new_cluster(1, offsets_topic_num_partitions="1").start()
    jobs = ShareGroup(vltava)
    jobs.copy_dead_letters()
    jobs.produce(b"bad", b"good")
    jobs.member().process(REJECT, ACCEPT).close()
    jobs.await_details("", pending_dead_letters=1)
    kafka, said = go_to_kafka(vltava, release, adopt)
    assert "queue jobs has 1 dead letter(s)" in said and outcome in said
    jobs.cluster = kafka
    if release == "4.4":
        jobs.create_target()
    jobs.drain(kafka, {} if release == "4.4" else {0: 2})
    assert release != "4.4" or [it["value"] for it in wait_for("the letter", jobs.dead_letters)] == [b"bad"]


@pytest.mark.parametrize(("release", "brokers"), [("4.1.0", 1), ("4.2.0", 1), ("4.3.1", 1), ("4.4", 3)])
def test_kafka_loads_groups_that_have_changed_their_type(new_cluster, adopt, release, brokers):
    """Each group has its own partition, so the remedy for one hides no other."""
    vltava = new_cluster(brokers, offsets_topic_num_partitions="16", group_initial_rebalance_delay_ms="0",
                         **replicated_on(brokers)).start()
    client = Client(vltava)
    topic = Topic(client, "orders").create()
    client.require("FindCoordinator", 1, Key="any")

    def classic(name):
        return Member(client, name, topic).stable().committed()

    def consumer(name):
        return Member(client, name, topic).consuming().committed()

    def streams(name):
        configure(vltava, GROUP, name, {"streams.initial.rebalance.delay.ms": "0"})
        thread = StreamThread(client, name, topic, [subtopology("0", "orders")]).joined()
        client.require("OffsetCommit", 9, **thread.commit())
        return thread

    def leave(member):
        client.require("ConsumerGroupHeartbeat", **member.identity() | {"MemberEpoch": -1})

    def leave_classic(member):
        client.require("LeaveGroup", **member.leave())

    def delete(name):
        client.require("DeleteGroups", GroupsNames=[name])

    def share(name):
        group = ShareGroup(vltava, name)
        group.heartbeat()
        group.heartbeat(-1)

    histories = {
        "a": ("consumer", lambda it: [leave_classic(classic(it)), consumer(it)]),
        "b": ("consumer", lambda it: [classic(it), consumer(it)]),
        "c": ("classic", lambda it: [leave(consumer(it)), classic(it)]),
        "d": ("classic", lambda it: [member := consumer(it), classic(it), leave(member)]),
        "e": ("consumer", lambda it: [Member(client, it, topic).committed(), consumer(it)]),
        "f": ("streams", lambda it: [Member(client, it, topic).committed(), streams(it)]),
        "g": ("streams", lambda it: [leave_classic(classic(it)), streams(it)]),
        "h": ("classic", lambda it: [streams(it).left(), classic(it)]),
        "i": ("streams", lambda it: [streams(it).left(), delete(it), streams(it)]),
        "j": ("consumer", lambda it: [leave(consumer(it)), delete(it), consumer(it)]),
        "k": ("classic", lambda it: [share(it), delete(it), classic(it)]),
        "l": ("share", lambda it: [leave_classic(classic(it)), delete(it), share(it)]),
        "m": ("streams", streams),
    }
    for name, (_, history) in histories.items():
        history(name)
    expected = {name: kind for name, (kind, _) in histories.items()}
    offsets = {name: vltava.committed(name) for name in histories}
    assert groups(client) == expected
    # These partitions must start again with their live records, which include the offsets of open transactions.
    client.require("FindCoordinator", 1, Key="any", KeyType=1)
    pipelines = {name: Producer(client, name, topic).initialized() for name in "cek"}
    for name, pipeline in pipelines.items():
        client.require("AddOffsetsToTxn", 3, GroupId=name, **pipeline.identity())
        client.require("TxnOffsetCommit", 2, GroupId=name, Topics=topic.partition(CommittedOffset=7),
                       **pipeline.identity())

    def end_transaction(cluster, name, is_committed):
        client.cluster = cluster
        pipelines[name].ended(is_committed)
        stable = Member(client, name, topic).fetch_offsets() | {"RequireStable": True}
        (group,) = client.require("OffsetFetch", 9, **stable)["Groups"]
        assert group["Topics"][0]["Partitions"][0]["CommittedOffset"] == (7 if is_committed else 2)
        offsets[name] = cluster.committed(name)

    def check(cluster):
        try:
            wait_for("the groups", lambda: groups(Client(cluster)) == expected, TIMEOUT, 0.2)
        finally:
            assert groups(Client(cluster)) == expected
        assert {name: cluster.committed(name) for name in histories} == offsets

    kafka, _ = go_to_kafka(vltava, release, adopt)
    check(kafka)
    end_transaction(kafka, "c", True)
    end_transaction(kafka, "e", False)
    if brokers > 1:
        # The followers must have skipped the same records.
        kafka.wait_in_sync("__consumer_offsets")
        kafka.brokers[0].stop()
        check(kafka)
    vltava = go_to_vltava(kafka, adopt)
    check(vltava)
    end_transaction(vltava, "k", True)
