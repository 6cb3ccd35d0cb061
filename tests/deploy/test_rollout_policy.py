"""Which pod deletions deploy/k8s/rollout-policy.yaml refuses. tests/kubernetes runs it on Kubernetes."""

import functools
from pathlib import Path

import celpy
import kubernetes_validate
import pytest
import yaml

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
POLICY, BINDING = yaml.safe_load_all((DEPLOY / "k8s/rollout-policy.yaml").read_text())
STATEFUL_SET = yaml.safe_load((DEPLOY / "k8s/statefulset.yaml").read_text())
CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"


@functools.cache
def compiled(expression):
    environment = celpy.Environment()
    return environment.program(environment.compile(expression))


def is_refused(pods, ordinal, replicas=3, user=CONTROLLER, owner="set", **metadata):
    """`pods` has a character for each ordinal: + is ready, - is unready, and _ is missing."""
    status = {"replicas": len(pods) - pods.count("_")}
    if "+" in pods:
        # The API omits a zero.
        status["readyReplicas"] = pods.count("+")
    variables = celpy.json_to_cel({
        "request": {"userInfo": {"username": user}},
        "params": {"metadata": {"uid": "set", **metadata}, "spec": {"replicas": replicas}, "status": status},
        "oldObject": {
            "metadata": {"ownerReferences": [{"uid": owner}], "labels": {"apps.kubernetes.io/pod-index": str(ordinal)}},
            "status": {"conditions": [{"type": "PodScheduled", "status": "True"},
                                      {"type": "Ready", "status": str(pods[ordinal] == "+")}]},
        },
    })

    def hold(rules):
        return all(compiled(rule["expression"]).evaluate(variables) for rule in rules)

    return hold(POLICY["spec"]["matchConditions"]) and not hold(POLICY["spec"]["validations"])


@pytest.mark.parametrize(("pods", "ordinal"), [("-++", 2), ("+-+", 2), ("_++", 2), ("--+", 2), ("-++++", 2)])
@pytest.mark.parametrize("user", [CONTROLLER, "system:kube-controller-manager"])
def test_an_update_stops_no_ready_broker_while_another_is_down(pods, ordinal, user):
    assert is_refused(pods, ordinal, user=user)


@pytest.mark.parametrize(("pods", "ordinal"), [("+++", 2), ("+++", 0), ("++-", 2), ("---", 2)])
def test_an_update_replaces_an_unready_pod_or_any_pod_of_a_ready_cluster(pods, ordinal):
    assert not is_refused(pods, ordinal)


@pytest.mark.parametrize("case", [
    {"user": "admin"}, {"replicas": 0}, {"replicas": 2}, {"owner": "another"},
    {"deletionTimestamp": "2026-01-01T00:00:00Z"},
])
def test_operators_scaling_and_uninstalling_are_not_held_up(case):
    assert not is_refused("-++", 2, **case)


@pytest.mark.parametrize("version", ["1.30", "1.34"])
def test_the_policy_follows_the_schema(version):
    for resource in (POLICY, BINDING):
        kubernetes_validate.validate(resource, version, strict=True)


def test_the_policy_is_enforced_on_the_pods_of_the_manifests_and_of_the_chart():
    assert BINDING["spec"]["policyName"] == POLICY["metadata"]["name"]
    assert BINDING["spec"]["validationActions"] == ["Deny"]
    selected = POLICY["spec"]["matchConstraints"]["objectSelector"]["matchLabels"]
    assert selected.items() <= STATEFUL_SET["spec"]["template"]["metadata"]["labels"].items()
    chart = (DEPLOY / "helm/vltava/templates/_names.tpl").read_text().splitlines()
    assert all(f"{label}: {value}" in chart for label, value in selected.items())


def test_pods_start_together_and_a_deleted_one_gets_the_new_template():
    assert STATEFUL_SET["spec"]["podManagementPolicy"] == "Parallel"
    assert STATEFUL_SET["spec"]["updateStrategy"]["rollingUpdate"] == {"partition": 0}
