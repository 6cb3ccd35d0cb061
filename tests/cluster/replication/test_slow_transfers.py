"""Replication and mirroring over links with little bandwidth or long round trips."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness.doctor import findings, wait_cleared
from harness.links import Links, linked_cluster
from harness.processes import Broker, Cluster, binary, wait_for

SETTINGS = {"vltava_data_threads": "16", "min_insync_replicas": "1", "broker_session_timeout_ms": "9000"}
FAILURES = 'vltava_peer_transfer_failures_total{kind="replica_stream"} '


def create(cluster: Cluster, topic: str, assignment: list[list[int]]) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    new = NewTopic(topic, len(assignment), replica_assignment=assignment, config={"max.message.bytes": "4000000"})
    admin.create_topics([new])[topic].result(120)
    cluster.wait_in_sync(topic, timeout=300)


def producer_of(cluster: Cluster) -> Producer:
    return Producer({"bootstrap.servers": cluster.broker(1).address, "acks": "all", "batch.size": 100_000,
                     "message.max.bytes": 4_000_000, "log_level": 0})


def write(producer: Producer, topic: str, size: int, partitions: int = 1, each: int = 1) -> None:
    errors = []
    for number in range(partitions * each):
        producer.produce(topic, bytes(size), partition=number % partitions,
                         on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(120) == 0 and not any(errors), errors


def stored_bytes(broker: Broker, topic: str) -> int:
    return sum(segment.stat().st_size for segment in broker.data.glob(f"{topic}-*/*.log"))


def stream_failures(broker: Broker) -> int:
    return int(broker.get("/metrics", 30)[1].split(FAILURES)[1].split()[0])


@pytest.mark.long
@pytest.mark.parametrize(("mbit_per_second", "round_trip_ms", "records"), [
    (30, 0, 12),
    pytest.param(100, 300, 80, marks=pytest.mark.long),
    pytest.param(3, 300, 4, marks=pytest.mark.long),
])
def test_live_writes_overtake_a_catch_up_that_still_ends_under_load(
        tmp_path: Path, report: Callable[[str], None], mbit_per_second: int, round_trip_ms: int, records: int) -> None:
    with linked_cluster(tmp_path, brokers=2, controllers=1, **SETTINGS) as (cluster, links):
        create(cluster.start(), "bulk", [[1, 2]] * 32)
        create(cluster, "live", [[1, 2]] * 4)
        producer, follower, backlog = producer_of(cluster), cluster.broker(2), 32 * records * 90_000
        follower.stop()
        write(producer, "bulk", 90_000, partitions=32, each=records)
        write(producer, "live", 1, partitions=4)
        links.limit(1, 2, mbit_per_second=mbit_per_second)
        links.delay(1, 2, round_trip_ms=round_trip_ms)
        follower.start()
        began, waits, overtaken = time.monotonic(), [], []

        def write_until_in_sync() -> bool:
            for partition in range(32):
                background.produce("bulk", b"x", partition=partition)
            before, sent = stored_bytes(follower, "bulk"), time.monotonic()
            is_replicated = all(len(it["isr"]) == 2 for it in cluster.topic("live").values())
            write(producer, "live", 1, partitions=4)
            waits.append(time.monotonic() - sent)
            overtaken.append(is_replicated and before < stored_bytes(follower, "bulk") < backlog * 0.9)
            return all(len(it["isr"]) == 2 for it in cluster.topic("bulk").values())

        background = producer_of(cluster)
        wait_for("the follower to join", write_until_in_sync, timeout=180)
        report(f"{backlog / 1e6:.0f} MB at {mbit_per_second} Mbit/s and {round_trip_ms} ms in "
               f"{time.monotonic() - began:.1f} s; {sum(overtaken)} live writes, the longest {max(waits):.2f} s")
        # The whole backlog fits the credits of the streams. Without grants, one write waits for nearly all of it.
        assert sum(overtaken) >= 3
        assert background.flush(60) == 0


@pytest.mark.long
def test_a_slow_batch_keeps_its_stream_and_a_cut_link_is_reported(tmp_path: Path) -> None:
    with linked_cluster(tmp_path, brokers=2, controllers=1, **SETTINGS) as (cluster, links):
        create(cluster.start(), "large", [[1, 2]])
        producer, follower = producer_of(cluster), cluster.broker(2)
        write(producer, "large", 1)
        before = stream_failures(follower)
        links.limit(1, 2, mbit_per_second=2)
        links.delay(1, 2, round_trip_ms=300)
        write(producer, "large", 2_000_000)
        wait_for("the copy", lambda: stored_bytes(follower, "large") > 2_000_000)
        assert stream_failures(follower) == before
        links.cut(1, 2)
        wait_for("a warning", lambda: "transfers with another broker keep failing" in follower.log_text())
        assert stream_failures(follower) > before


@pytest.mark.long
def test_the_doctor_names_a_follower_whose_link_delays_writes(tmp_path: Path) -> None:
    with linked_cluster(tmp_path, brokers=2, controllers=1, **SETTINGS) as (cluster, links):
        create(cluster.start(), "busy", [[1, 2]] * 4)
        producer, finding = producer_of(cluster), "warning nodes: node 1 makes acks=all writes wait for follower 2"
        links.limit(1, 2, mbit_per_second=2)
        # The link needs 20 s for these, which is less than replica.lag.time.max.ms.
        for number in range(56):
            producer.produce("busy", bytes(90_000), partition=number % 4)
        wait_for("the finding", lambda: any(it.startswith(finding) for it in findings(cluster.bootstrap)), interval=0.5)
        links.heal()
        assert producer.flush(60) == 0
        wait_cleared(cluster, finding)


@pytest.mark.long
def test_thousands_of_partitions_subscribe_and_transactions_commit_over_a_slow_link(tmp_path: Path) -> None:
    with linked_cluster(tmp_path, brokers=2, controllers=1, **SETTINGS) as (cluster, links):
        create(cluster.start(), "wide", [[1, 2]] * 2000)
        # Both brokers have created their logs once these records are acknowledged.
        write(producer_of(cluster), "wide", 10, partitions=2000)
        cluster.broker(2).stop(120)
        write(producer_of(cluster), "wide", 10, partitions=2000)
        links.limit(1, 2, mbit_per_second=2)
        links.delay(1, 2, round_trip_ms=300)
        cluster.broker(2).start()
        cluster.wait_in_sync("wide", timeout=180)
        create(cluster, "both", [[1, 2], [2, 1]])
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "far"})
        producer.init_transactions(60)
        # The second transaction begins only after the markers of the first are written.
        for _ in range(2):
            producer.begin_transaction()
            write(producer, "both", 1, partitions=2)
            producer.commit_transaction(60)


@pytest.mark.long
def test_a_mirror_completes_a_fetch_that_outlasts_its_timeout(tmp_path: Path) -> None:
    with Links([1, 2]) as links:
        source, target = (Cluster(tmp_path / str(node), 1, homes=[links.homes[node]]) for node in (1, 2))
        try:
            create(source.start(), "far", [[1]])
            write(producer_of(source), "far", 900_000, each=4)
            links.limit(1, 2, mbit_per_second=1.5)
            links.delay(1, 2, round_trip_ms=300)
            subprocess.run([binary(), "mirror", "create", "m", "--source", source.bootstrap, "-b",
                            target.start().bootstrap], check=True, timeout=120)
            wait_for("the copy", lambda: stored_bytes(target.broker(1), "far") > 3_600_000, timeout=90)
            assert "cannot fetch" not in target.broker(1).log_text()
        finally:
            source.destroy()
            target.destroy()
