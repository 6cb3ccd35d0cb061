"""After a failover, an accepted record is not delivered again, and every other one is."""

from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from endpoint import TOPIC
from harness import doctor
from harness.processes import REPLICATED, wait_for
from share_group import ShareGroup, configure, place_topic
from shares import ACCEPT, REJECT, RELEASE


def placed(cluster, leaders, coordinators):
    place_topic(cluster, "__consumer_offsets", coordinators)
    return ShareGroup(cluster, replicas=leaders)


@pytest.mark.parametrize("coordinators", [[3, 2, 1], [1, 3, 2]], ids=["alone", "with the coordinator"])
def test_the_leader_is_killed(make_cluster, coordinators):
    group = placed(make_cluster(3, **REPLICATED), [1, 2, 3], coordinators)
    group.produce(*[b"a"] * 6)
    member = group.member()
    member.take(5)
    member.acknowledge(1, ACCEPT, RELEASE, REJECT)
    group.cluster.broker(1).kill()
    assert group.member().take() == {0: 1, 2: 2, 4: 1, 5: 1}
    group.await_details(in_flight=4, discarded=1)
    doctor.wait_named(group.cluster, "broker 1 is fenced")
    doctor.wait_cleared(group.cluster.start())


def test_members_keep_their_records_and_epochs_when_the_coordinator_is_killed(make_cluster):
    group = placed(make_cluster(3, **REPLICATED), [2, 3], [1, 3, 2])
    group.produce(b"a", b"b", b"c")
    epoch, member = group.heartbeat()["MemberEpoch"], group.member().process(ACCEPT)
    member.take()
    group.cluster.broker(1).kill()
    assert group.heartbeat(epoch)["MemberEpoch"] == epoch
    member.acknowledge(1, ACCEPT)
    group.await_details(in_flight=1)


def test_an_acknowledgement_is_not_confirmed_before_it_is_replicated(make_cluster):
    group = placed(make_cluster(2, min_insync_replicas="2", broker_session_timeout_ms="30000",
                                default_replication_factor="2"), [1], [1, 2])
    group.produce(b"a")
    member, follower = group.member(), group.cluster.broker(2)
    member.take()
    follower.pause()
    with ThreadPoolExecutor() as pool:
        acknowledged = pool.submit(member.acknowledge, 0, ACCEPT)
        assert not wait([acknowledged], 0.5).done
        follower.resume()
        acknowledged.result()
    group.await_details()


def test_records_that_reuse_offsets_after_an_unclean_election_are_delivered(make_cluster):
    group = placed(make_cluster(3, min_insync_replicas="1", default_replication_factor="3"), [1, 2], [3])
    first, second, _ = group.cluster.brokers
    configure(group.cluster, TOPIC, group.name, {"unclean.leader.election.enable": "true"})
    group.produce(b"kept")
    second.stop()
    group.produce(b"lost", b"lost")
    group.member().process(ACCEPT, ACCEPT, ACCEPT)
    first.kill()
    second.start()
    group.produce(b"new", b"new", b"new")
    assert group.member().take() == {1: 1, 2: 1, 3: 1}


def test_records_are_delivered_and_accepted_while_the_quorum_is_away(make_cluster):
    group = placed(make_cluster(3, **REPLICATED), [1, 2, 3], [3, 2, 1])
    group.cluster.controllers[0].kill()
    for broker in group.cluster.brokers:
        wait_for("the loss to show", lambda broker=broker: "the metadata quorum is lost" in broker.get("/readyz")[1])
    group.produce(b"a", b"b")
    member = group.member()
    assert member.take() == {0: 1, 1: 1}
    member.acknowledge(0, ACCEPT)
    group.await_details(in_flight=1)
    doctor.wait_named(group.cluster, "the metadata quorum is lost")
    doctor.wait_cleared(group.cluster.start())
