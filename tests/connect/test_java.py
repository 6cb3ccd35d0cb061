"""Apache Kafka's own distributed worker and MirrorMaker 2 against Vltava."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from records import append, expect_text, file_sink, file_source, write_pairs

from harness.connect import TIMEOUT, JavaWorker
from harness.kafka import KafkaCluster, java_command
from harness.processes import binary, running, wait_for
from harness.topics import consume, create_topic

STRING_CONVERTER = "org.apache.kafka.connect.storage.StringConverter"
TRANSFORMS = "org.apache.kafka.connect.transforms"


def contents(records):
    return [(record.key(), record.value(), record.headers()) for record in records]


@pytest.mark.long
def test_a_distributed_worker_runs_and_writes_the_same_bytes(make_worker, cluster, tmp_path):
    java = make_worker(
        {
            "group.id": "java",
            "exactly.once.source.support": "enabled",
            "config.storage.topic": "java-configs",
            "offset.storage.topic": "java-offsets",
            "offset.storage.partitions": 2,
            "status.storage.topic": "java-status",
            "status.storage.partitions": 2,
        },
        JavaWorker,
        mode="Distributed",
    ).start()
    ours = make_worker().start()

    every_character = "".join(chr(code) for code in range(0x100) if chr(code) not in "\r\n") + "\u2028\uffff😀注"
    lines = [
        b"foo\n",
        b"\n",
        b"crlf\r\n",
        b"cr\r",
        b"  blanks \t\n",
        b'{"json": "\\"/"}\n',
        b"latin \xe9 \xe2\x82\n",
        every_character.encode() + b"\n",
        b"long" * 50_000 + b"\n",
        *(b"%d\n" % number for number in range(1000)),
    ]
    (tmp_path / "in").write_bytes(b"".join(lines) + b"unterminated")
    for worker, topic in [(java, "by-java"), (ours, "by-vltava")]:
        worker.create(file_source(topic, tmp_path / "in"))
    expected = contents(consume(cluster, "by-java", len(lines)))
    assert len(expected) == len(lines)
    assert contents(consume(cluster, "by-vltava", len(lines))) == expected

    # Both sinks get the same result from the same structs and transforms.
    schema = {
        "type": "struct",
        "fields": [
            {"field": "id", "type": "int64"},
            {"field": "secret", "type": "string", "optional": True},
            {"field": "tags", "type": "array", "items": {"type": "double"}},
            {
                "field": "price",
                "type": "bytes",
                "name": "org.apache.kafka.connect.data.Decimal",
                "parameters": {"scale": "2"},
            },
            {"field": "kind", "type": "string", "optional": True, "default": "plain"},
        ],
    }
    value = json.dumps(
        {"schema": schema, "payload": {"id": 7, "secret": "s", "tags": [0.5, 2], "price": "z8c="}}
    ).encode()
    write_pairs(cluster, "structs", [(None, value), (None, None), (None, value)])
    steps = {
        "transforms": "drop,route,replace,insert",
        "predicates": "tombstone",
        "predicates.tombstone.type": f"{TRANSFORMS}.predicates.RecordIsTombstone",
        "transforms.drop.type": f"{TRANSFORMS}.Filter",
        "transforms.drop.predicate": "tombstone",
        "transforms.route.type": f"{TRANSFORMS}.RegexRouter",
        "transforms.route.regex": "(.*)s",
        "transforms.route.replacement": "$1_v2",
        "transforms.replace.type": f"{TRANSFORMS}.ReplaceField$Value",
        "transforms.replace.exclude": "secret",
        "transforms.replace.renames": "id:number",
        "transforms.insert.type": f"{TRANSFORMS}.InsertField$Value",
        "transforms.insert.topic.field": "topic",
        "transforms.insert.offset.field": "offset",
    }
    for worker, name in [(java, "java"), (ours, "vltava")]:
        worker.create(file_sink("structs", tmp_path / name) | steps | {"name": name})
    text = wait_for("Java's sink", lambda: (text := (tmp_path / "java").read_text()).count("\n") == 2 and text, TIMEOUT)
    expect_text(tmp_path / "vltava", text)

    # A restarted Java task finds its offset in Vltava. Its position counts characters, so this file is ASCII.
    append(tmp_path / "ascii", "1\n")
    java.create(file_source("resumed", tmp_path / "ascii") | {"value.converter": STRING_CONVERTER})
    consume(cluster, "resumed", 1)
    assert java.call("POST", "/connectors/resumed-source/tasks/0/restart")[0] == 204
    append(tmp_path / "ascii", "2\n")
    assert [record.value() for record in consume(cluster, "resumed", 2)] == [b"1", b"2"]
    listed = subprocess.check_output([binary(), "connect", "list", "--url", java.url], text=True)
    assert re.search(r"by-java-source +source +RUNNING +RUNNING", listed)


@pytest.mark.long
def test_mirror_maker_migrates_records_settings_and_group_offsets(cluster, tmp_path):
    kafka = KafkaCluster(tmp_path / "kafka", offsets_topic_num_partitions="1")
    guide = (Path(__file__).parents[2] / "docs/develop/java-connect.md").read_text()
    (tmp_path / "mm2.properties").write_text(
        re.search(r"```properties\n(clusters.*?)```", guide, re.DOTALL)[1]
        + f"""
        kafka.bootstrap.servers = {kafka.bootstrap}
        vltava.bootstrap.servers = {cluster.bootstrap}
        offset.storage.partitions = 1
        status.storage.partitions = 1
        plugin.discovery = service_load
        emit.checkpoints.interval.seconds = 1
        sync.group.offsets.interval.seconds = 1
        refresh.groups.interval.seconds = 2
    """
    )

    def group(of):
        return Consumer({"bootstrap.servers": of.bootstrap, "group.id": "billing"})

    mirror_maker = None
    try:
        kafka.start()
        admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
        admin.create_topics([NewTopic("payments", 2, 1, config={"retention.ms": "123456789"})])["payments"].result(
            TIMEOUT
        )
        for partition in range(2):
            pairs = [(b"%d" % number, b"x" * number or None) for number in range(200)]
            write_pairs(kafka, "payments", pairs, partition)
        old, new = group(kafka), group(cluster)
        old.commit(offsets=[TopicPartition("payments", 0, 200)], asynchronous=False)
        old.close()
        command = java_command(
            "org.apache.kafka.connect.mirror.MirrorMaker", str(tmp_path / "mm2.properties"), "--clusters", "vltava"
        )
        mirror_maker = subprocess.Popen(command)
        consume(cluster, "payments", 200, [1])
        write_pairs(kafka, "payments", [(b"late", b"record")], 1)
        for partition, count in [(0, 200), (1, 201)]:
            original, copy = (consume(each, "payments", count, [partition]) for each in (kafka, cluster))
            assert contents(copy) == contents(original)
            assert [record.timestamp() for record in copy] == [record.timestamp() for record in original]
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        (configs,) = admin.describe_configs([ConfigResource("topic", "payments")]).values()
        assert configs.result(TIMEOUT)["retention.ms"].value == "123456789"
        wait_for(
            "the group's offset",
            lambda: new.committed([TopicPartition("payments", 0)], TIMEOUT)[0].offset == 200,
            TIMEOUT,
            interval=0.5,
        )
        new.close()
    finally:
        if mirror_maker is not None:
            mirror_maker.kill()
            mirror_maker.wait()
        kafka.destroy()


@pytest.mark.long
def test_mirror_maker_copies_a_topic_to_kafka_without_the_configs_that_kafka_refuses(cluster, tmp_path):
    create_topic(cluster, "clicks", retention_ms="-1", vltava_durability="page-cache")
    write_pairs(cluster, "clicks", [(b"key", b"value")], 0)
    with running(KafkaCluster(tmp_path / "kafka", 1, offsets_topic_num_partitions="1")) as kafka:
        internal = ["offset.storage", "status.storage", "config.storage", "checkpoints.topic", "heartbeats.topic",
                    "offset-syncs.topic"]
        (tmp_path / "mm2.properties").write_text(
            "".join(f"{topic}.replication.factor = 1\n" for topic in internal)
            + f"""
            clusters = vltava, kafka
            kafka.bootstrap.servers = {kafka.bootstrap}
            vltava.bootstrap.servers = {cluster.bootstrap}
            vltava->kafka.enabled = true
            replication.factor = 1
            offset.storage.partitions = 1
            status.storage.partitions = 1
            plugin.discovery = service_load
        """
        )
        mirror_maker = subprocess.Popen(java_command(
            "org.apache.kafka.connect.mirror.MirrorMaker", str(tmp_path / "mm2.properties"), "--clusters", "kafka"
        ))
        try:
            consume(kafka, "vltava.clicks", 1)
        finally:
            mirror_maker.kill()
            mirror_maker.wait()
        admin = AdminClient({"bootstrap.servers": kafka.bootstrap})
        (configs,) = admin.describe_configs([ConfigResource("topic", "vltava.clicks")]).values()
        assert configs.result(TIMEOUT)["retention.ms"].value == "-1"
