"""Clusters whose files name no replication factor and no minimum ISR size, or name one later."""

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource, ConfigSource

from harness import wire
from harness.commands import vltava
from harness.processes import UNSET_REPLICATION, Cluster, wait_for
from harness.topics import create_topic, produce


def configs(cluster: Cluster, topic: str, client_id: str = "test") -> dict:
    admin = AdminClient({"bootstrap.servers": cluster.running()[0].address, "client.id": client_id})
    (described,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
    return described.result(60)


def minimum(cluster: Cluster, topic: str) -> int:
    return int(configs(cluster, topic)["min.insync.replicas"].value)


def sizes(cluster: Cluster, topic: str, of: str = "replicas") -> set[int]:
    return {len(partition[of]) for partition in cluster.topic(topic).values()}


def write(cluster: Cluster, topic: str) -> str:
    with cluster.leader(topic).connect() as connection:
        return wire.produce(connection, topic, 0, wire.record_batch([b"record"]))[0]


def test_topics_grow_to_three_replicas_and_then_need_two_in_sync(make_cluster, tmp_path):
    cluster = make_cluster(separate_controller=True, **UNSET_REPLICATION)
    first, *others = cluster.brokers
    vltava(cluster, "topics", "create", "early")
    cluster.wait_in_sync("early")
    assert sizes(cluster, "early") == {3}
    assert minimum(cluster, "early") == 2
    for broker in others:
        broker.stop()
    wait_for("the refusal", lambda: write(cluster, "early") == "NOT_ENOUGH_REPLICAS")

    vltava(cluster, "topics", "create", "created", "--partitions", "2")
    vltava(cluster, "topics", "create", "chosen", "--replication-factor", "1")
    vltava(cluster, "topics", "create", "chosen-later")
    vltava(cluster, "topics", "set-replication-factor", "chosen-later", "1")
    exported = tmp_path / "exported.yaml"
    exported.write_text(vltava(cluster, "export"))
    produce(first.address, "automatic", [{"value": b"record"}])
    assert minimum(cluster, "created") == 1
    assert {config.source for config in configs(cluster, "created").values()} == {ConfigSource.DEFAULT_CONFIG.value}

    cluster.start()
    for topic in ("created", "automatic"):
        wait_for(f"{topic} to grow", lambda topic=topic: sizes(cluster, topic, "isr") == {3}, 60)
        wait_for("the higher minimum", lambda topic=topic: minimum(cluster, topic) == 2)
    assert sizes(cluster, "chosen") == sizes(cluster, "chosen-later") == {1}
    vltava(cluster, "apply", "--check", "--file", exported)


def test_two_replicas_take_writes_with_one_in_sync(make_cluster):
    cluster = make_cluster(2, separate_controller=True, **UNSET_REPLICATION)
    vltava(cluster, "topics", "create", "pair")
    cluster.wait_in_sync("pair")
    assert sizes(cluster, "pair") == {2}
    vltava(cluster, "brokers", "can-stop", "2")
    cluster.broker(2).stop()
    wait_for("a write", lambda: write(cluster, "pair") == "NONE")


@pytest.mark.parametrize("before", [None, "1"])
def test_a_minimum_in_the_files_takes_effect_once_all_have_it(make_cluster, before):
    cluster = make_cluster(2, separate_controller=True, min_insync_replicas=before)
    create_topic(cluster, "pair")
    for broker in cluster.brokers:
        assert minimum(cluster, "pair") == 1
        broker.stop()
        broker.settings["min.insync.replicas"] = "2"
        cluster.start().wait_in_sync("pair")
    wait_for("the higher minimum", lambda: minimum(cluster, "pair") == 2)
    cluster.broker(2).stop()
    wait_for("the refusal", lambda: write(cluster, "pair") == "NOT_ENOUGH_REPLICAS")


def test_only_mirror_maker_is_kept_from_the_configs_that_kafka_refuses(make_cluster):
    cluster = make_cluster(1)
    create_topic(cluster, "clicks", retention_ms="-1", vltava_durability="page-cache")
    assert not configs(cluster, "clicks")["vltava.durability"].is_read_only
    copied = configs(cluster, "clicks", "vltava->kafka|MirrorSourceConnector|replication-source-admin")
    assert copied["retention.ms"].value == "-1"
    assert not [name for name in copied if name.startswith("vltava.")]
