"""A broker whose controller port is firewalled."""

import re
import subprocess
import time

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from harness import wire
from harness.links import linked_cluster
from harness.processes import REPLICATED, wait_for
from harness.topics import create_topic


@pytest.mark.long
def test_a_fenced_broker_without_new_metadata_sends_its_clients_elsewhere(tmp_path):
    with linked_cluster(tmp_path, **REPLICATED) as (cluster, _):
        create_topic(cluster.start(), "orders", 6)
        controller = cluster.broker(cluster.controller())
        victim = cluster.others(controller)[0]
        [port] = re.findall(r"CONTROLLER://[^:]*:(\d+)", victim.settings["listeners"])
        subprocess.run([*victim.home.enter, "iptables", "-A", "INPUT", "-p", "tcp", "--dport", port, "-j", "DROP"],
                       check=True)
        # A broker is fenced for lagging behind a change.
        admin = AdminClient({"bootstrap.servers": controller.address})
        admin.create_topics([NewTopic("later", 1, 1)])["later"].result(60)
        wait_for("its fencing", lambda: victim.node_id not in cluster.live_brokers(controller), 90)
        with victim.connect(30) as connection:
            assert wire.metadata(connection, ["orders"])["brokers"], "a new client learns of the other brokers"
            with pytest.raises(wire.ConnectionClosed):
                for _ in range(100):
                    time.sleep(0.3)
                    wire.metadata(connection, ["orders"])
