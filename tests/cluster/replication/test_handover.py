"""Brokers that reach the controller, but are cut from the other replicas or have a slow disk."""

import json
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness import doctor, wire
from harness.history import RunningProducer, check, read_all
from harness.links import Links, linked_cluster
from harness.processes import REPLICATED, Cluster, binary, wait_for
from harness.slow_disk import SlowDisks
from harness.small_disk import SmallDisk
from harness.topics import create_topic

TOPIC = "orders"
#: Longer than any detection takes.
QUIET_SECONDS = 10


@pytest.fixture(autouse=True)
def isr_changes_are_logged(monkeypatch):
    monkeypatch.setenv("VLTAVA_LOG", "info,openraft=warn,vltava_replica::isr=debug")


class Scene:
    """Three brokers with one partition, and a dedicated controller that rebalances leaders every second."""

    def __init__(self, cluster: Cluster, links: Links, disks: SlowDisks):
        self.cluster, self.links, self.disks = cluster, links, disks
        create_topic(cluster.start(), TOPIC)
        self.leader = cluster.leader(TOPIC).node_id
        self.followers = sorted({1, 2, 3} - {self.leader})
        self.producer = RunningProducer(cluster.bootstrap, TOPIC, per_second=50)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Afterwards, the log must have every acknowledged record once."""
        self.producer.start()
        try:
            self.wait_for_write()
            yield
        finally:
            self.links.heal()
            for node_id in (1, 2, 3):
                self.disks.delay(node_id, 0)
            self.producer.stop()
        check(self.producer, read_all(self.cluster.bootstrap, TOPIC, 1), [])

    def wait_for_write(self) -> None:
        now = time.monotonic()
        wait_for("an acknowledged write", lambda: self.producer.produced_after(now, 0))

    def write(self, value: bytes = b"a", acks: int = -1, topic: str = TOPIC) -> bool:
        with self.cluster.leader(topic).connect(60) as connection:
            batch = wire.record_batch([value])
            return wire.produce(connection, topic, 0, batch, acks=acks, timeout_ms=20_000)[0] == "NONE"

    def set_aside(self) -> bytes:
        """The segments that the first leader has set aside."""
        reasons = self.cluster.broker(self.leader).data.rglob("vltava-set-aside-reason")
        return b"".join(segment.read_bytes() for reason in reasons for segment in reason.parent.glob("*.log"))

    def seconds_until_writes_avoid(self, node_id: int) -> float:
        began = time.monotonic()
        others = {1, 2, 3} - {node_id}
        observer = self.cluster.broker(min(others))
        wait_for(f"an ISR without broker {node_id}",
                 lambda: set(self.cluster.topic_as_known_by(observer, TOPIC).get(0, {}).get("isr", [])) == others, 60)
        self.wait_for_write()
        return time.monotonic() - began

    def metric(self, name: str) -> dict[int, int]:
        """The values other than 0, by broker."""
        pages = {broker.node_id: broker.get("/metrics", 30)[1] for broker in self.cluster.running()}
        values = {node_id: int(re.findall(rf"^vltava_{name} (\d+)", page, re.M)[0]) for node_id, page in pages.items()}
        return {node_id: value for node_id, value in values.items() if value}

    def assert_no_reaction(self) -> None:
        time.sleep(QUIET_SECONDS)
        assert self.metric("leader_handovers_total") == {}
        assert not any("removing a follower" in broker.log_text() for broker in self.cluster.brokers)


@pytest.fixture
def scene(tmp_path, request) -> Iterator[Scene]:
    # Neither lag nor a busy machine may remove a replica here.
    settings = {"replica_lag_time_max_ms": "600000", "broker_session_timeout_ms": "5000",
                "leader_imbalance_check_interval_seconds": "1", "offsets_topic_num_partitions": "1",
                **getattr(request, "param", {})}
    # In memory, the healthy disks are fast whatever else the machine writes.
    memory = SmallDisk(tmp_path / "nodes", 2048)
    request.addfinalizer(memory.unmount)
    with linked_cluster(memory.path, controllers=1, **settings, **REPLICATED) as (cluster, links):
        yield Scene(cluster, links, SlowDisks(tmp_path, cluster.brokers))


def test_a_leader_that_is_cut_from_its_followers_hands_over(scene, report):
    with scene.writing():
        scene.links.cut(scene.leader, scene.followers)
        report(f"writes resumed after {scene.seconds_until_writes_avoid(scene.leader):.1f} s")
        command = [binary(), "doctor", "--bootstrap-server", scene.cluster.bootstrap, "--output", "json"]

        def advice() -> list[str]:
            findings = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)
            return [finding["fix"] for finding in findings if finding["problem"].startswith("under-replicated")]

        assert f"check broker {scene.leader} for" in wait_for("the doctor's finding", advice)[0]
    scene.cluster.wait_in_sync(TOPIC)
    assert scene.metric("leader_handovers_total") == {scene.leader: 1}
    assert not scene.set_aside(), "nobody got an acknowledgement for the truncated records"
    doctor.wait_cleared(scene.cluster)


@pytest.mark.parametrize("then", ["restart", *(pytest.param(it, marks=pytest.mark.long) for it in ("heal", "delete"))])
def test_records_acknowledged_by_a_cut_leader_alone_are_set_aside(scene, then):
    wait_for("a committed write", scene.write)
    scene.links.cut(scene.leader, scene.followers)
    wait_for("an unreplicated write", lambda: scene.write(b"only on the leader", acks=1))
    wait_for("a handover", lambda: scene.cluster.leader(TOPIC).node_id != scene.leader, 60)
    wait_for("a write without the former leader", scene.write, 60)
    if then == "delete":
        # The former leader's log then ends exactly where its successor's starts.
        admin = AdminClient({"bootstrap.servers": scene.cluster.leader(TOPIC).address})
        (deletion,) = admin.delete_records([TopicPartition(TOPIC, 0, 2)], operation_timeout=1).values()
        assert deletion.exception(60), "the deletion waits for the former leader"
    if then == "restart":
        scene.cluster.broker(scene.leader).kill()
        scene.cluster.broker(scene.leader).start()
    scene.links.heal()
    wait_for("the truncation", lambda: "set aside records" in scene.cluster.broker(scene.leader).log_text(), 60)
    assert b"only on the leader" in scene.set_aside()


@pytest.mark.long
def test_a_topic_that_is_created_on_a_cut_leader_moves_before_its_first_write(scene):
    scene.links.cut(1, [2, 3])
    admin = AdminClient({"bootstrap.servers": scene.cluster.bootstrap})
    admin.create_topics([NewTopic("new", 1, replica_assignment=[[1, 2, 3]])])["new"].result(30)
    wait_for("a handover", lambda: scene.cluster.leader("new").node_id != 1, 60)
    wait_for("a committed write", lambda: scene.write(topic="new"), 60)


@pytest.mark.long
def test_a_slow_follower_stays_out_between_rare_writes(scene):
    slow, leader = scene.followers[0], scene.cluster.broker(scene.leader)
    scene.disks.delay(slow, 3000)
    wait_for("its removal", lambda: scene.write() and "isr changed" in leader.log_text(), 60)
    time.sleep(4 * QUIET_SECONDS)
    assert leader.log_text().count("isr changed") == 1
    scene.disks.delay(slow, 0)
    wait_for("its return without a write", lambda: slow in scene.cluster.topic(TOPIC)[0]["isr"], 60)


# The healthy brokers must flush within 25 ms, which takes a quiet machine.
@pytest.mark.long
def test_writes_avoid_a_leader_with_a_slow_disk(scene, report):
    with scene.writing():
        scene.disks.delay(scene.leader, 500)
        report(f"writes avoided the disk after {scene.seconds_until_writes_avoid(scene.leader):.1f} s")
        assert scene.metric("slow_log_dirs") == {scene.leader: 1}
        assert scene.metric("leader_handovers_total") == {scene.leader: 1}
        # The slow replica rejoins when it is needed.
        scene.cluster.broker(scene.followers[0]).kill()
        scene.seconds_until_writes_avoid(scene.followers[0])


@pytest.mark.long
def test_a_slow_follower_stays_out_until_its_disk_recovers(scene, report):
    slow = scene.followers[0]
    with scene.writing():
        scene.disks.delay(slow, 500)
        report(f"writes avoided the disk after {scene.seconds_until_writes_avoid(slow):.1f} s")
        doctor.wait_named(scene.cluster, f"node {slow} has a log directory that flushes much more slowly")
        time.sleep(2 * QUIET_SECONDS)
        assert scene.cluster.broker(scene.leader).log_text().count("isr changed") == 1
        scene.disks.delay(slow, 0)
        scene.cluster.wait_in_sync(TOPIC)
        assert scene.metric("slow_log_dirs") == {}
        doctor.wait_cleared(scene.cluster)


@pytest.mark.long
def test_a_follower_that_is_cut_from_its_leader_leaves_the_isr(scene, report):
    with scene.writing():
        scene.links.cut(scene.leader, scene.followers[0])
        report(f"writes resumed after {scene.seconds_until_writes_avoid(scene.followers[0]):.1f} s")
    scene.cluster.wait_in_sync(TOPIC)
    assert scene.metric("leader_handovers_total") == {}


@pytest.mark.long
def test_an_idle_partition_is_left_alone(scene):
    wait_for("a committed write", scene.write)
    scene.links.cut(scene.leader, scene.followers)
    scene.assert_no_reaction()


@pytest.mark.long
def test_distant_brokers_and_equally_slow_disks_are_left_alone(scene):
    with scene.writing():
        scene.links.delay(scene.followers[0], round_trip_ms=300)
        scene.assert_no_reaction()
        scene.links.delay(scene.links.nodes, round_trip_ms=300)
        for node_id in (1, 2, 3):
            scene.disks.delay(node_id, 500)
        scene.assert_no_reaction()


@pytest.mark.long
def test_a_batch_that_takes_seconds_on_narrow_links_is_left_alone(scene):
    for follower in scene.followers:
        scene.links.limit(scene.leader, follower, mbit_per_second=1)
    with scene.cluster.broker(scene.leader).connect(60) as connection:
        assert wire.produce(connection, TOPIC, 0, wire.record_batch([bytes(900_000)]), timeout_ms=50_000)[0] == "NONE"
    scene.assert_no_reaction()


@pytest.mark.long
@pytest.mark.parametrize("scene", [{"broker_session_timeout_ms": "30000"}], indirect=True)
def test_dead_followers_get_no_leadership_before_they_are_fenced(scene):
    with scene.writing():
        for follower in scene.followers:
            scene.links.cut(follower, [scene.leader, scene.cluster.controllers[0].node_id])
        scene.assert_no_reaction()


@pytest.mark.long
def test_a_slow_leader_serves_while_the_quorum_is_away(scene):
    with scene.writing():
        scene.cluster.controllers[0].kill()
        scene.disks.delay(scene.leader, 500)
        wait_for("a failed handover", lambda: "did not decide" in scene.cluster.broker(scene.leader).log_text())
        time.sleep(QUIET_SECONDS)
        scene.wait_for_write()
        scene.cluster.controllers[0].start()
        scene.seconds_until_writes_avoid(scene.leader)


@pytest.mark.long
def test_a_broker_that_is_short_of_cpu_is_not_told_to_replace_its_disk(scene):
    """Signals imitate an exhausted CPU quota. A healthy disk's sync outlasts the broker's share of a period."""
    broker = scene.cluster.broker(scene.leader)

    def throttle_until_slow() -> bool:
        broker.signal(signal.SIGSTOP)
        time.sleep(0.5)
        broker.signal(signal.SIGCONT)
        return "much more slowly" in broker.log_text()

    with scene.writing():
        scene.disks.delay(scene.leader, 40)
        wait_for("a slow broker", throttle_until_slow, 90, interval=0.015)
    assert "is short of CPU" in broker.log_text() and "replace its disk" not in broker.log_text()
