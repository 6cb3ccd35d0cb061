"""The values that a parent chart, a platform or a company's policy asks for."""

import json
import re
import shutil
import subprocess
import time
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from chart_pods import Pods
from test_chart_schema import HELM, ROOT
from test_chart_workers import CHART, helm, render
from test_kubernetes import VERSIONS

from harness.commands import run_vltava
from harness.processes import wait_for

ALL_PODS = {"connect": {"enabled": True}, "rack": {"fromNode": True},
            "provisioning": {"enabled": True, "file": "topics: []"}}
MONITORED = {"metrics": {"serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}}}
OPENSHIFT = "--api-versions=security.openshift.io/v1"
SINGLE = {"replicas": 1, "voters": 1}
BY_ADDRESS = {"enabled": True, "type": "LoadBalancer", "authentication": "none",
              "loadBalancerIPs": [f"192.0.2.{host}" for host in range(10, 14)]}
LOGINS = {"admin": {"username": "admin", "password": "a, b] \\ c", "controller-password": "d\\e; f"}}


def templates(resources):
    return {name: one["spec"]["template"] for name, one in resources.items() if "template" in one.get("spec", {})}


def test_two_dependencies_of_one_release_stay_apart_and_take_the_global_values(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts/vltava")
    dependencies = [{"name": "vltava", "version": "*", "alias": alias, "condition": f"{alias}.enabled"}
                    for alias in ("first", "second", "third")]
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
    (tmp_path / "Chart.yaml").write_text(json.dumps(parent))
    resources = render({
        "global": {"imageRegistry": "mirror.example", "imagePullSecrets": ["a", {"name": "b"}], "other": 1,
                   "defaultStorageClass": "fast"},
        "first": {"enabled": True, "nameOverride": "kafka", "image": {"pullSecrets": ["a"]}, **ALL_PODS},
        "second": {"fullnameOverride": "events", "image": {"repository": "own.example/vltava"},
                   "storage": {"className": "slow"}},
        "third": {"enabled": False},
    }, chart=tmp_path, release="shop")
    pods = templates(resources)
    first, second = "StatefulSet/shop-kafka", "StatefulSet/events"
    for service, owner in (("shop-kafka", first), ("events-headless", second)):
        selector = resources[f"Service/{service}"]["spec"]["selector"]
        assert [name for name, pod in pods.items() if selector.items() <= pod["metadata"]["labels"].items()] == [owner]
    assert {name for name in resources if name.startswith("StatefulSet/")} == {first, second}
    assert pods[first]["spec"]["imagePullSecrets"] == [{"name": "a"}, {"name": "b"}]
    assert {pod["spec"]["containers"][0]["image"] for name, pod in pods.items() if "kafka" in name} == {
        "mirror.example/vltava:latest"}
    assert pods[second]["spec"]["containers"][0]["image"] == "own.example/vltava:latest"
    claims = [resources[name]["spec"]["volumeClaimTemplates"][0]["spec"] for name in (first, second)]
    assert [claim.get("storageClassName") for claim in claims] == ["fast", "slow"]


@pytest.mark.parametrize(("values", "image"), [
    ({"useGlobal": True}, "mirror.example/vltava:latest"), ({"useGlobal": False, "nameOverride": "a"}, "vltava:latest"),
    ({"enabled": True}, "mirror.example/vltava:latest"),
])
def test_a_value_decides_whether_global_applies(values, image):
    pods = templates(render(values | {"global": {"imageRegistry": "mirror.example"}}))
    assert {pod["spec"]["containers"][0]["image"] for pod in pods.values()} == {image}


@pytest.mark.parametrize(("version", "label"), [
    ("0.1.5+4fda46fd8c4e", "vltava-0.1.5_4fda46fd8c4e"), (f"0.1.5+{'a' * 49}.b", f"vltava-0.1.5_{'a' * 49}"),
])
def test_a_version_from_flux_gives_a_valid_label(version, label, tmp_path):
    subprocess.run([HELM, "package", CHART, "--version", version, "--destination", tmp_path], check=True)
    resources = render(ALL_PODS | MONITORED, chart=tmp_path / f"vltava-{version}.tgz")
    assert {one["metadata"]["labels"]["helm.sh/chart"] for one in resources.values()} == {label}
    assert templates(resources) == templates(render(ALL_PODS | MONITORED))


def test_the_https_port_of_the_console_is_reachable():
    resources = render({"console": {"enabled": True}, "networkPolicy": {"enabled": True},
                        "config": {"vltava.console.https.listener": "0.0.0.0:9645"}})
    assert {"name": "https", "port": 9645} in resources["Service/vltava-console"]["spec"]["ports"]
    assert any({"port": 9645} in rule["ports"] for rule in resources["NetworkPolicy/vltava"]["spec"]["ingress"])


@pytest.mark.parametrize(("adapt", "options", "has_ids"), [
    ("auto", [OPENSHIFT], False), ("force", [], False), ("disabled", [OPENSHIFT], True),
])
def test_openshift_assigns_the_ids_of_every_pod(adapt, options, has_ids):
    values = ALL_PODS | {"global": {"compatibility": {"openshift": {"adaptSecurityContext": adapt}}},
                         "containerSecurityContext": {"enabled": True, "runAsUser": 1001}}
    for pod in templates(render(values, *options)).values():
        assert bool(re.search(r'"(runAsUser|runAsGroup|fsGroup)"', json.dumps(pod))) == has_ids
        assert pod["spec"]["securityContext"]["runAsNonRoot"]


def test_a_policy_reaches_every_pod_and_all_follows_the_schema():
    resources = render(ALL_PODS | {
        "commonLabels": {"owner": "{{ .Release.Name }}"}, "priorityClassName": "high", "external": BY_ADDRESS,
        "podSecurityContext": {"fsGroup": 1000680000, "runAsGroup": None},
        "containerSecurityContext": {"readOnlyRootFilesystem": False},
        "networkPolicy": {"enabled": True, "allowExternal": False, "allowExternalEgress": False},
        "extraEnvVars": [{"name": "TZ", "value": "UTC"}], "extraEnvVarsSecret": "{{ .Release.Name }}-settings",
        "extraVolumes": [{"name": "tmp", "emptyDir": {}}], "extraVolumeMounts": [{"name": "tmp", "mountPath": "/tmp"}],
    })
    for resource in resources.values():
        assert resource["metadata"]["labels"]["owner"] == "vltava"
        kubernetes_validate.validate(resource, VERSIONS[0], strict=True)
    for pod in templates(resources).values():
        spec = pod["spec"]
        assert (pod["metadata"]["labels"]["owner"], spec["priorityClassName"]) == ("vltava", "high")
        assert spec["securityContext"]["fsGroup"] == 1000680000 and "runAsGroup" not in spec["securityContext"]
        for container in spec["containers"] + spec.get("initContainers", []):
            assert container["securityContext"] == {"readOnlyRootFilesystem": False, "allowPrivilegeEscalation": False,
                                                    "capabilities": {"drop": ["ALL"]}}
    spec = templates(resources)["StatefulSet/vltava"]["spec"]
    [broker] = spec["containers"]
    assert broker["envFrom"] == [{"secretRef": {"name": "vltava-settings"}}]
    assert [items[-1]["name"] for items in (broker["env"], broker["volumeMounts"], spec["volumes"])] == [
        "TZ", "tmp", "tmp"]


@pytest.mark.parametrize(("persistence", "volume"), [
    ({"enabled": False}, {"emptyDir": {}}),
    ({"existingClaim": "kept"}, {"persistentVolumeClaim": {"claimName": "kept"}}),
])
def test_the_data_needs_no_claim_template(persistence, volume):
    spec = render(SINGLE | {"persistence": persistence})["StatefulSet/vltava"]["spec"]
    assert "volumeClaimTemplates" not in spec
    assert {"name": "data", **volume} in spec["template"]["spec"]["volumes"]


@pytest.mark.parametrize(("values", "message"), [
    ({"persistence": {"existingClaim": "kept"}}, "data-vltava-0, data-vltava-1"),
    ({"persistence": {"enabled": False}, "voters": 1}, "several brokers need 3 or 5 voters"),
    ({"persistence": {"enabled": False, "existingClaim": "kept"}}, "needs persistence.enabled=true"),
    ({"persistence": {"enabled": False}, "storage": {"journalSize": "1Gi"}}, "journalSize cannot be combined"),
    ({"external": BY_ADDRESS, "replicas": 5}, "each of the 5 brokers, and has 4"),
    ({"external": BY_ADDRESS | {"domain": "kafka.example"}}, "or instead external.loadBalancerIPs"),
    ({"external": BY_ADDRESS | {"type": "NodePort"}}, "needs external.type=LoadBalancer"),
    ({"extraEnvVars": [{"name": "KAFKA_CFG_LOG_DIRS", "value": "/tmp"}]}, "KAFKA_CFG_LOG_DIRS is set by the chart"),
    ({"commonLabels": {"app.kubernetes.io/name": "kafka"}}, "is set by the chart"),
    ({"metrics": {"prometheusRule": {"enabled": True}}}, "needs metrics.serviceMonitor.enabled"),
    ({"networkPolicy": {"enabled": True, "ingressPodMatchLabels": {"a": "b"}}}, "allowExternal=false"),
    ({"provisioning": {"enabled": True}}, "needs provisioning.file"),
])
def test_what_cannot_work_is_refused(values, message):
    done = helm(values)
    assert done.returncode == 1 and message in done.stderr, done.stderr


def test_each_broker_advertises_its_load_balancer_and_spare_addresses_restart_none(tmp_path):
    external = BY_ADDRESS | {"annotations": {"pool": "a"}, "loadBalancerAnnotations": [{"n": n} for n in "0123"]}
    resources = render({"external": external})
    services = [one for name, one in resources.items() if name.endswith("-external")]
    assert [one["spec"]["loadBalancerIP"] for one in services] == BY_ADDRESS["loadBalancerIPs"][:3]
    assert services[2]["metadata"]["annotations"] == {"pool": "a", "n": "2"}
    assert "EXTERNAL://192.0.2.12:9094" in Pods(resources, tmp_path, {}).check(2)
    pod = templates(resources)["StatefulSet/vltava"]
    assert templates(render({"external": external, "replicas": 4}))["StatefulSet/vltava"] == pod
    named = external | {"loadBalancerNames": ["a.example", "b.example", "c.example"]}
    assert templates(render({"external": named}))["StatefulSet/vltava"] != pod


def selects(selector, labels):
    return (selector.get("matchLabels", {}).items() <= labels.items()
            and all(labels.get(one["key"]) in one["values"] for one in selector.get("matchExpressions", [])))


@pytest.mark.parametrize("is_open", [True, False])
def test_the_network_policy_admits_only_brokers_as_nodes(is_open):
    resources = render(ALL_PODS | {"networkPolicy": {"enabled": True, "allowExternal": is_open},
                                   "console": {"enabled": True}})
    pods = {name: pod["metadata"]["labels"] for name, pod in templates(resources).items()}
    for labels in pods.values():
        assert len([one for one in resources.values()
                    if one["kind"] == "NetworkPolicy" and selects(one["spec"]["podSelector"], labels)]) == 1
    pods |= {"client": {"vltava-client": "true"}, "stranger": {}}
    admitted = {port["port"]: {name for name, labels in pods.items() if "from" not in rule
                               or any(selects(peer["podSelector"], labels) for peer in rule["from"])}
                for rule in resources["NetworkPolicy/vltava"]["spec"]["ingress"] for port in rule["ports"]}
    clients = pods.keys() - (set() if is_open else {"stranger"})
    assert admitted == {9093: {"StatefulSet/vltava"}, 9092: clients, 8081: clients, 9644: clients}


def test_with_acls_the_brokers_and_the_service_monitor_share_a_token():
    def token_of(resources):
        """The Secret and its entry, on which both must agree."""
        pod = templates(resources)["StatefulSet/vltava"]["spec"]
        [broker] = pod["containers"]
        [file] = [Path(one["value"]) for one in broker["env"] if one["name"] == "VLTAVA_METRICS_TOKEN_FILE"]
        [mount] = [one["name"] for one in broker["volumeMounts"] if one["mountPath"] == str(file.parent)]
        [secret] = [one["secret"]["secretName"] for one in pod["volumes"] if one["name"] == mount]
        [endpoint] = resources["ServiceMonitor/vltava"]["spec"]["endpoints"]
        assert endpoint["authorization"] == {"credentials": {"name": secret, "key": file.name}}
        return secret, file.name

    monitor = {"serviceMonitor": {"enabled": True, "namespace": "monitoring"}}
    values = {"sasl": {"secretName": "admin"}, "metrics": monitor}
    assert token_of(render(values)) == ("vltava-metrics", "token")
    secrets = [one for one in yaml.safe_load_all(helm(values).stdout) if one and one["kind"] == "Secret"]
    assert {one["metadata"]["namespace"] for one in secrets} == {"default", "monitoring"}
    assert secrets[0]["data"] == secrets[1]["data"] != render(values)["Secret/vltava-metrics"]["data"]

    named = render(values | {"metrics": monitor | {"tokenSecretName": "mine"}})
    assert token_of(named) == ("mine", "token") and "Secret/vltava-metrics" not in named
    assert "Secret/vltava-metrics" not in render({"metrics": monitor})


def test_the_chart_has_a_copy_of_the_alerts():
    """A link would break in a copy of the chart, and in a checkout on Windows."""
    assert not [path for path in CHART.rglob("*") if path.is_symlink()]
    source, copy = ROOT / "deploy/compose/prometheus/alerts.yml", CHART / "files/alerts.yml"
    assert copy.read_text() == source.read_text(), f"run: cp {source} {copy}"


def test_the_packaged_chart_has_every_alert_for_its_own_cluster(tmp_path):
    subprocess.run([HELM, "package", CHART, "--destination", tmp_path], check=True)
    resources = render(MONITORED | {"console": {"enabled": True}}, chart=next(tmp_path.glob("*.tgz")))
    selector = resources["ServiceMonitor/vltava"]["spec"]["selector"]
    assert [name for name, one in resources.items()
            if one["kind"] == "Service" and selects(selector, one["metadata"]["labels"])] == ["Service/vltava-headless"]

    spec = resources["PrometheusRule/vltava"]["spec"]
    source = yaml.safe_load((ROOT / "deploy/compose/prometheus/alerts.yml").read_text())
    rules, originals = ([rule for group in one["groups"] for rule in group["rules"]] for one in (spec, source))
    scope = 'namespace="default",service="vltava-headless"'
    assert {rule["labels"].get("severity") for rule in rules} == {"critical", "warning"}
    none, missing = rules.pop(), rules.pop()
    assert (none["expr"], none["labels"]["severity"]) == (f"absent(up{{{scope}}})", "critical")
    assert (missing["alert"], missing["expr"]) == ("BrokersMissing", f"(count(up{{{scope}}}) or vector(0)) < 3")
    for rule, original in zip(rules, originals, strict=True):
        assert rule["expr"].replace(f"{{{scope}}}", "").replace(f"{scope},", "") == original["expr"]
        assert rule["expr"].count(scope) == len(re.findall(r"\bup\b|\bvltava_", original["expr"])) > 0
        labels = original["labels"] | {"namespace": "default", "service": "vltava-headless"}
        assert rule | {"expr": ""} == original | {"expr": "", "labels": labels}
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(spec))
    if shutil.which("promtool"):
        subprocess.run(["promtool", "check", "rules", tmp_path / "rules.yml"], check=True)


def test_the_job_destroys_only_by_a_value():
    file = {"topics": [{"name": "orders", "config": {"retention.ms": 604_800_000}}]}
    for is_allowed in (False, True):
        resources = render({"provisioning": {"enabled": True, "file": file, "allowDestructive": is_allowed}})
        arguments = templates(resources)["Job/vltava-provisioning"]["spec"]["containers"][0]["args"]
        assert ("--allow-destructive" in arguments) == is_allowed
    assert "retention.ms: 604800000\n" in resources["ConfigMap/vltava-provisioning"]["data"]["cluster.yaml"]


def test_the_job_has_credentials_for_a_registry_without_tls():
    resources = render({"sasl": {"secretName": "admin"}, "provisioning": {"enabled": True, "file": "schemas: []"}})
    assert "\\nbasic.auth.credentials.source=SASL_INHERIT\\n" in json.dumps(resources)


def as_user(pods, tmp_path, mechanism, user, password, *arguments, code=0):
    escaped = password.replace("\\", "\\\\")
    (tmp_path / "client").write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n"
                                     f"sasl.username={user}\nsasl.password={escaped}\n")
    done = run_vltava(*arguments, f"--bootstrap-server=127.0.0.1:{pods.ports[0]['9092']}", "--timeout=60",
                      "--command-config", tmp_path / "client", code=code)
    return done.stdout + done.stderr


@pytest.mark.long
def test_without_tls_or_volumes_nodes_log_in_and_a_rolling_update_keeps_the_records(tmp_path, request):
    plain = ('org.apache.kafka.common.security.plain.PlainLoginModule required '
             'user_app="${directory:/etc/vltava/sasl:app-password}";')
    resources = render({"sasl": {"secretName": "admin"}, "persistence": {"enabled": False}, "config": {
        "sasl.enabled.mechanisms": "SCRAM-SHA-512,PLAIN", "listener.name.internal.plain.sasl.jaas.config": plain}})
    pods = Pods(resources, tmp_path, {"admin": LOGINS["admin"] | {"app-password": "secret"}})
    request.addfinalizer(pods.destroy)
    admin = (pods, tmp_path, "SCRAM-SHA-512", "admin", LOGINS["admin"]["password"])
    for step in (pods.start, pods.wait_ready):
        for ordinal in range(3):
            step(ordinal)
    assert "CONTROLLER:SASL_PLAINTEXT" in pods.check()
    as_user(*admin, "topics", "create", "orders")
    as_user(*admin, "produce", "orders", "ahoj")
    as_user(pods, tmp_path, "PLAIN", "app", "secret", "brokers")
    node = (pods, tmp_path, "SCRAM-SHA-512", "vltava-node", LOGINS["admin"]["controller-password"])
    assert "authentication failed" in as_user(*node, "brokers", code=None).lower()
    assert "no broker is removed" in pods.run_job("vltava-drain").stdout

    probe = pods.stateful_set["spec"]["template"]["spec"]["containers"][0]["readinessProbe"]
    for ordinal in (2, 1, 0):
        pods.running[ordinal].terminate()
        pods.running[ordinal].wait(120)
        shutil.rmtree(pods.root(ordinal))
        pods.start(ordinal)
        pods.wait_ready(ordinal)
        time.sleep((probe["successThreshold"] - 1) * probe["periodSeconds"])
    assert "ahoj" in as_user(*admin, "consume", "orders")


@pytest.mark.long
def test_the_job_applies_its_file_to_a_starting_broker(tmp_path, request):
    def values(retention_ms, **more):
        file = {"topics": [{"name": "orders", "partitions": 2, "config": {"retention.ms": retention_ms}}],
                "users": [{"name": "shop", "password": {"env": "SHOP"}}],
                "acls": [{"principal": "shop", "operations": ["write"], "topic": "orders"}],
                "schemas": [{"subject": "notes-value", "schema": '"string"'}]}
        return SINGLE | {"sasl": {"secretName": "admin"},
                         "provisioning": {"enabled": True, "file": file, "extraEnvVarsSecret": "passwords", **more}}

    pods = Pods(render(values(604_800_000)), tmp_path, LOGINS | {"passwords": {"SHOP": "secret"}})
    request.addfinalizer(pods.destroy)
    pods.start(0)
    # Kubernetes repeats a Job that fails.
    wait_for("the Job", lambda: pods.run_job("vltava-provisioning", code=None).returncode == 0, 120, 1)
    as_user(pods, tmp_path, "SCRAM-SHA-512", "shop", "secret", "produce", "orders", "ahoj", "--partition=1")
    pods.resources = render(values(1000))
    assert "--allow-destructive" in pods.run_job("vltava-provisioning", code=1).stderr
    pods.resources = render(values(1000, allowDestructive=True))
    pods.run_job("vltava-provisioning")
