"""The chart is scaled by `replicas` alone, with TLS and SASL and under load. The tests run in order on one release."""

import json

import chart
import pytest
from brokers import Brokers, namespace
from commands import TIMEOUT, CommandFailed, apply, get, kubectl, run, wait_for
from load import PARTITIONS, Load
from node import NODE_NAME
from test_chart import PASSWORD, login, store_certificate, store_secret

from harness import certificates

NAMESPACE = "scaled"
TOPIC = "shipments"
ZONE = "topology.kubernetes.io/zone"
VALUES = {
    "tls": {"secretName": "tls"}, "sasl": {"secretName": "admin"}, "rack": {"fromNode": True},
    "resources": {"requests": {"cpu": "50m"}}, "config": {"vltava.balancer.interval.ms": 3000},
}


def scale(replicas, timeout=TIMEOUT):
    return chart.install("vltava", NAMESPACE, {**VALUES, "replicas": replicas}, timeout)


def hosts(brokers):
    return {replica for partition in brokers.partitions(TOPIC) for replica in partition["replicas"]}


def conditions(brokers):
    return {broker["id"]: broker["condition"] for broker in brokers.query("balancer", "status")["brokers"]}


def wait_active(brokers, count):
    wait_for(f"{count} active brokers", lambda: conditions(brokers) == dict.fromkeys(range(count), "active"))


def wait_filled(brokers):
    brokers.wait_ready(5)
    wait_for("replicas on all brokers", lambda: hosts(brokers) == set(range(5)))
    wait_for("the moves to end", lambda: not brokers.query("balancer", "status")["running"])


def assert_scaled_in(brokers):
    assert hosts(brokers) == {0, 1, 2}
    assert [broker["broker"] for broker in brokers.query("brokers")] == [0, 1, 2]
    brokers.wait_ready(3)


def assert_refused(brokers, replicas, message):
    before = get("statefulset", "vltava", "--namespace", NAMESPACE)["spec"]
    with pytest.raises(CommandFailed, match=message):
        scale(replicas)
    assert get("statefulset", "vltava", "--namespace", NAMESPACE)["spec"] == before
    assert "draining" not in conditions(brokers).values()


def run_rendered_hook(brokers, name, replicas):
    """Does a GitOps tool's part: renders without `lookup`, and runs the Job. Returns whether it passed, and its log."""
    job = chart.render({**VALUES, "replicas": replicas}, namespace=NAMESPACE)[f"Job/{name}"]
    job["metadata"]["namespace"] = NAMESPACE
    brokers.kubectl("delete", "job", name, "--ignore-not-found", "--cascade=foreground")
    apply(job)
    outcomes = {"succeeded", "failed"}
    status = wait_for(name, lambda: get("job", name, "--namespace", NAMESPACE)["status"].keys() & outcomes)
    return status == {"succeeded"}, brokers.kubectl("logs", f"job/{name}")


@pytest.fixture(scope="module")
def brokers(cluster):
    brokers = Brokers(NAMESPACE, "vltava", login("admin", PASSWORD, "/etc/vltava/tls/ca.crt"))
    with namespace(NAMESPACE):
        passed, log = run_rendered_hook(brokers, "vltava-drain", 3)
        assert passed, f"the hook must pass before the first installation: {log}"
        store_certificate(brokers, "scaled")
        store_secret(brokers, "admin", {"username": "admin", "password": PASSWORD})
        scale(3)
        wait_for("the missing label to be reported",
                 lambda: f"has no label {ZONE}" in brokers.kubectl("logs", "vltava-0", "--container=rack"))
        kubectl("label", "node", NODE_NAME, f"{ZONE}=zone-a")
        brokers.wait_ready()
        yield brokers
    kubectl("label", "node", NODE_NAME, f"{ZONE}-")


@pytest.fixture(scope="module")
def load(brokers):
    brokers.create_topic(TOPIC, PARTITIONS)
    load = Load(TOPIC, {
        "bootstrap.servers": f"vltava.{NAMESPACE}.svc:9092", "security.protocol": "SASL_SSL",
        "ssl.ca.pem": certificates.shared().certificate.read_text(),
        "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "admin", "sasl.password": PASSWORD,
    })
    load.check()
    first = brokers.pod_ids()
    yield load
    load.finish()
    assert first <= brokers.pod_ids(), "scaling restarted a broker"


def test_a_scale_out_is_filled_and_has_the_zone_as_its_rack(brokers, load):
    kubectl("label", "node", NODE_NAME, f"{ZONE}=zone-b", "--overwrite")
    scale(5)
    wait_filled(brokers)
    assert [broker["rack"] for broker in brokers.query("brokers")] == ["zone-a"] * 3 + ["zone-b"] * 2
    load.check()


def test_a_scale_in_is_refused_while_the_brokers_are_needed(brokers, load):
    assert_refused(brokers, 2, "must be at least voters")

    brokers.vltava("topics", "create", "wide", "--partitions=1", "--replication-factor=4")
    assert_refused(brokers, 3, "wide-0 has 4 replicas, and the cluster would have 3 brokers")
    passed, log = run_rendered_hook(brokers, "vltava-drain", 3)
    assert not passed and "wide-0 has 4 replicas" in log, log
    brokers.vltava("topics", "delete", "wide")

    brokers.vltava("balancer", "pause")
    assert_refused(brokers, 3, "the balancer is paused")
    brokers.vltava("balancer", "resume")

    store_secret(brokers, "admin", {"username": "admin", "password": "outdated"})
    assert_refused(brokers, 3, "cannot authenticate")
    passed, log = run_rendered_hook(brokers, "vltava-drain", 5)
    assert passed, f"an update that keeps the size must not depend on the brokers: {log}"
    store_secret(brokers, "admin", {"username": "admin", "password": PASSWORD})
    load.check()


def test_a_scale_in_drains_and_unregisters(brokers, load):
    scale(3)
    assert_scaled_in(brokers)
    load.check()


def test_a_scale_out_with_the_old_volumes_is_filled(brokers, load):
    assert len(get("pvc", "--namespace", NAMESPACE)["items"]) == 5
    scale(5)
    wait_filled(brokers)
    load.check()


def test_an_abandoned_scale_in_is_undone(brokers, load):
    # Helm's timeout would also apply to deleting the previous Job.
    brokers.kubectl("delete", "job", "vltava-drain", "--ignore-not-found")
    with pytest.raises(CommandFailed, match="vltava-drain"):
        scale(3, timeout=1)
    wait_for("the drain", lambda: conditions(brokers)[4] == "draining")
    scale(5)
    wait_active(brokers, 5)
    wait_filled(brokers)
    load.check()


def test_a_rollback_to_fewer_brokers_drains(brokers, load):
    history = json.loads(run("helm", "history", "vltava", "--namespace", NAMESPACE, "--output=json"))
    # Helm keeps ten revisions. The last scale-in that succeeded is the fourth from the end.
    revision = str(history[-4]["revision"])
    run("helm", "rollback", "vltava", revision, "--namespace", NAMESPACE, f"--timeout={TIMEOUT}s")
    assert_scaled_in(brokers)
    load.check()
