"""A topic or the cluster names the racks that should lead."""

from harness.balancing import alter_broker_config, assignment, status
from harness.commands import run_vltava
from harness.processes import REPLICATED, wait_for
from harness.startup import command
from harness.topics import create_topic


def test_the_named_racks_lead_in_order_and_an_unknown_one_is_reported(make_cluster):
    cluster = make_cluster(racks=["a", "b", "c"], vltava_balancer_interval_ms="500", vltava_balancer_leader_racks="c,b",
                           vltava_balancer_max_disk_percent="100", **REPLICATED)
    create_topic(cluster, "common", 3)
    create_topic(cluster, "own", 3, vltava_leader_racks="a,c")

    def leaders(topic):
        return {partition["leader"] for partition in cluster.topic(topic).values()}

    assert (leaders("common"), leaders("own")) == ({3}, {1})
    assert list(assignment(cluster, "common").values()) == [[3, 2, 1]] * 3
    assert "all brokers" in alter_broker_config(cluster, 1, "vltava.balancer.leader.racks", "a")[1]

    command(cluster.broker(1), "configs", "set", "topic", "own", "vltava.leader.racks=west,b")
    wait_for("the balancer to reorder the replicas", lambda: leaders("own") == {2})
    unknown = 'no broker has the rack "west", which is named in vltava.leader.racks of topic own'
    wait_for("the obstacle", lambda: any(unknown in obstacle["text"] for obstacle in status(cluster)["obstacles"]))
    assert unknown in " ".join(run_vltava("doctor", "-b", cluster.bootstrap, code=None).stdout.split())

    cluster.broker(3).stop()
    wait_for("the second rack to lead", lambda: leaders("common") == {2})
