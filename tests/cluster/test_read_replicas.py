"""Consumers that say where they are read from a replica near to them (KIP-392)."""

import json
import struct
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness import wire
from harness.commands import run_vltava, vltava
from harness.connect import Worker
from harness.kafka import java_command
from harness.links import linked_cluster
from harness.processes import FIRST_CONTROLLER_ID, REPLICATED, binary, wait_for
from harness.topics import create_topic, deliver

SELECTOR = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
RACKS = ["a", "b", "c"]


class Reader:
    """Reads one partition from its start, and knows which broker sent it how many bytes."""

    def __init__(self, bootstrap: str, rack: str):
        self.received: dict[int, int] = {}
        self.values: list[bytes] = []
        self.consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": f"near-{rack}", "client.rack": rack,
            "enable.auto.commit": False, "statistics.interval.ms": 200, "stats_cb": self.on_statistics,
        })
        self.consumer.assign([TopicPartition("near", 0, 0)])

    def on_statistics(self, text: str) -> None:
        for broker in json.loads(text)["brokers"].values():
            if broker["nodeid"] > 0:
                self.received[broker["nodeid"]] = broker["rxbytes"]

    def read(self, count: int) -> None:
        deadline = time.monotonic() + 60
        while len(self.values) < count and time.monotonic() < deadline:
            for message in self.consumer.consume(1000, 0.2):
                if not message.error():
                    self.values.append(message.value())
        # Until what was received is told.
        end = time.monotonic() + 1
        while time.monotonic() < end:
            self.consumer.poll(0.1)


def write_values(bootstrap: str, values: list[bytes]) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 5})
    deliver(producer, "near", ({"value": value, "partition": 0} for value in values))


@pytest.mark.long
def test_a_consumer_reads_in_its_rack_and_from_the_leader_when_that_is_gone(make_cluster):
    cluster = make_cluster(racks=RACKS, replica_selector_class=SELECTOR, **REPLICATED)
    create_topic(cluster, "near")
    values = [b"%06d" % index + bytes(2000) for index in range(3000)]
    write_values(cluster.bootstrap, values[:1500])
    leader = cluster.leader("near")
    [near, other] = cluster.others(leader)
    reader = Reader(cluster.bootstrap, RACKS[near.node_id - 1])
    reader.read(1500)
    assert reader.values == values[:1500]
    assert reader.received[near.node_id] > 1400 * 2000, f"{reader.received}, and {near.node_id} is near"
    assert reader.received.get(leader.node_id, 0) < 100 * 2000, f"{reader.received}, and {leader.node_id} leads"

    # What is written while it waits at the end comes from there too, as soon as the follower knows that it is committed.
    write_values(cluster.bootstrap, values[1500:2000])
    reader.read(2000)
    assert reader.values == values[:2000]
    assert reader.received[near.node_id] > 1900 * 2000

    near.kill()
    write_values(",".join(f"127.0.0.1:{broker.port}" for broker in (leader, other)), values[2000:])
    reader.read(3000)
    assert reader.values == values
    reader.consumer.close()


def create_led_by_broker_1(cluster) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic("near", 1, replica_assignment=[[1, 2, 3]])])["near"].result(60)
    cluster.wait_in_sync("near")


def preferred_replica(broker, rack: str) -> int:
    """The replica that the broker names to a consumer in `rack`, or -1 if it serves the consumer itself."""
    limits = struct.pack(">iiiibii", -1, 0, 0, 1 << 20, 0, 0, -1)
    topics = struct.pack(">i", 1) + wire.string("near") + struct.pack(">iiiqqi", 1, 0, -1, 0, -1, 1 << 20)
    with broker.connect() as connection:
        response = connection.call(1, 11, limits + topics + struct.pack(">i", 0) + wire.string(rack))
    # The throttle time, the error, the session and the number of topics.
    response.take(14)
    assert response.string() == "near"
    # The number of partitions, the partition, its error and three offsets, and the aborted transactions.
    response.take(38)
    return response.int32()


def test_a_follower_in_the_wrong_rack_names_the_leader(make_cluster):
    cluster = make_cluster(racks=RACKS, replica_selector_class=SELECTOR, **REPLICATED)
    create_led_by_broker_1(cluster)
    leader, follower = cluster.broker(1), cluster.broker(2)
    wait_for("the follower to serve its rack", lambda: preferred_replica(follower, "b") == -1)
    wait_for("the follower to name the leader", lambda: preferred_replica(follower, "a") == 1)
    assert [preferred_replica(follower, rack) for rack in ("a", "b", "c", "elsewhere", "")] == [1, -1, 1, -1, -1]
    assert preferred_replica(leader, "a") == -1
    cluster.broker(3).stop()
    wait_for("the follower to serve a rack without in-sync replicas", lambda: preferred_replica(follower, "c") == -1)


def bytes_read(cluster) -> dict[str, tuple[list[str], int, int]]:
    """By client id: its racks, all the bytes that it has read, and those from other racks."""
    rows = json.loads(vltava(cluster, "clients", "--output", "json"))
    return {row["client_id"]: (row["racks"], row["total"]["bytes_out"], row["total"]["cross_rack_bytes_out"])
            for row in rows}


