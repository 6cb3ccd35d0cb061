"""Carries out docs/operate/zones.md with two nodes in each zone, and loses each zone in turn. Needs root."""

import copy
import json
import re
import shlex
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from harness import doctor
from harness.balancing import configure, wait_settled
from harness.commands import run_vltava, vltava
from harness.history import RunningConsumer, RunningProducer, check, read_all
from harness.links import CLIENTS, linked_cluster
from harness.processes import kill_together, wait_for
from harness.topics import create_topic

PAGE = Path(__file__).resolve().parents[3] / "docs/operate/zones.md"
ZONES = ["zone-a", "zone-b", "zone-c"]
#: By node id. The first three nodes vote, and the others are spare controllers.
ZONE_OF = dict(enumerate(ZONES * 2, 1))
#: The page names leader racks for `orders` only.
TOPICS = ["orders", "spread"]
PARTITIONS = 6
TIMEOUT = 120

#: Shorter waits, fewer internal partitions, and no dependence on this machine's free space.
PROMPT = {"vltava_balancer_interval_ms": "1000", "leader_imbalance_check_interval_seconds": "2",
          "offsets_topic_num_partitions": "3", "vltava_balancer_max_disk_percent": "100"}
CLIENT_TIMEOUTS = {"socket.timeout.ms": 10_000}


def lines_of(language):
    return "".join(re.findall(rf"^```{language}\n(.*?)^```", PAGE.read_text(), re.M | re.S)).splitlines()


def for_zone(text, zone):
    return text.replace(ZONES[0], zone)


def type_command(cluster, line):
    program, *arguments = shlex.split(line, comments=True)
    assert program == "vltava"
    return run_vltava(*arguments, "--bootstrap-server", cluster.bootstrap, code=None)


def set_up(cluster):
    voters = cluster.broker(1).settings["controller.quorum.voters"].split(",")[:3]
    for node in cluster.brokers:
        node.settings.update(for_zone(line, ZONE_OF[node.node_id]).split("=") for line in lines_of("properties"))
        node.settings["controller.quorum.voters"] = ",".join(voters)
        if node.node_id > 3:
            del node.settings["controller.quorum.voters"]
            node.settings["controller.quorum.bootstrap.servers"] = ",".join(it.partition("@")[2] for it in voters)
    cluster.start(TIMEOUT)
    for topic in TOPICS:
        # -1 stands for the page's default.replication.factor.
        create_topic(cluster, topic, PARTITIONS, replicas=-1)


def without(cluster, zone):
    """The same cluster, for questions that must not go to the lost zone."""
    rest = copy.copy(cluster)
    rest.brokers = [broker for broker in cluster.brokers if ZONE_OF[broker.node_id] != zone]
    return rest


def zones(node_ids):
    return sorted(ZONE_OF.get(node_id, "none") for node_id in node_ids)


def voter_zones(cluster):
    rows = json.loads(vltava(cluster, "quorum", "--output", "json", code=None) or "[]")
    return zones(row["node"] for row in rows if row["role"] != "learner")


def placements(cluster):
    """The zones of the replicas of each partition."""
    partitions = [state for topic in (*TOPICS, "__consumer_offsets") for state in cluster.topic(topic).values()]
    return [zones(state["replicas"]) for state in partitions]


def wait_led_by(cluster, zone):
    def leader_zones():
        return zones(state["leader"] for state in cluster.topic("orders").values())

    wait_for(f"{zone} to lead", lambda: leader_zones() == [zone] * PARTITIONS, TIMEOUT, 0.2)


def wait_placed(cluster, is_right):
    """Until the zones of the voters, and of each partition's replicas, are right."""
    wait_for("the replicas", lambda: (found := placements(cluster)) and all(map(is_right, found)), TIMEOUT, 0.5)
    wait_for("the voters", lambda: is_right(voter_zones(cluster)), TIMEOUT, 0.5)
    cluster.wait_in_sync(*TOPICS, "__consumer_offsets", timeout=TIMEOUT)


