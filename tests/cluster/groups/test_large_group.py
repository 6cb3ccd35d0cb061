"""A broker takes writes while all members of a large KIP-848 group expire."""

import os

import pytest

from harness.processes import wait_for
from performance.growth import requests
from performance.growth.kinds import prepare_groups, prepare_topics

MEMBERS = 800
TOPICS = [f"orders-{index}" for index in range(120)]


@pytest.mark.long
def test_a_large_group_expires_while_the_broker_takes_writes(make_cluster):
    cluster = make_cluster(1, offsets_topic_num_partitions="1", vltava_durability="page-cache",
                           group_consumer_session_timeout_ms="600000", group_consumer_max_session_timeout_ms="600000")
    broker = cluster.brokers[0]
    with broker.connect(120) as connection:
        prepare_topics(connection, TOPICS)
        prepare_groups(connection)
        for index in range(MEMBERS):
            requests.consumer_heartbeat(connection, "group", f"member-{index}", 0, TOPICS)

    # After a restart all sessions end at once. On one core, the runtime has a single worker for all tasks.
    broker.stop()
    for bound in ("", "min."):
        broker.settings[f"group.consumer.{bound}session.timeout.ms"] = "2000"
        broker.settings[f"group.consumer.{bound}heartbeat.interval.ms"] = "500"
    broker.home = broker.home._replace(enter=("taskset", "--cpu-list", str(min(os.sched_getaffinity(0)))))
    broker.start()
    wait_for("the broker", lambda: cluster.live_brokers(broker), 120)

    with broker.connect(120) as connection:
        def is_empty():
            requests.retried(lambda: requests.produce(connection, TOPICS[0]))
            return requests.retried(lambda: requests.consumer_group_state(connection, "group")) == "Empty"

        wait_for("all members to expire", is_empty, 120)
    assert "cannot append a coordinator's records" not in broker.log_text()
