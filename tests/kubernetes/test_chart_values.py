"""What the chart makes of its values. These tests start no cluster."""

import pytest
import yaml
from chart import CHART, render
from commands import CommandFailed, run
from images import DEPLOY

TEXT = 'a: "b" \\ {{ .Release.Name }} $(POD_NAME) # č\n---\nnode.id=7'


def pod(resources):
    return resources["StatefulSet/vltava"]["spec"]["template"]


def test_lint():
    assert "0 chart(s) failed" in run("helm", "lint", "--strict", CHART)


@pytest.mark.parametrize(("values", "message"), [
    ({"replica": 3}, "not allowed.*\n  replica: "),
    ({"replicas": 0}, "/replicas"),
    ({"replicas": "three"}, "/replicas"),
    ({"replicas": 2}, "must be at least voters"),
    ({"voters": 2}, "/voters"),
    ({"scaling": {"hooks": "no"}}, "/scaling/hooks"),
    ({"rack": {"nodeLabel": "$(NODE_NAME)"}}, "/rack/nodeLabel"),
    ({"rack": {"fromNode": True}, "config": {"broker.rack": "a"}}, "broker.rack is set by the chart"),
    ({"rack": {"followerFetching": True}}, "needs rack.fromNode"),
    ({"storage": {"size": "20 GB"}}, "/storage/size"),
    ({"image": {"tag": "a\nb: c"}}, "/image/tag"),
    ({"tls": {"secretName": "a: b"}}, "/tls/secretName"),
    ({"tls": {"combinedKey": "both.pem"}}, "needs tls.secretName"),
    ({"tieredStorage": {"url": "file:///data"}}, "/tieredStorage/url"),
    ({"tieredStorage": {"url": "s3://logs"}}, "needs tieredStorage.secretName"),
    ({"tieredStorage": {"secretName": "keys"}}, "needs tieredStorage.url"),
    ({"tieredStorage": {"url": "az://logs", "secretName": "keys"}}, "azureAccount"),
    ({"tieredStorage": {"url": "gs://logs", "secretName": "keys", "instanceCredentials": True}}, "cannot be combined"),
    ({"serviceAccountName": "a: b"}, "/serviceAccountName"),
    ({"podLabels": {"app.kubernetes.io/name": "other"}}, "is set by the chart"),
    ({"external": {"type": "Ingress"}}, "/external/type"),
    ({"external": {"host": "$(POD_NAME),X://a"}}, "/external/host"),
    ({"console": {"enabled": "false"}}, "/console/enabled"),
    ({"console": {"hosts": ["https://console.example"]}}, "/console/hosts/0"),
    ({"config": {"listeners": "PLAINTEXT://:1"}}, "listeners is set by the chart"),
    ({"config": {"a=b\nnode.id": "1"}}, "is not the name of a broker setting"),
    ({"config": {"log": {"retention": 1}}}, "/config/log"),
    # Helm would round this number.
    ({"config": {"log.retention.ms": 2**63 - 1}}, "/config/log.retention.ms"),
])
def test_a_bad_value_is_named(values, message):
    with pytest.raises(CommandFailed, match=message):
        render(values)


@pytest.mark.parametrize("release", ["1st", "a.b", "a" * 44])
def test_a_release_name_that_cannot_name_a_service_is_refused(release):
    with pytest.raises(CommandFailed, match="must start with a letter"):
        render({}, release)


def test_text_stays_text():
    resources = render({
        "podAnnotations": {"note": TEXT}, "nodeSelector": {"disk": "true"}, "tls": {"secretName": "123"},
        "external": {"enabled": True, "authentication": "none", "annotations": {"note": TEXT}},
    })
    assert pod(resources)["metadata"]["annotations"]["note"] == TEXT
    assert pod(resources)["spec"]["nodeSelector"] == {"disk": "true"}
    assert pod(resources)["spec"]["volumes"][1]["secret"]["secretName"] == "123"
    assert resources["Service/vltava-2-external"]["metadata"]["annotations"] == {"note": TEXT}


def test_settings_keep_their_values():
    config = {"broker.rack": "a\\b\nnode.id=7", "log.retention.bytes": 10**12, "auto.create.topics.enable": False,
              "min.insync.replicas": 1}
    lines = render({"config": config})["ConfigMap/vltava"]["data"]["server.properties"].splitlines()
    assert {r"broker.rack=a\\b\nnode.id=7", "log.retention.bytes=1000000000000", "auto.create.topics.enable=false",
            "min.insync.replicas=1"} <= set(lines)


def test_the_keys_of_tiered_storage_come_from_a_secret():
    tiered = {"url": "s3://logs/a", "endpoint": "http://127.0.0.1:1", "secretName": "keys"}
    resources = render({"tieredStorage": tiered})
    spec = pod(resources)["spec"]
    volume, mount = spec["volumes"][-1], spec["containers"][0]["volumeMounts"][-1]
    assert (volume["name"], volume["secret"]["secretName"]) == (mount["name"], "keys")
    lines = resources["ConfigMap/vltava"]["data"]["server.properties"].splitlines()
    assert [line.removeprefix("vltava.remote.storage.") for line in lines if "remote" in line] == [
        "remote.log.storage.system.enable=true", f"access.key.id=${{directory:{mount['mountPath']}:accessKeyId}}",
        "endpoint=http://127.0.0.1:1", "region=us-east-1",
        f"secret.access.key=${{directory:{mount['mountPath']}:secretAccessKey}}", "url=s3://logs/a",
    ]
    # An upgrade with --reuse-values has no defaults for new values.
    assert render({"tieredStorage": None}) == render({})


