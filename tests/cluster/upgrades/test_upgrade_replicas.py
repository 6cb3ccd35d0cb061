"""Set-aside data, the state of elections and the balancer's state continue from an earlier release."""

import json

import pytest

from harness import balancing
from harness.commands import run_vltava
from harness.history import read_all
from harness.processes import wait_for
from harness.startup import command, rows
from upgrade import archives, replicas
from upgrade.replicas import ABSENT, DRAINING, KEEPER, LATER, SHARED, TAIL, WINNER, items, start

SET_ASIDE_TAIL = list(enumerate(TAIL, 1))


@pytest.fixture(params=["db78b2b", "8ce3c53", pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
def cluster(request, tmp_path):
    """Each test starts the brokers that it needs."""
    archives.unpack(f"{request.param}-replicas", tmp_path)
    cluster = replicas.four_brokers(tmp_path)
    yield cluster
    cluster.destroy()


def exported(item, log):
    records = map(json.loads, run_vltava("set-aside", "export", item["path"]).stdout.splitlines())
    return [(record["offset"], record["value"].encode()) for record in records if record["log"] == log]


def served(cluster, topic):
    return [(offset, value) for (_, offset), value in sorted(read_all(cluster.leader(topic).address, topic, 1).items())]


def test_set_aside_data_is_listed_exported_and_adopted(cluster):
    keeper = cluster.broker(KEEPER)
    released = items(keeper)
    replaced = {reason: item["replaced"] for reason, item in released.items()}
    assert replaced == {"diverged": False, "deleted-topic": True, "unreplayed-journal": False}
    assert all(item["age_seconds"] >= replicas.AGE_SECONDS for item in released.values())
    assert released["diverged"]["topic_id"] == (keeper.data / "diverged-0/partition.metadata").read_text().split()[-1]
    assert exported(released["diverged"], "diverged-0") == SET_ASIDE_TAIL
    assert exported(released["deleted-topic"], "deleted-0") == [(0, SHARED)]
    assert exported(released["unreplayed-journal"], "journaled-0")[-1][1] == b"journaled record"

    start(cluster, KEEPER)
    wait_for("the alert", lambda: keeper.metric("vltava_set_aside_last_copies") == 2)
    command(keeper, "topics", "create", "recovered", "--replication-factor", "1", "--config", "retention.ms=-1")
    command(keeper, "set-aside", "adopt", released["diverged"]["path"], "--topic", "recovered")
    assert served(cluster, "recovered") == list(enumerate(TAIL))
    assert items(keeper).keys() == released.keys()


def test_a_returning_replica_finds_the_outcome_of_the_elections_that_it_missed(cluster):
    start(cluster, WINNER)
    winners_log = list(enumerate([SHARED, *LATER]))[replicas.CONTESTED_START_OFFSET:]
    assert served(cluster, "contested") == winners_log
    assert cluster.topic("guarded")[0]["leader"] == -1, "only the absent broker has all committed records"

    start(cluster, ABSENT)
    cluster.wait_in_sync("contested", "guarded")
    assert served(cluster, "guarded") == list(enumerate([SHARED, *TAIL]))
    assert served(cluster, "contested") == winners_log
    assert exported(items(cluster.broker(ABSENT))["diverged"], "contested-0") == SET_ASIDE_TAIL


def test_the_balancer_keeps_its_settings_brokers_move_and_pins(cluster):
    broker = cluster.start().broker(KEEPER)
    configs = {row["config"]: row["value"] for row in rows(broker, "configs", "describe", "broker", "default")}
    for name, value in replicas.BALANCER_SETTINGS.items():
        assert configs["vltava.balancer." + name.replace("_", ".")] == str(value)
    status = balancing.status(cluster)
    assert (status["mode"], status["is_paused"], status["is_rebalancing"]) == ("advise", True, True)
    conditions = balancing.by_broker(cluster, "condition")
    assert (conditions[ABSENT], conditions[DRAINING]) == ("maintenance", "draining")
    [move] = status["running"]
    assert (move["topic"], move["from"], move["reason"]) == ("moving", [DRAINING], "drain")

    balancing.ask(cluster, "StopRebalance")
    balancing.configure(cluster, throttle_bytes_per_second=1 << 30)
    wait_for("the move", lambda: balancing.assignment(cluster, "moving") == {0: move["to"]}, 60)
    assert served(cluster, "moving") == [(at, balancing.filler(0, at)) for at in range(replicas.MOVING_RECORDS)]

    def wait_planned(topic):
        """The topics of the first plan that moves this one."""
        def planned():
            topics = {move["topic"] for move in balancing.preview(cluster)}
            return topic in topics and topics

        return wait_for(f"a plan for {topic}", planned)

    # The drained broker is then joining, so the balancer plans to fill it.
    balancing.ask(cluster, {"Activate": {"brokers": [ABSENT, DRAINING]}})
    balancing.ask(cluster, "Resume")
    assert "pinned" not in wait_planned("unpinned")
    command(broker, "balancer", "unpin", "pinned")
    wait_planned("pinned")
