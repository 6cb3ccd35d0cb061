"""Updates while a broker is unready: no second broker is stopped, and an update can still repair the cluster."""

import json
import re

import chart
import images
import pytest
import yaml
from brokers import Brokers, is_ready, namespace
from commands import CommandFailed, apply, get, http, kubectl, wait_for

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


def ready_pod_ids(brokers):
    return {pod["metadata"]["uid"] for pod in brokers.pods().values() if is_ready(pod)}


def is_updated(brokers, pod):
    stateful_set = get("statefulset", brokers.name, "--namespace", brokers.namespace)
    status, labels = stateful_set["status"], brokers.pods().get(pod, {}).get("metadata", {}).get("labels", {})
    return (status.get("observedGeneration") == stateful_set["metadata"]["generation"]
            and labels.get("controller-revision-hash") == status["updateRevision"])


def refusals(brokers):
    events = get("events", "--namespace", brokers.namespace, "--field-selector=reason=FailedDelete")["items"]
    return sum(event["count"] for event in events if "until every broker is ready" in event["message"])


def assert_no_pod_is_deleted(brokers, update):
    """The controller tries to delete a pod, and the policy refuses."""
    def kept():
        return {pod["metadata"]["uid"] for pod in brokers.pods().values() if "deletionTimestamp" not in pod["metadata"]}

    pods, before = kept(), refusals(brokers)
    update()
    wait_for("the controller to act", lambda: refusals(brokers) > before or kept() != pods)
    assert kept() == pods, "a second voter was stopped"


def assert_update_pauses(brokers, update):
    """With vltava-0 down, the other two stay and go on taking writes."""
    pods = brokers.pod_ids()
    assert_no_pod_is_deleted(brokers, update)
    produce = ("exec", "vltava-1", "--", "vltava", "produce", "orders", "paused", "--timeout=60")
    wait_for("a write", lambda: brokers.kubectl(*produce) is not None)
    assert brokers.pod_ids() == pods and brokers.is_running("vltava-2"), "a second voter was stopped"


def override(brokers, values, unready):
    """Expects the chart to refuse `values`, and returns them with the exception that it suggests."""
    with pytest.raises(CommandFailed, match=f"these pods are not ready: {unready}") as refusal:
        chart.install(brokers.name, brokers.namespace, values)
    return {**values, "allowUnreadyAtRevision": int(re.search(r"allowUnreadyAtRevision=(\d+)", str(refusal.value))[1])}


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
    manifests.fail("vltava-0")
    assert_update_pauses(manifests, lambda: manifests.kubectl("rollout", "restart", "statefulset/vltava"))
    assert_update_resumes(manifests)

    manifests.fail("vltava-0")
    manifests.kubectl("scale", "statefulset/vltava", "--replicas=0")
    wait_for("all pods to be gone", lambda: not manifests.pods())


def test_the_chart_refuses_an_upgrade_and_the_policy_pauses_a_forced_one(cluster):
    brokers = Brokers("forced", "vltava")
    with namespace("forced"):
        chart.install("vltava", "forced", {})
        brokers.wait_ready()
        brokers.create_topic("orders", 1)
        brokers.fail("vltava-0")

        values = override(brokers, {"config": {"num.partitions": 2}}, unready="vltava-0")
        assert_update_pauses(brokers, lambda: chart.install("vltava", "forced", values))

        # The exception has expired, and an upgrade that leaves the pods as they are needs none.
        with pytest.raises(CommandFailed, match="these pods are not ready: vltava-0"):
            chart.install("vltava", "forced", {**values, "config": {"num.partitions": 3}})
        chart.install("vltava", "forced", values)
        assert_update_resumes(brokers)


