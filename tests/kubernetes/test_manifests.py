"""deploy/k8s under load. The tests share one cluster and one client pod, and each leaves three ready brokers."""

import pytest
from brokers import Brokers
from commands import get, kubectl, wait_for
from images import DEPLOY
from load import PARTITIONS, Load

TOPIC = "orders"


@pytest.fixture(scope="module")
def brokers(cluster):
    kubectl("apply", "--kustomize", DEPLOY / "k8s")
    brokers = Brokers("vltava", "vltava")
    brokers.wait_ready()
    yield brokers
    kubectl("delete", "--kustomize", DEPLOY / "k8s")


@pytest.fixture(scope="module")
def load(brokers):
    brokers.create_topic(TOPIC, PARTITIONS)
    load = Load(TOPIC, {"bootstrap.servers": "vltava.vltava.svc:9092"})
    load.check()
    yield load
    load.finish()


def hosts(brokers):
    return {replica for partition in brokers.partitions(TOPIC) for replica in partition["replicas"]}


def read_from(brokers, load, broker):
    """Checks the log while `broker` leads the partitions that prefer it."""
    def leads():
        brokers.vltava("elect", "preferred")
        preferred = [one for one in brokers.partitions(TOPIC) if one["replicas"][0] == broker]
        return preferred and all(one["leader"] == broker for one in preferred)

    wait_for(f"broker {broker} to lead", leads)
    load.check()


@pytest.mark.parametrize("options", [(), ("--force", "--grace-period=0")], ids=["in order", "by force"])
def test_the_leaders_pod_is_deleted(brokers, load, options):
    leader = brokers.partitions(TOPIC)[0]["leader"]
    before = brokers.pod_ids()
    pod = f"vltava-{leader}"
    brokers.kubectl("delete", "pod", pod, *options)
    # After a forced deletion, the new pod may start while the old process still has the lock.
    brokers.wait_ready(may_restart=pod if options else None)
    if brokers.pods()[pod]["status"]["containerStatuses"][0]["restartCount"]:
        assert "is in use by another process" in brokers.kubectl("logs", pod, "--previous")
    assert len(before - brokers.pod_ids()) == 1
    load.check()


def test_the_minimal_image_takes_the_place_of_the_default_one(brokers, load):
    for image in ("vltava:minimal", "vltava:latest"):
        brokers.kubectl("set", "image", "statefulset/vltava", f"broker={image}")
        brokers.kubectl("rollout", "status", "statefulset/vltava", "--timeout=240s")
        brokers.wait_ready()
        load.check()


def test_rollout_restart(brokers, load):
    before = brokers.pod_ids()
    brokers.kubectl("rollout", "restart", "statefulset/vltava")
    brokers.wait_rolled_out()
    brokers.wait_ready()
    assert not before & brokers.pod_ids()
    load.check()


def test_all_pods_are_deleted_and_get_new_addresses(brokers, load):
    before = brokers.addresses()
    brokers.kubectl("delete", "pods", "--all")
    brokers.wait_ready()
    assert not before & brokers.addresses()
    load.check()


def test_a_volume_is_lost(brokers, load):
    leader = brokers.partitions(TOPIC)[0]["leader"]
    claim = f"data-vltava-{leader}"
    before = get("pvc", claim, "--namespace=vltava")["spec"]["volumeName"]
    brokers.kubectl("delete", "pvc", claim, "--wait=false")
    brokers.kubectl("delete", "pod", f"vltava-{leader}", "--grace-period=1")
    brokers.wait_ready()
    assert get("pvc", claim, "--namespace=vltava")["spec"]["volumeName"] != before
    read_from(brokers, load, leader)


def test_scaling_to_five_and_back(brokers, load):
    brokers.kubectl("scale", "statefulset/vltava", "--replicas=5")
    brokers.wait_ready(5)
    brokers.vltava("brokers", "rebalance")
    assert hosts(brokers) == {0, 1, 2, 3, 4}
    load.check()

    brokers.vltava("brokers", "drain", "3", "4")
    assert hosts(brokers) == {0, 1, 2}
    brokers.kubectl("scale", "statefulset/vltava", "--replicas=3")
    brokers.wait_ready(3)
    brokers.unregister(3)
    brokers.unregister(4)
    assert [broker["broker"] for broker in brokers.query("brokers")] == [0, 1, 2]
    load.check()
