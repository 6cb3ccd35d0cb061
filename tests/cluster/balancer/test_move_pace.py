"""Moves yield to producers only if that helps them, and the status says what limits the moves."""

import time

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from harness.balancing import ask, assignment, configure, fill, status
from harness.history import EAGER, RunningProducer
from harness.processes import REPLICATED, wait_for
from harness.startup import command


def create(cluster, **topics):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER})
    new = [NewTopic(name, 1, replica_assignment=[replicas]) for name, replicas in topics.items()]
    for created in admin.create_topics(new).values():
        created.result(30)
    cluster.wait_in_sync(*topics)


def test_the_status_names_the_throttle_of_a_drain(make_cluster):
    cluster = make_cluster(vltava_balancer_max_disk_percent="100")
    create(cluster, old=[1, 2])
    fill(cluster, "old", [100])
    configure(cluster, throttle_bytes_per_second=64 << 10)
    ask(cluster, {"Drain": {"brokers": [2], "max_moves": 1}})
    limit = "broker 1 may send 64.0 KiB/s: that is vltava.balancer.throttle.bytes.per.second"
    wait_for("the limit", lambda: limit in command(cluster.broker(1), "balancer", "status"))


@pytest.mark.long
def test_a_drain_speeds_up_in_spite_of_hiccups_with_another_cause(make_cluster, report):
    cluster = make_cluster(4, separate_controller=True, vltava_balancer_max_disk_percent="100", **REPLICATED)
    create(cluster, old=[1, 2, 4], live=[1, 2, 3])
    fill(cluster, "old", [1600])
    producer = RunningProducer(cluster.bootstrap, "live", per_second=50).start()
    limits = set()

    def hiccup():
        cluster.broker(2).pause()
        time.sleep(0.5)
        cluster.broker(2).resume()
        time.sleep(5.5)
        limits.update(status(cluster)["limits"])

    try:
        for _ in range(4):
            hiccup()
        ask(cluster, {"Drain": {"brokers": [4], "max_moves": 1}})
        began = time.monotonic()
        # At the lowest rate, the copy takes 200 seconds.
        while 4 in assignment(cluster, "old")[0]:
            assert time.monotonic() - began < 90, limits
            hiccup()
    finally:
        producer.stop()
    report(f"drained 100 MiB within {time.monotonic() - began:.0f} s")
    assert any("it speeds up" in limit for limit in limits), limits