def test_the_tools_and_connect_read_in_their_rack_and_other_reads_are_counted(make_cluster, tmp_path):
    cluster = make_cluster(racks=RACKS, replica_selector_class=SELECTOR, group_initial_rebalance_delay_ms="0",
                           offsets_topic_num_partitions="1", **REPLICATED)
    create_led_by_broker_1(cluster)
    profile = tmp_path / "client.properties"
    profile.write_text("client.rack=b\n")
    vltava(cluster, "produce", "near", "--command-config", profile, input="one\n")
    for rack in ("b", "elsewhere"):
        done = run_vltava("kafka-console-consumer", "--bootstrap-server", cluster.bootstrap, "--topic", "near",
                          "--partition", 0, "--offset", 0, "--max-messages", 1,
                          "--command-property", f"client.rack={rack}", "--command-property", f"client.id={rack}")
        assert done.stdout == "one\n" and "not used" not in done.stderr
    output = tmp_path / "sink.txt"
    worker = Worker(tmp_path / "worker", cluster.bootstrap, {"consumer.client.rack": "c"})
    try:
        worker.start({"name": "sink", "connector.class": "FileStreamSink", "topics": "near", "file": output,
                      "value.converter": "org.apache.kafka.connect.storage.StringConverter"})
        wait_for("the sink's record", lambda: output.exists() and output.read_text() == "one\n")
    finally:
        worker.kill()
    read = bytes_read(cluster)
    size = read["b"][1]
    assert size > 0 and read["b"] == (["b"], size, 0)
    assert read["connector-consumer-sink-0"] == (["c"], size, 0)
    assert read["elsewhere"] == (["elsewhere"], size, size)
    assert "elsewhere" in vltava(cluster, "clients").split("CROSS RACK BYTES")[1]


@pytest.mark.long
@pytest.mark.parametrize("cut_from", [[1], [1, 2, FIRST_CONTROLLER_ID]], ids=["leader", "all"])
def test_consumers_leave_a_follower_that_has_left_the_isr_and_return_to_it(tmp_path, cut_from, report):
    franz_go = tmp_path / "rack"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", franz_go, "./rack"], check=True,
                   cwd=Path(__file__).parents[1] / "clients/go")
    settings = {"racks": RACKS, "replica_selector_class": SELECTOR, **REPLICATED}
    with linked_cluster(tmp_path, controllers=1, **settings) as (cluster, links), ExitStack() as cleanup:
        create_led_by_broker_1(cluster.start())
        leader = cluster.broker(1)
        # Java and Rust wait 20 s for records, so the follower must end their waits.
        commands = {
            "java": java_command(str(Path(__file__).with_name("ReadInRack.java")), cluster.bootstrap, "near", "c"),
            "rust": [binary(), "kafka-console-consumer", "--bootstrap-server", cluster.bootstrap, "--topic", "near",
                     "--partition", "0", "--offset", "0", "--command-property", "client.rack=c",
                     "--command-property", "fetch.max.wait.ms=20000"],
            "franz-go": [franz_go, cluster.bootstrap, "near", "c"],
        }
        for name, command in commands.items():
            process = subprocess.Popen(command, stdout=cleanup.enter_context((tmp_path / name).open("w")))
            cleanup.enter_context(process)
            cleanup.callback(process.kill)
        reader = Reader(cluster.bootstrap, "c")
        cleanup.callback(reader.consumer.close)
        producer, written = Producer({"bootstrap.servers": leader.address, "enable.idempotence": True}), []

        def write_and_read(timeout: float) -> None:
            written.append(b"%d" % len(written))
            deliver(producer, "near", [{"value": written[-1], "partition": 0}])
            deadline = time.monotonic() + timeout
            while True:
                reader.values += [it.value() for it in reader.consumer.consume(10, 0.05) if not it.error()]
                values = {"librdkafka": reader.values, **{it: (tmp_path / it).read_bytes().split() for it in commands}}
                if not (behind := {name: read for name, read in values.items() if read != written}):
                    return
                assert time.monotonic() < deadline, behind

        def cross_rack_bytes() -> list[int]:
            return [crossed for racks, _, crossed in bytes_read(cluster).values() if racks == ["c"]]

        def stays_in_its_rack() -> bool:
            before = cross_rack_bytes()
            write_and_read(60)
            return cross_rack_bytes() == before

        write_and_read(60)
        assert cross_rack_bytes() == [0] * 4
        links.cut(3, cut_from)
        # The write is acknowledged once the follower has left the ISR.
        began = time.monotonic()
        write_and_read(10)
        report(f"all consumers had a new record {time.monotonic() - began:.1f} s after the cut")
        links.heal()
        cluster.wait_in_sync("near")
        wait_for("the consumers to return", stays_in_its_rack, timeout=60)


def test_without_a_selector_everybody_reads_from_the_leader(make_cluster):
    cluster = make_cluster(racks=RACKS, **REPLICATED)
    create_topic(cluster, "near")
    values = [b"%06d" % index + bytes(2000) for index in range(500)]
    write_values(cluster.bootstrap, values)
    leader = cluster.leader("near")
    near = cluster.others(leader)[0]
    reader = Reader(cluster.bootstrap, RACKS[near.node_id - 1])
    reader.read(500)
    reader.consumer.close()
    assert reader.values == values
    assert reader.received[leader.node_id] > 490 * 2000
