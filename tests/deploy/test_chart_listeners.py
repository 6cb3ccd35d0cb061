"""The chart's list of listeners: what it renders and refuses, and its settings on local processes."""

import json
import re
import subprocess
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from chart_pods import Pods
from test_chart_policies import LOGINS, SINGLE, templates
from test_chart_schema import HELM
from test_chart_workers import CHART, SECURED, helm, render
from test_kubernetes import VERSIONS

from harness import certificates
from harness.commands import run_vltava

STRIMZI = yaml.safe_load(Path(__file__).with_name("strimzi_values.yaml").read_text())
INTERNAL = {"name": "internal", "port": 9092}
CLOUD = {"name": "cloud", "port": 9095, "type": "LoadBalancer"}
TLS = {"tls": {"secretName": "tls"}}
SASL = {"sasl": {"secretName": "admin"}}
ACLS = {"sasl": {"acls": True}}
MUTUAL = INTERNAL | {"authentication": "certificate"}
DOMAIN = {"domain": "a.example"}


def tls_secret(authority, identity):
    return {"tls.key": identity.key.read_text(), "tls.crt": identity.certificate.read_text(),
            "both.pem": identity.key_store().read_text(), "ca.crt": authority.certificate.read_text()}


def secrets():
    brokers = tls_secret(certificates.shared(), certificates.shared().issue("chart"))
    return LOGINS | {"tls": brokers, "clients": brokers}


def second(**values):
    return {"listeners": [INTERNAL, {"name": "b", "port": 9095} | values]}


def test_the_released_values_are_two_entries_of_the_list():
    external = {"name": "external", "port": 9094, "type": "NodePort", "nodePort": 30092}
    assert render(SECURED | {"listeners": [INTERNAL, external]}) == render(SECURED | {"external": {"enabled": True}})


@pytest.mark.parametrize(("values", "message"), [
    (second(port=9093), "port 9093 is taken by the nodes; a new installation can change controllerPort"),
    (second(port=9092), "listeners[b]: the port 9092 is taken by listeners[internal]"),
    (second(name="controller"), "the name controller is taken by the chart"),
    (second(name="external") | {"external": {"enabled": True}}, "the name external is taken"),
    (second(type="NodePort", nodePort=30094) | {"external": {"enabled": True}}, "node port 30094 is taken"),
    (second(type="NodePort"), "needs nodePort"),
    (second(type="NodePort", nodePort=30000, brokerNodePorts=[30001]), "each of the 3 brokers, and has 1"),
    (second(domain="a.example"), "domain needs listeners[b].type=Ingress or LoadBalancer"),
    (second(type="Ingress", domain="a.example"), "needs TLS"),
    (second(type="Ingress") | TLS, "needs domain, or instead brokerHosts"),
    (second(tls=True), "needs tls.secretName"),
    (second(authentication="sasl"), "needs sasl.secretName"),
    (second(authentication="certificate", tlsSecretName="own"), "needs clientCaSecretName"),
    (second(clientCaSecretName="clients") | TLS, "needs authentication=certificate"),
    (second(saslMechanisms=["PLAIN"]), "needs authentication=sasl"),
    (second(authentification="sasl"), "authentification"),
    ({"listeners": [CLOUD]}, "needs an Internal listener"),
    ({"listeners": [INTERNAL | {"authentication": "none"}, CLOUD]} | SASL, "on which the chart's Jobs log in"),
    (ACLS, "on which the chart's Jobs log in"),
    ({"listeners": [MUTUAL | {"clientCaSecretName": "clients"}]} | TLS, "needs trustBrokerCa"),
    ({"listeners": [MUTUAL]} | TLS | ACLS, "set tls.subject"),
    ({"tls": {"secretName": "tls", "subject": "CN = vltava, O = Example"}}, "subject"),
    ({"listeners": [MUTUAL], "connect": {"enabled": True}} | TLS, "cannot log in with a certificate"),
    ({"listeners": [INTERNAL, CLOUD | DOMAIN], "external": {"enabled": True, "type": "LoadBalancer"} | DOMAIN},
     "external: the host vltava-0.a.example is taken by listeners[cloud]"),
    ({"listeners": [INTERNAL, *({"name": name, "port": port, "type": "Ingress"} | DOMAIN
                                for name, port in {"a": 9095, "b": 9096}.items())]} | TLS, "vltava.a.example is taken"),
    (second(type="Ingress", brokerHosts=["a", "b", "a"]) | TLS, "the host a is taken"),
    (second(type="LoadBalancer") | {"image": {"tag": "0.1.5"}}, "cannot discover load balancers"),
    (second(type="LoadBalancer") | {"networkPolicy": {"enabled": True, "allowExternalEgress": False}}, "extraEgress"),
    (second(type="LoadBalancer", advertisedPorts=[1, 2, 3]), "advertisedPorts needs domain"),
    ({"listeners": ["PLAINTEXT://:9092"]}, "listeners: write it as a list, with the name"),
])
def test_what_cannot_work_is_refused(values, message):
    done = helm(values)
    assert done.returncode == 1 and message in done.stderr, done.stderr


