"""Updates while a broker is unready: no second broker is stopped, and an update can still repair the cluster."""

import re

import chart
import images
import pytest
from brokers import Brokers, is_ready, namespace
from commands import CommandFailed, get, kubectl, wait_for

#: The node has this image, and it has no broker.
BAD_IMAGE = {"repository": "client", "tag": "local"}
#: Given no values at all, Helm would reuse the last ones.
GOOD = {"image": {"repository": "vltava", "tag": "latest"}}


@pytest.fixture
def manifests(cluster):
    kubectl("apply", "--kustomize", images.DEPLOY / "k8s")
    brokers = Brokers("vltava", "vltava")
    brokers.wait_ready()
    yield brokers
    kubectl("delete", "--kustomize", images.DEPLOY / "k8s")


def fail(brokers, pod):
    """The pod stays unready until it is replaced."""
    brokers.kubectl("set", "image", f"pod/{pod}", f"broker={images.CLIENT}")
    wait_for(f"{pod} to be unready", lambda: not is_ready(brokers.pods()[pod]))


def ready_pod_ids(brokers):
    return {pod["metadata"]["uid"] for pod in brokers.pods().values() if is_ready(pod)}


def is_updated(brokers, pod):
    stateful_set = get("statefulset", brokers.name, "--namespace", brokers.namespace)
    status, labels = stateful_set["status"], brokers.pods().get(pod, {}).get("metadata", {}).get("labels", {})
    return (status["observedGeneration"] == stateful_set["metadata"]["generation"]
            and labels.get("controller-revision-hash") == status["updateRevision"])


def assert_update_pauses(brokers, update):
    """With vltava-0 unready, the controller tries to delete a pod, and the other two go on taking writes."""
    def refusals():
        events = get("events", "--namespace", brokers.namespace, "--field-selector=reason=FailedDelete")["items"]
        return sum(event["count"] for event in events if "until every broker is ready" in event["message"])

    survivors, before = ready_pod_ids(brokers), refusals()
    assert len(survivors) == 2
    update()
    wait_for("the controller to act", lambda: refusals() > before or ready_pod_ids(brokers) != survivors)
    assert ready_pod_ids(brokers) == survivors, "a second voter was stopped"
    produce = ("exec", "vltava-1", "--", "vltava", "produce", "orders", "paused", "--timeout=60")
    wait_for("a write", lambda: brokers.kubectl(*produce) is not None)
    assert ready_pod_ids(brokers) == survivors, "a second voter was stopped"


def assert_update_resumes(brokers):
    before = brokers.pod_ids()
    brokers.kubectl("delete", "pod", "vltava-0")
    wait_for("vltava-0 to return", lambda: "vltava-0" in brokers.pods())
    assert is_updated(brokers, "vltava-0")
    brokers.wait_rolled_out()
    brokers.wait_ready()
    assert not before & brokers.pod_ids()
    assert "paused" in brokers.vltava("consume", "orders", "--timeout=60")


def test_the_manifests_pause_a_restart_but_not_scaling(manifests):
    manifests.create_topic("orders", 1)
    fail(manifests, "vltava-0")
    assert_update_pauses(manifests, lambda: manifests.kubectl("rollout", "restart", "statefulset/vltava"))
    assert_update_resumes(manifests)

    fail(manifests, "vltava-0")
    manifests.kubectl("scale", "statefulset/vltava", "--replicas=0")
    wait_for("all pods to be gone", lambda: not manifests.pods())


def test_the_chart_refuses_an_upgrade_and_the_policy_pauses_a_forced_one(cluster):
    brokers = Brokers("forced", "vltava")
    with namespace("forced"):
        chart.install("vltava", "forced", {})
        brokers.wait_ready()
        brokers.create_topic("orders", 1)
        fail(brokers, "vltava-0")

        values = {"config": {"num.partitions": 2}}
        with pytest.raises(CommandFailed, match="these pods are not ready: vltava-0") as refusal:
            chart.install("vltava", "forced", values)
        values["allowUnreadyAtRevision"] = int(re.search(r"allowUnreadyAtRevision=(\d+)", str(refusal.value))[1])
        assert_update_pauses(brokers, lambda: chart.install("vltava", "forced", values))

        # The exception has expired, and an upgrade that leaves the pods as they are needs none.
        with pytest.raises(CommandFailed, match="these pods are not ready: vltava-0"):
            chart.install("vltava", "forced", {**values, "config": {"num.partitions": 3}})
        chart.install("vltava", "forced", values)
        assert_update_resumes(brokers)


def test_an_upgrade_repairs_a_bad_image_and_a_bad_setting(cluster):
    brokers = Brokers("repaired", "vltava")
    with namespace("repaired"):
        chart.install("vltava", "repaired", {"image": BAD_IMAGE})
        wait_for("three pods", lambda: len(brokers.pods()) == 3)
        chart.install("vltava", "repaired", GOOD)
        # The controller waits for vltava-2, which has no quorum yet.
        wait_for("the new vltava-2", lambda: is_updated(brokers, "vltava-2"))
        brokers.kubectl("delete", "pod", "vltava-0", "vltava-1")
        brokers.wait_ready()

        before = ready_pod_ids(brokers)
        chart.install("vltava", "repaired", {"config": {"num.partitions": "many"}})
        wait_for("the bad vltava-2", lambda: is_updated(brokers, "vltava-2"))
        chart.install("vltava", "repaired", GOOD)
        wait_for("the good vltava-2", lambda: is_updated(brokers, "vltava-2"))
        brokers.wait_ready()
        assert len(before & ready_pod_ids(brokers)) == 2
