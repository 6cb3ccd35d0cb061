"""Which pod deletions deploy/k8s/rollout-policy.yaml refuses. tests/kubernetes runs it on Kubernetes."""

import functools
from pathlib import Path

import celpy
import kubernetes_validate
import pytest
import yaml
from celpy import celtypes

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
POLICY, BINDING = yaml.safe_load_all((DEPLOY / "k8s/rollout-policy.yaml").read_text())
STATEFUL_SET = yaml.safe_load((DEPLOY / "k8s/statefulset.yaml").read_text())
CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"


@functools.cache
def compiled(expression):
    environment = celpy.Environment()
    return environment.program(environment.compile(expression))


def pod_status(state):
    """The Ready condition dates from the pod's creation, unless the broker has been ready since."""
    created, started, later = (f"2026-01-01T00:00:0{second}Z" for second in range(3))
    scheduled = {"type": "PodScheduled", "status": "True", "lastTransitionTime": created}
    if state == "p":
        return {"conditions": [scheduled]}
    ready = {"type": "Ready", "status": str(state == "+"), "lastTransitionTime": created if state == "s" else later}
    running = {"running": {"startedAt": started}}
    broker = {"waiting": {"reason": "CrashLoopBackOff"}} if state == "-" else running
    return {"conditions": [scheduled, ready],
            "containerStatuses": [{"name": "sidecar", "state": running}, {"name": "broker", "state": broker}]}


def is_refused(pods, ordinal, replicas=3, user=CONTROLLER, owner="set", counted=None, **metadata):
    """`pods` has a character for each ordinal: + is ready, s is running and has not been ready yet, u is running and no
    longer ready, - has crashed, p is pending, and _ is missing. `counted` is what the StatefulSet's status last saw."""
    counted = counted or pods
    status = {"replicas": len(counted) - counted.count("_")}
    if "+" in counted:
        # The API omits a zero.
        status["readyReplicas"] = counted.count("+")
    inputs = celpy.json_to_cel({
        "request": {"userInfo": {"username": user}},
        "params": {"metadata": {"uid": "set", **metadata}, "spec": {"replicas": replicas}, "status": status},
        "oldObject": {
            "metadata": {"ownerReferences": [{"uid": owner}], "labels": {"apps.kubernetes.io/pod-index": str(ordinal)}},
            "status": pod_status(pods[ordinal]),
        },
    })

    def evaluate(rule):
        return compiled(rule["expression"]).evaluate(inputs)

    if not all(map(evaluate, POLICY["spec"]["matchConditions"])):
        return False
    variables = {celtypes.StringType(one["name"]): evaluate(one) for one in POLICY["spec"]["variables"]}
    inputs[celtypes.StringType("variables")] = celtypes.MapType(variables)
    return not all(map(evaluate, POLICY["spec"]["validations"]))


@pytest.mark.parametrize("pods", ["-++", "+-+", "_++", "--+", "s++", "-++++"])
@pytest.mark.parametrize("user", [CONTROLLER, "system:kube-controller-manager"])
def test_an_update_stops_no_ready_broker_while_another_is_down(pods, user):
    assert is_refused(pods, 2, user=user)


@pytest.mark.parametrize("pods", ["-+s", "-+u", "_+s", "+ss", "sss", "uuu", "-+s++"])
def test_an_update_stops_no_unready_voter_while_another_is_unready(pods):
    assert is_refused(pods, 2)


def test_a_pod_that_has_just_turned_unready_is_not_taken_for_the_only_unready_one():
    assert is_refused("-+u", 2, counted="-++")


@pytest.mark.parametrize(("pods", "ordinal"), [("+++", 2), ("+++", 0), ("++s", 2), ("s++", 0), ("s", 0), ("u", 0)])
def test_an_update_replaces_a_pod_if_all_others_are_ready(pods, ordinal):
    assert not is_refused(pods, ordinal, replicas=len(pods))


@pytest.mark.parametrize("pods", ["++-", "-+-", "---", "ppp", "ss-"])
def test_an_update_replaces_a_broker_that_is_not_running(pods):
    assert not is_refused(pods, 2)


@pytest.mark.parametrize("case", [
    {"user": "admin"}, {"replicas": 0}, {"replicas": 2}, {"owner": "another"},
    {"deletionTimestamp": "2026-01-01T00:00:00Z"},
])
@pytest.mark.parametrize("pods", ["-++", "sss"])
def test_operators_scaling_and_uninstalling_are_not_held_up(pods, case):
    assert not is_refused(pods, 2, **case)


@pytest.mark.parametrize("version", ["1.30", "1.34"])
def test_the_policy_follows_the_schema(version):
    for resource in (POLICY, BINDING):
        kubernetes_validate.validate(resource, version, strict=True)


def test_the_policy_is_enforced_on_the_pods_of_the_manifests_and_of_the_chart():
    assert BINDING["spec"]["policyName"] == POLICY["metadata"]["name"]
    assert BINDING["spec"]["validationActions"] == ["Deny"]
    selected = POLICY["spec"]["matchConstraints"]["objectSelector"]["matchLabels"]
    assert selected.items() <= STATEFUL_SET["spec"]["template"]["metadata"]["labels"].items()
    assert STATEFUL_SET["spec"]["template"]["spec"]["containers"][0]["name"] == "broker"
    chart = (DEPLOY / "helm/vltava/templates/_names.tpl").read_text().splitlines()
    assert all(f"{label}: {value}" in chart for label, value in selected.items())


def test_pods_start_together_and_a_deleted_one_gets_the_new_template():
    assert STATEFUL_SET["spec"]["podManagementPolicy"] == "Parallel"
    assert STATEFUL_SET["spec"]["updateStrategy"]["rollingUpdate"] == {"partition": 0}
