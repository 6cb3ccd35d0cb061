"""What probes, metrics and DescribeQuorum say when the cluster is not well, and whether their advice works."""

import re

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from cluster.monitoring.test_log_output import write_to_new_topic
from harness import doctor, wire
from harness.commands import run_vltava
from harness.processes import Cluster, kill_together, replicated_on, wait_for
from harness.small_disk import SmallDisk

LOST = "the metadata quorum is lost"


def health(broker, *options):
    return run_vltava("health", "--address", f"127.0.0.1:{broker.http_port}", *options, code=None)


def gauges(broker):
    lines = re.findall(r"^vltava_(\w+) (\S+)$", broker.get("/metrics", 30)[1], re.M)
    return {name: float(value) for name, value in lines}


def readiness(broker, text):
    """The first response of /readyz that contains the text."""
    return wait_for(f"/readyz to say {text}", lambda: text in (answer := broker.get("/readyz"))[1] and answer, 60)


def assert_lost(broker):
    assert readiness(broker, f"ready\nwarning: {LOST}")[0] == 200
    metrics = gauges(broker)
    assert (metrics["quorum_lost"], metrics["active_controller"], metrics["raft_leader_id"]) == (1, 0, -1)
    assert metrics["quorum_contact_age_seconds"] >= 3
    with broker.connect(30) as connection:
        assert wire.quorum_leader(connection) == -1
    live, ready = health(broker), health(broker, "--ready")
    assert (live.returncode, live.stdout, ready.returncode) == (0, "live\n", 0)
    assert LOST in live.stderr and LOST in ready.stderr
    wait_for("the log line", lambda: LOST in broker.log_text())


@pytest.mark.long
@pytest.mark.parametrize(("voters", "survivors"), [(3, "leader"), (3, "follower"), (5, "leader follower")])
def test_survivors_say_that_the_quorum_is_lost_and_that_it_is_back(make_cluster, voters, survivors):
    cluster = make_cluster(voters, **replicated_on(voters))
    leader = cluster.broker(cluster.controller())
    survivors = [{"leader": leader, "follower": cluster.others(leader)[0]}[role] for role in survivors.split()]
    for broker in survivors:
        wait_for("readiness", lambda broker=broker: broker.get("/readyz") == (200, "ready\n"))
        assert gauges(broker)["quorum_lost"] == 0
    victims = [broker for broker in cluster.brokers if broker not in survivors]
    kill_together(victims)
    for broker in survivors:
        assert_lost(broker)
    doctor.wait_named(cluster, "critical quorum: the metadata quorum is lost")

    victims[0].start()
    for broker in survivors:
        wait_for("readiness", lambda broker=broker: broker.get("/readyz") == (200, "ready\n"), 60)
        assert gauges(broker)["quorum_lost"] == 0
        wait_for("the log line", lambda broker=broker: "the metadata quorum is back" in broker.log_text())
    assert cluster.controller() > 0
    doctor.wait_cleared(cluster, "critical quorum|nodes:")


def test_a_broker_that_is_cut_off_is_not_ready(make_cluster):
    """The election timeout is so long that the quorum does not count as lost."""
    cluster = make_cluster(2, separate_controller=True, controller_quorum_election_timeout_ms="20000")
    broker, other = cluster.brokers
    wait_for("readiness", lambda: broker.get("/readyz")[0] == 200)
    cluster.controllers[0].pause()
    other.pause()
    assert readiness(broker, "session has expired")[0] == 503


def test_a_broker_without_free_space_is_not_ready(tmp_path):
    cluster = Cluster(tmp_path, 1, vltava_disk_reserve_bytes="4194304", vltava_metadata_reserve_bytes="2097152")
    (broker,) = cluster.brokers
    disk = SmallDisk(broker.data, 24)
    try:
        cluster.start()
        disk.fill()
        assert readiness(broker, "every log directory is full")[0] == 503
        disk.empty()
        wait_for("readiness", lambda: broker.get("/readyz") == (200, "ready\n"))
    finally:
        cluster.destroy()
        disk.unmount()


def create(cluster, name, replicas):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    topic = NewTopic(name, 1, replica_assignment=[replicas], config={"min.insync.replicas": "1"})
    admin.create_topics([topic])[name].result(60)
    write_to_new_topic(cluster.broker(replicas[0]), name)


def succeed(cluster, *arguments):
    outcome = run_vltava(*arguments, "-b", cluster.bootstrap, code=None)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr


def follow_advice(cluster, broker, warning):
    succeed(cluster, *re.search(rf"{warning}.*?`vltava (.*?)`", readiness(broker, warning)[1])[1].split())


def delete(cluster, name):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.delete_topics([name])[name].result(60)


@pytest.mark.long
def test_a_broker_that_lost_the_only_replicas_is_ready_and_its_advice_works(cluster):
    broker = cluster.broker(2)
    for name in ("deleted", "elected"):
        create(cluster, name, [2])
    broker.kill()
    broker.wipe()
    broker.start()

    warning = "no leader for deleted-0, elected-0: the log is missing on broker 2"
    assert readiness(broker, f"ready\nwarning: {warning}")[0] == 200
    assert warning in health(broker, "--ready").stderr
    wait_for("the log line", lambda: warning in broker.log_text())
    delete(cluster, "deleted")
    follow_advice(cluster, broker, "no leader for elected-0: ")
    wait_for("readiness without warnings", lambda: broker.get("/readyz") == (200, "ready\n"), 60)
    write_to_new_topic(broker, "elected")


@pytest.mark.long
def test_the_advice_for_missing_logs_works(cluster, tmp_path):
    first, second = cluster.broker(1), cluster.broker(2)
    for name, replicas in {"deleted": [1], "restored": [1], "pair": [1, 2]}.items():
        create(cluster, name, replicas)
    second.stop()
    wait_for("the ISR to shrink", lambda: cluster.topic("pair")[0]["isr"] == [1])
    # Without a record that the other replica lacks, the controller would elect it unasked.
    write_to_new_topic(first, "pair")
    first.stop()
    second.start()
    assert readiness(second, "no leader for pair-0: the controller waits for the replica on broker 1")[0] == 503

    for name in ("deleted-0", "restored-0", "pair-0"):
        (first.data / name).rename(tmp_path / name)
    first.start()
    assert readiness(first, "no leader for deleted-0, pair-0, restored-0: the log is missing on broker 1")[0] == 503
    doctor.wait_named(cluster, "node 1 logged an error for .*restored-0.*: the directory of a replica is missing")
    succeed(cluster, "elect", "unclean", "pair:0")
    write_to_new_topic(second, "pair")
    wait_for("the node's findings", lambda: "warning: node 1 has logged errors" in health(first).stderr)
    delete(cluster, "deleted")
    doctor.wait_cleared(cluster, "deleted-0|nodes: .*pair-0")
    first.stop()
    (tmp_path / "restored-0").rename(first.data / "restored-0")
    first.start()
    wait_for("readiness", lambda: all(broker.get("/readyz") == (200, "ready\n") for broker in cluster.brokers), 60)
    write_to_new_topic(first, "restored")
    doctor.wait_cleared(cluster, "restored-0.*:|critical")