def test_an_unready_voter_is_kept_while_another_is_down(cluster):
    brokers = Brokers("waiting", "vltava")
    with namespace("waiting"):
        chart.install("vltava", "waiting", {})
        brokers.wait_ready()
        brokers.create_topic("orders", 1)
        brokers.vltava("topics", "create", "pinned", "--partitions=1", "--config=min.insync.replicas=1", "--timeout=60")
        brokers.vltava("reassign", "move", "pinned", "0", "--replicas=0,2", "--allow-destructive", "--timeout=60")
        wait_for("the move", lambda: sorted(brokers.partitions("pinned")[0]["isr"]) == [0, 2])

        # vltava-2 returns to a partition whose last in-sync replica is on vltava-0.
        brokers.fail("vltava-2")
        wait_for("the ISR to shrink", lambda: brokers.partitions("pinned")[0]["isr"] == [0])
        brokers.fail("vltava-0")
        wait_for("both to stop", lambda: not brokers.is_running("vltava-0") and not brokers.is_running("vltava-2"))
        brokers.kubectl("set", "image", "pod/vltava-2", "broker=vltava:latest")
        readyz = f"http://{brokers.pods()['vltava-2']['status']['podIP']}:9644/readyz"
        wait_for("vltava-2 to start", lambda: brokers.is_running("vltava-2")
                 and brokers.kubectl("exec", "vltava-2", "--", "vltava", "health", "--live") is not None)
        wait_for("vltava-2 to wait for the partition", lambda: "pinned-0" in http(readyz)[1])

        values = override(brokers, {"config": {"num.partitions": 2}}, unready="vltava-0")
        assert_update_pauses(brokers, lambda: chart.install("vltava", "waiting", values))
        assert not is_ready(brokers.pods()["vltava-2"])
        assert_update_resumes(brokers)


def test_a_voter_that_turns_unready_during_a_pause_is_kept(cluster):
    """The StatefulSet's status still counts the pod as ready when the controller tries to delete it."""
    def set_gate(pod, status):
        patch = {"status": {"conditions": [{"type": "vltava/test", "status": status}]}}
        brokers.kubectl("patch", "pod", pod, "--subresource=status", "--patch", json.dumps(patch))

    def ready_replicas():
        return get("statefulset", "vltava", "--namespace", "gated")["status"].get("readyReplicas")

    brokers = Brokers("gated", "vltava")
    with namespace("gated"):
        for resource in yaml.safe_load_all(kubectl("kustomize", images.DEPLOY / "k8s")):
            if resource["kind"] == "StatefulSet":
                resource["spec"]["template"]["spec"]["readinessGates"] = [{"conditionType": "vltava/test"}]
            if resource["kind"] != "Namespace":
                resource["metadata"]["namespace"] = "gated"
                apply(resource)
        wait_for("three pods", lambda: len(brokers.pods()) == 3)
        set_gate("vltava-1", "True")
        set_gate("vltava-2", "True")
        wait_for("two ready pods", lambda: ready_replicas() == 2)
        assert_no_pod_is_deleted(brokers, lambda: brokers.kubectl("rollout", "restart", "statefulset/vltava"))

        before = brokers.pod_ids()
        set_gate("vltava-2", "False")
        wait_for("the controller to act", lambda: ready_replicas() == 1)
        assert "deletionTimestamp" not in brokers.pods()["vltava-2"]["metadata"], "a second voter was stopped"
        assert brokers.pod_ids() == before


def test_an_upgrade_repairs_a_setting_that_leaves_brokers_running_but_unready(cluster):
    brokers = Brokers("full", "vltava")
    no_space = {"config": {"vltava.disk.reserve.bytes": 10**15}}

    def wait_running(pod):
        wait_for(f"{pod} to run", lambda: is_updated(brokers, pod) and brokers.is_running(pod))

    with namespace("full"):
        chart.install("vltava", "full", no_space)
        for pod in ("vltava-0", "vltava-1", "vltava-2"):
            wait_running(pod)
        values = override(brokers, GOOD, unready="vltava-0")
        assert_no_pod_is_deleted(brokers, lambda: chart.install("vltava", "full", values))
        for pod in ("vltava-2", "vltava-1", "vltava-0"):
            # The controller may already be replacing the last one.
            brokers.kubectl("delete", "pod", pod, "--ignore-not-found")
            wait_for(f"{pod} to be ready", lambda pod=pod: is_updated(brokers, pod) and is_ready(brokers.pods()[pod]))

        # The only unready pod needs neither the exception nor a deletion.
        before = ready_pod_ids(brokers)
        chart.install("vltava", "full", no_space)
        wait_running("vltava-2")
        chart.install("vltava", "full", GOOD)
        wait_running("vltava-2")
        brokers.wait_ready()
        assert len(before & ready_pod_ids(brokers)) == 2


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