@pytest.mark.parametrize("exposure", [{"type": "NodePort", "nodePort": 30000}, {"type": "LoadBalancer"},
                                      {"type": "Ingress"} | DOMAIN], ids=lambda exposure: exposure["type"])
def test_a_listener_is_exposed_without_a_login_only_on_request(exposure):
    refused = helm(second(**exposure) | TLS)
    assert refused.returncode == 1 and "set listeners[b].authentication=none" in refused.stderr, refused.stderr
    for choice in ("none", "certificate"):
        render(second(**exposure, authentication=choice) | TLS)
    render(second(**exposure) | TLS | SASL)


def test_the_external_listener_is_open_only_on_request():
    assert "set external.authentication=none" in helm({"external": {"enabled": True}}).stderr
    opened = render({"external": {"enabled": True, "authentication": "none"}})
    assert "EXTERNAL:PLAINTEXT" in opened["ConfigMap/vltava"]["data"]["server.properties"]


def test_only_listeners_are_published():
    resources = render(SECURED | {"external": {"enabled": True}, "console": {"enabled": True}})
    services = [one["spec"] for one in resources.values() if one["kind"] == "Service"]
    assert {port["port"] for spec in services if "type" in spec for port in spec["ports"]} == {9094}


def notes(values):
    return subprocess.run([HELM, "install", "vltava", CHART, "--dry-run=client", "--values=-"],
                          input=json.dumps(values), capture_output=True, text=True, check=True).stdout


def test_the_notes_warn_of_an_exposed_listener_without_a_login():
    values = TLS | SASL | {"listeners": [INTERNAL, CLOUD | {"authentication": "none"}]}
    assert re.findall(r"Port (\d+) is exposed without a login", notes(values)) == ["9095"]


def test_the_notes_warn_of_an_authority_that_can_make_a_super_user():
    listener = MUTUAL | {"clientCaSecretName": "partner", "trustBrokerCa": True}
    values = ACLS | {"tls": {"secretName": "tls", "subject": "CN=chart"}, "listeners": [listener]}
    assert "The authority in partner can make a super user" in notes(values)


def test_named_load_balancers_can_have_one_for_bootstrapping():
    resources = render(second(type="LoadBalancer", loadBalancerNames=list("abc"), bootstrapHost="all") | SASL)
    assert resources["Service/vltava-b"]["spec"]["type"] == "LoadBalancer"


def test_a_broker_advertises_a_forwarded_port(tmp_path):
    resources = render(second(type="NodePort", nodePort=30000, host="a.example", advertisedPorts=[443, 444, 445],
                              authentication="none"))
    assert resources["Service/vltava-1-b"]["spec"]["ports"][0]["nodePort"] == 30002
    assert "B://a.example:444" in Pods(resources, tmp_path, {}).check(1)


@pytest.mark.long
@pytest.mark.parametrize("trust", [{}, {"clientCaSecretName": "clients", "trustBrokerCa": True}])
def test_with_only_certificates_the_jobs_are_super_users_and_clients_are_not(trust, tmp_path, request):
    clients = certificates.Authority(tmp_path / "clients", "clients") if trust else certificates.shared()
    file = {"topics": [{"name": "orders", "partitions": 1}],
            "acls": [{"principal": "User:CN=shop", "operations": ["read"], "topic": "orders"}]}
    resources = render(SINGLE | ACLS | {"tls": {"secretName": "tls", "subject": "CN=chart"},
                                        "listeners": [MUTUAL | trust], "provisioning": {"enabled": True, "file": file}})
    pods = Pods(resources, tmp_path, secrets() | {"clients": {"ca.crt": clients.certificate.read_text()}})
    request.addfinalizer(pods.destroy)
    pods.start(0)
    pods.wait_ready(0)
    pods.run_job("vltava-provisioning")
    pods.run_job("vltava-drain")

    settings = {"security.protocol": "SSL"} | certificates.shared().settings() | clients.issue("shop").settings()
    (tmp_path / "client").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    shop = (f"--bootstrap-server=127.0.0.1:{pods.ports[0]['9092']}", "--command-config", tmp_path / "client")
    assert "orders" in run_vltava("topics", "list", *shop).stdout
    assert "authoriz" in run_vltava("topics", "create", "other", *shop, code=1).stderr.lower()


