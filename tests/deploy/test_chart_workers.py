"""The Connect workers of the Helm chart: what it renders, and its settings on local processes."""

import json
import subprocess
import urllib.error
import urllib.request
from base64 import b64encode

import pytest
import yaml
from test_chart_schema import HELM, ROOT

from harness import certificates
from harness.processes import binary, free_ports, wait_for
from harness.secure import SecureCluster

CHART = ROOT / "deploy/helm/vltava"
SECURED = {
    "tls": {"secretName": "tls"}, "sasl": {"secretName": "admin"},
    "connect": {"enabled": True, "saslSecretName": "worker", "usersSecretName": "users", "secretName": "databases"},
}


def helm(values, *options, chart=CHART, release="vltava"):
    command = [HELM, "template", release, chart, *options, "--values", "-"]
    return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True, check=False)


def render(values, *options, **where):
    done = helm(values, *options, **where)
    assert done.returncode == 0, done.stderr
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(done.stdout) if one}


def test_workers_are_off_by_default_and_leave_the_brokers_alone():
    without, with_workers = render({}), render({"connect": {"enabled": True}})
    assert {name: with_workers[name] for name in without} == without
    added = {f"{kind}/vltava-connect" for kind in ("ConfigMap", "Service", "Deployment")}
    assert with_workers.keys() - without.keys() == added
    labels = with_workers["Deployment/vltava-connect"]["spec"]["template"]["metadata"]["labels"]
    selecting = [name for name, one in with_workers.items()
                 if one["kind"] == "Service" and one["spec"]["selector"].items() <= labels.items()]
    assert selecting == ["Service/vltava-connect"]


def test_the_console_finds_the_workers():
    settings = render({"connect": {"enabled": True}, "console": {"enabled": True}})["ConfigMap/vltava"]["data"]
    assert "vltava.console.connect.url=http://vltava-connect:8083\n" in settings["server.properties"]


def test_a_worker_gets_neither_the_brokers_key_nor_the_super_user():
    volumes = render(SECURED)["Deployment/vltava-connect"]["spec"]["template"]["spec"]["volumes"]
    secrets = {one["secret"]["secretName"]: one["secret"].get("items") for one in volumes if "secret" in one}
    assert secrets == {"databases": None, "users": None, "worker": None, "tls": [{"key": "ca.crt", "path": "ca.crt"}]}


@pytest.mark.parametrize(("values", "connect", "message"), [
    ({}, {"replicas": -1}, "replicas"),
    ({}, {"config": {"listeners": "http://:1"}}, "listeners is set by the chart"),
    ({}, {"config": {"a=b\ngroup.id": "1"}}, "is not the name of a worker setting"),
    ({}, {"podLabels": {"app.kubernetes.io/name": "vltava"}}, "is set by the chart"),
    (SECURED, {"usersSecretName": "users"}, "connect.saslSecretName need each other"),
    (SECURED, {"saslSecretName": "worker"}, "need connect.usersSecretName"),
])
def test_unusable_values_are_refused(values, connect, message):
    done = helm(values | {"connect": {"enabled": True, **connect}})
    assert done.returncode == 1 and message in done.stderr, done.stderr


@pytest.mark.long
def test_a_worker_runs_with_the_rendered_settings(tmp_path, request):
    user = "SCRAM-SHA-512=[name=worker,password=secret]"
    cluster = SecureCluster(tmp_path / "cluster", vltava_scram_initial_users=user)
    request.addfinalizer(cluster.destroy)
    cluster.start()
    (port,) = free_ports(1)
    text = render(SECURED | {"replicas": 1, "voters": 1})["ConfigMap/vltava-connect"]["data"]["worker.properties"]
    for old, new in {"/etc/vltava": str(tmp_path), "vltava.default.svc:9092": cluster.bootstrap,
                     "0.0.0.0:8083": f"127.0.0.1:{port}"}.items():
        text = text.replace(old, new)
    files = {"worker.properties": text, "sasl/username": "worker", "sasl/password": "secret", "users/users": "ops=pw",
             "connect/password": "unused", "tls/ca.crt": certificates.shared().certificate.read_text()}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(content)
    command = [binary(), "connect-distributed", tmp_path / "worker.properties"]
    worker = subprocess.Popen(command, env={"POD_IP": "127.0.0.1"})
    request.addfinalizer(lambda: (worker.kill(), worker.wait()))

    def get(path, **headers):
        url = f"http://127.0.0.1:{port}{path}"
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers)) as response:
            return json.load(response)

    wait_for("the readiness probe", lambda: get("/health"), 120)
    login = f"Basic {b64encode(b'ops:pw').decode()}"
    assert get("/connectors", Host="vltava-connect.default.svc:8083", Authorization=login) == []
    with pytest.raises(urllib.error.HTTPError, match="401"):
        get("/connectors")