@pytest.mark.parametrize(("tiered", "expected"), [
    ({"url": "gs://logs", "secretName": "keys"},
     ["gcs.service.account.key=${directory:/etc/vltava/tiered-storage:serviceAccountKey}"]),
    ({"url": "az://logs", "azureAccount": "company", "secretName": "keys"},
     ["azure.account.key=${directory:/etc/vltava/tiered-storage:accountKey}", "azure.account.name=company"]),
    ({"url": "s3://logs", "instanceCredentials": True}, ["instance.credentials.enable=true"]),
])
def test_each_store_gets_its_own_credentials(tiered, expected):
    lines = render({"tieredStorage": tiered})["ConfigMap/vltava"]["data"]["server.properties"].splitlines()
    settings = [line.removeprefix("vltava.remote.storage.") for line in lines if line.startswith("vltava.remote.")]
    assert settings == [*expected, "region=us-east-1", f"url={tiered['url']}"]


def test_pods_can_have_a_cloud_identity():
    template = pod(render({"serviceAccountName": "brokers", "podLabels": {"azure.workload.identity/use": "true"}}))
    assert template["spec"]["serviceAccountName"] == "brokers"
    assert template["metadata"]["labels"]["azure.workload.identity/use"] == "true"
    assert "serviceAccountName" not in pod(render({}))["spec"]


def test_only_a_change_that_brokers_read_at_start_restarts_them():
    external = {"enabled": True, "authentication": "none"}
    before = pod(render({"external": external}))
    assert pod(render({"external": external, "replicas": 5})) == before
    assert pod(render({"external": {**external, "nodePort": 31000}})) != before
    assert pod(render({"external": external, "config": {"num.partitions": 2}})) != before


def hooks(values):
    return {name: one for name, one in render(values).items() if name.startswith("Job/")}


def test_without_lookup_every_update_has_the_hooks():
    events = {name: job["metadata"]["annotations"]["helm.sh/hook"] for name, job in hooks({}).items()}
    assert events == {"Job/vltava-drain": "pre-upgrade,pre-rollback",
                      "Job/vltava-unregister": "post-upgrade,post-rollback"}
    # An upgrade with --reuse-values has no defaults for new values.
    assert render({"scaling": None, "rack": None}) == render({})


@pytest.mark.parametrize("values", [{"scaling": {"hooks": False}}, {"image": {"tag": "0.1.2"}}])
def test_the_hooks_are_left_out(values):
    assert not hooks(values)


def test_a_hook_needs_nothing_from_the_release_and_is_no_broker():
    resources = render({"tls": {"secretName": "tls"}, "sasl": {"secretName": "admin"}, "rack": {"fromNode": True},
                        "scaling": {"podLabels": {"app.kubernetes.io/name": "vltava", "team": "a"}}})
    template = resources["Job/vltava-drain"]["spec"]["template"]
    labels, spec = template["metadata"]["labels"], template["spec"]
    assert labels["team"] == "a"
    assert not resources["Service/vltava"]["spec"]["selector"].items() <= labels.items()
    assert "serviceAccountName" not in spec and not spec["automountServiceAccountToken"]
    assert all("downwardAPI" in volume or volume["secret"]["optional"] for volume in spec["volumes"])
    assert spec["containers"][0]["env"][0]["valueFrom"]["configMapKeyRef"]["optional"]


def test_only_the_init_container_may_read_nodes():
    assert not [name for name in render({}) if "Role" in name or "ServiceAccount" in name]
    resources = render({"rack": {"fromNode": True}})
    assert resources["ClusterRole/vltava-rack:default:vltava"]["rules"] == [
        {"apiGroups": [""], "resources": ["nodes"], "verbs": ["get"]}]
    spec = pod(resources)["spec"]
    assert not spec["automountServiceAccountToken"]
    [token] = [volume["name"] for volume in spec["volumes"] if "projected" in volume]
    assert token in [mount["name"] for mount in spec["initContainers"][0]["volumeMounts"]]
    assert token not in [mount["name"] for mount in spec["containers"][0]["volumeMounts"]]


def test_follower_fetching_sets_the_selector():
    def settings(**rack):
        resources = render({"rack": {"fromNode": True, **rack}})
        return set(resources["ConfigMap/vltava"]["data"]["server.properties"].splitlines())

    assert settings(followerFetching=True) - settings() == {
        "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"}


def test_the_rack_uses_an_existing_account_or_role():
    resources = render({"rack": {"fromNode": True}, "serviceAccountName": "brokers"})
    assert "ServiceAccount/vltava" not in resources
    assert resources["ClusterRoleBinding/vltava-rack:default:vltava"]["subjects"][0]["name"] == "brokers"
    assert not [name for name in render({"rack": {"fromNode": True, "createRole": False}}) if "Role" in name]


def test_the_chart_and_the_manifests_run_a_broker_alike():
    ours = pod(render({}))["spec"]
    theirs = yaml.safe_load((DEPLOY / "k8s/statefulset.yaml").read_text())["spec"]["template"]["spec"]
    for key in ("terminationGracePeriodSeconds", "securityContext", "enableServiceLinks"):
        assert ours[key] == theirs[key]
    for key in ("startupProbe", "livenessProbe", "readinessProbe", "resources", "securityContext", "imagePullPolicy"):
        assert ours["containers"][0][key] == theirs["containers"][0][key]