class Clients:
    """A producer for each topic, and a consumer of it in each zone."""

    def __init__(self, cluster, cleanup):
        self.producers, self.consumers = {}, {}
        for topic in TOPICS:
            self.producers[topic] = RunningProducer(cluster.bootstrap, topic, keys=64, per_second=100,
                                                    **CLIENT_TIMEOUTS).start()
            cleanup.callback(self.producers[topic].stopping.set)
            for zone in ZONES:
                name = f"{topic}-{zone}"
                settings = {"client.id": name, "client.rack": zone, **CLIENT_TIMEOUTS}
                self.consumers[topic, zone] = RunningConsumer(cluster.bootstrap, topic, name, **settings).start()
                cleanup.callback(self.consumers[topic, zone].stop)

    def wait_written(self):
        now = time.monotonic()
        for topic, producer in self.producers.items():
            for partition in range(PARTITIONS):
                wait_for(f"a write to {topic}-{partition}",
                         lambda: producer.produced_after(now, partition), TIMEOUT)  # noqa: B023

    def wait_read(self):
        """Until every consumer has all that is acknowledged now."""
        written = {topic: producer.known_offsets() for topic, producer in self.producers.items()}
        for (topic, zone), consumer in self.consumers.items():
            wait_for(f"the consumer of {topic} in {zone}",
                     lambda: written[topic] <= set(consumer.seen), TIMEOUT, 0.2)  # noqa: B023

    def wait_reading_in_their_zones(self, cluster):
        def cross_rack_bytes():
            rows = json.loads(vltava(cluster, "clients", "--output", "json"))
            return {row["client_id"]: row["total"]["cross_rack_bytes_out"] for row in rows if row["racks"]}

        def reads_in_their_zones():
            before = cross_rack_bytes()
            self.wait_written()
            self.wait_read()
            after = cross_rack_bytes()
            if crossing := {name: (before.get(name), after[name]) for name in after if before.get(name) != after[name]}:
                print(f"bytes from other zones: {crossing}")
            return len(after) == len(self.consumers) and not crossing

        wait_for("the consumers to read in their zones", reads_in_their_zones, TIMEOUT)


def check_planned_outage(cluster, clients):
    rest = without(cluster, "zone-a")
    stopped = [broker for broker in cluster.brokers if broker not in rest.brokers]
    node_ids = [broker.node_id for broker in stopped]
    vltava(cluster, "brokers", "maintenance", *node_ids)
    wait_led_by(cluster, "zone-b")
    for broker in stopped:
        broker.stop()
    configure(rest, dead_broker_timeout_ms=5_000)
    # This gives a wrong move the time to start. A slow machine can only hide one.
    time.sleep(10)
    clients.wait_written()
    clients.wait_read()
    assert all(found == ZONES for found in placements(rest))
    assert voter_zones(rest) == ZONES
    configure(rest, dead_broker_timeout_ms=900_000)
    cluster.start(TIMEOUT)
    vltava(cluster, "brokers", "activate", *node_ids)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_each_zone_is_lost_in_turn(tmp_path, report):
    name_leader_racks, can_stop, run_doctor = lines_of("sh")
    with linked_cluster(tmp_path, len(ZONE_OF), **PROMPT) as (cluster, links), ExitStack() as cleanup:
        def wait_healthy():
            wait_placed(cluster, lambda found: found == ZONES)
            wait_settled(cluster, TIMEOUT)
            wait_led_by(cluster, "zone-a")
            clients.wait_reading_in_their_zones(cluster)
            doctor.wait_cleared(cluster, f"{doctor.ANY_FAULT}|the loss of rack")
            assert "the loss of rack" not in type_command(cluster, run_doctor).stdout

        set_up(cluster)
        assert type_command(cluster, name_leader_racks).returncode == 0
        wait_led_by(cluster, "zone-a")
        clients = Clients(cluster, cleanup)
        wait_healthy()

        for zone in ZONES:
            wait_for(f"a yes for {zone}",
                     lambda zone=zone: type_command(cluster, for_zone(can_stop, zone)).returncode == 0, TIMEOUT)
            rest = without(cluster, zone)
            lost = [broker for broker in cluster.brokers if broker not in rest.brokers]
            links.cut([it.node_id for it in lost], [CLIENTS, *(it.node_id for it in rest.brokers)])
            # The first zone loses only its network, and the others their power too.
            killed = [] if zone == "zone-a" else lost
            kill_together(killed)
            lost_at = time.monotonic()
            clients.wait_written()
            written_at = time.monotonic()
            clients.wait_read()
            report(f"without {zone}: all writes after {written_at - lost_at:.1f} s, "
                   f"all reads after {time.monotonic() - lost_at:.1f} s")
            wait_led_by(rest, "zone-b" if zone == "zone-a" else "zone-a")
            assert type_command(rest, for_zone(can_stop, ZONE_OF[rest.brokers[0].node_id])).returncode == 3

            # The 15 minutes are over.
            configure(rest, dead_broker_timeout_ms=10_000)
            wait_placed(rest, lambda found, zone=zone: len(found) == 3 and set(found) == set(ZONES) - {zone})
            configure(rest, dead_broker_timeout_ms=900_000)
            clients.wait_written()
            clients.wait_read()

            links.heal()
            for broker in killed:
                broker.start()
            wait_healthy()

        check_planned_outage(cluster, clients)
        wait_healthy()

        for producer in clients.producers.values():
            producer.stop()
        clients.wait_read()
        for topic, producer in clients.producers.items():
            log = read_all(cluster.bootstrap, topic, PARTITIONS)
            report(f"{topic}: {check(producer, log, [clients.consumers[topic, zone] for zone in ZONES])}")
        cluster.assert_no_panic()
