"""The links of the harness inject the faults that other tests rely on."""

import time

import pytest

from harness import wire
from harness.links import CLIENTS, linked_cluster
from harness.topics import create_topic


def test_links_delay_limit_and_cut(tmp_path):
    with linked_cluster(tmp_path, brokers=1, controllers=1) as (cluster, links):
        create_topic(cluster.start(), "orders", replicas=1)
        with cluster.broker(1).connect(60) as connection:
            def seconds_to_produce(size):
                began = time.monotonic()
                wire.produce(connection, "orders", 0, wire.record_batch([bytes(size)]))
                return time.monotonic() - began

            links.delay(CLIENTS, 1, round_trip_ms=300)
            assert seconds_to_produce(1) >= 0.3
            links.heal()
            links.limit(CLIENTS, 1, mbit_per_second=1)
            assert seconds_to_produce(62_500) >= 0.5
        links.cut(1, CLIENTS, both_ways=False)
        with pytest.raises(TimeoutError):
            cluster.broker(1).connect(0.5)
        links.heal()
        cluster.wait_ready()