def test_only_discovery_gets_a_token_and_only_for_its_services():
    def access(resources):
        return {name for name in resources if name.startswith(("Role", "ClusterRole", "ServiceAccount"))}

    named = CLOUD | {"name": "named", "port": 9096, "domain": "kafka.example"}
    assert not access(render(SASL | {"listeners": [INTERNAL, named]}))
    values = SASL | {"listeners": [INTERNAL, named, CLOUD]}
    resources = render(values)
    assert access(resources) == {"ServiceAccount/vltava", "Role/vltava-load-balancers",
                                 "RoleBinding/vltava-load-balancers"}
    assert resources["Role/vltava-load-balancers"]["rules"] == [{
        "apiGroups": [""], "resources": ["services"], "verbs": ["get"],
        "resourceNames": ["vltava-0-cloud", "vltava-1-cloud", "vltava-2-cloud"]}]
    pod = templates(resources)["StatefulSet/vltava"]
    assert not pod["spec"]["automountServiceAccountToken"]
    assert [container["name"] for container in pod["spec"]["initContainers"] + pod["spec"]["containers"]
            if "kubernetes" in [mount["name"] for mount in container["volumeMounts"]]] == ["address-cloud"]
    assert templates(render(values | {"replicas": 4}))["StatefulSet/vltava"] == pod


@pytest.mark.long
def test_each_exposure_follows_the_schema_and_passes_the_network_policy():
    resources = render(SECURED | {
        "controllerPort": 9090, "rack": {"fromNode": True}, "networkPolicy": {"enabled": True, "allowExternal": False},
        "listeners": [{"name": "plain", "port": 9092, "tls": False, "authentication": "none"},
                      {"name": "apps", "port": 9093}, CLOUD | {"className": "example.com/balancer"},
                      {"name": "nodes", "port": 9096, "type": "NodePort", "nodePort": 31000},
                      {"name": "web", "port": 9097, "type": "Ingress", "domain": "kafka.example"}]})
    for resource in resources.values():
        kubernetes_validate.validate(resource, VERSIONS[-1], strict=True)
    rules = resources["NetworkPolicy/vltava"]["spec"]["ingress"]
    assert {port["port"]: "from" in rule for rule in rules for port in rule["ports"]} == {
        9090: True, 9092: True, 9093: True, 8081: True, 9644: False, 9095: False, 9096: False, 9097: False}
    routes = [one["spec"]["rules"][0] for one in resources.values() if one["kind"] == "Ingress"]
    assert {route["host"]: route["http"]["paths"][0]["backend"]["service"]["name"] for route in routes} == {
        f"{pod}.kafka.example": f"{pod}-web" for pod in ("vltava", "vltava-0", "vltava-1", "vltava-2")}
    worker = resources["ConfigMap/vltava-connect"]["data"]["worker.properties"]
    assert "svc:9093\n" in worker and "security.protocol=SASL_SSL\n" in worker


@pytest.mark.long
def test_each_listener_has_its_own_certificate_and_login(tmp_path, request):
    partners = certificates.Authority(tmp_path / "partners", "partners")
    resources = render(SINGLE | {
        "tls": {"secretName": "tls", "combinedKey": "both.pem"}, "sasl": {"secretName": "admin", "acls": False},
        "provisioning": {"enabled": True, "file": {"topics": [{"name": "orders", "partitions": 1}]}},
        "controllerPort": 9090,
        "listeners": [{"name": "plain", "port": 9092, "tls": False, "authentication": "none"},
                      {"name": "partners", "port": 9093, "authentication": "certificate", "tlsSecretName": "partners",
                       "clientCaSecretName": "partners"},
                      {"name": "apps", "port": 9094, "tls": False, "saslMechanisms": ["SCRAM-SHA-512"]}]})
    pods = Pods(resources, tmp_path, secrets() | {"partners": tls_secret(partners, partners.issue("server"))})
    request.addfinalizer(pods.destroy)
    pods.start(0)
    pods.wait_ready(0)
    pods.run_job("vltava-provisioning")

    def is_served(port, settings):
        (tmp_path / "client").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        return run_vltava("topics", "describe", "orders", f"--bootstrap-server=127.0.0.1:{pods.ports[0][port]}",
                          "--command-config", tmp_path / "client", "--timeout=5", code=None).returncode == 0

    tls = {"security.protocol": "SSL"} | partners.settings()
    scram = {"security.protocol": "SASL_PLAINTEXT", "sasl.username": "admin",
             "sasl.password": LOGINS["admin"]["password"].replace("\\", "\\\\")}
    assert is_served("9092", {})
    assert is_served("9093", tls | partners.issue("partner").settings())
    assert not is_served("9093", tls)
    assert not is_served("9093", tls | certificates.shared().issue("chart").settings())
    assert is_served("9094", scram | {"sasl.mechanism": "SCRAM-SHA-512"})
    assert not is_served("9094", scram | {"sasl.mechanism": "SCRAM-SHA-256"})


@pytest.mark.long(except_ids=["patrickamsler/kafka-devops-exercise"])
@pytest.mark.parametrize("name", STRIMZI)
def test_a_public_strimzi_setup_passes_the_brokers_check(name, tmp_path):
    checked = Pods(render(STRIMZI[name]["ours"]), tmp_path, secrets()).check()
    assert all(setting in checked for setting in STRIMZI[name]["settings"]), checked
