"""The Helm chart, installed. The tests of the secured release share it, and run under load from a client pod."""

import ipaddress
import json
import os
import ssl
import subprocess
import tempfile
from pathlib import Path

import chart
import network
import pytest
import volumes
from brokers import Brokers, namespace
from commands import CommandFailed, apply, get, http, run, wait_for
from load import PARTITIONS, Load

from harness import certificates

TOPIC = "payments"
PASSWORD = "a, b] $(POD_NAME) ${c} \\ 'd'"
SECURED = {
    "storage": {"size": "1Gi", "className": "fast"},
    "tls": {"secretName": "tls", "combinedKey": "tls-combined.pem"},
    "sasl": {"secretName": "admin"},
    "external": {"enabled": True},
    "console": {"enabled": True, "hosts": ["console.example"]},
}


def store_secret(brokers, name, entries):
    metadata = {"name": name, "namespace": brokers.namespace}
    apply({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": entries})


def store_certificate(brokers, file_name):
    """Issues a certificate for the names that docs/operate/kubernetes.md lists, and returns it."""
    hosts = [f"*.{brokers.name}-headless.{brokers.namespace}.svc.cluster.local",
             f"{brokers.name}.{brokers.namespace}.svc", network.NODE, "*.kafka.example"]
    identity = certificates.shared().issue(file_name, "/CN=vltava", hosts)
    store_secret(brokers, "tls", {
        "tls.key": identity.key.read_text(), "tls.crt": identity.certificate.read_text(),
        "tls-combined.pem": identity.key_store().read_text(), "ca.crt": certificates.shared().certificate.read_text(),
    })
    return identity.certificate.read_text()


def login(user, password, authority=None):
    escaped = password.replace("\\", "\\\\")
    return (f"security.protocol=SASL_SSL\nssl.truststore.location={authority or certificates.shared().certificate}\n"
            f"sasl.mechanism=SCRAM-SHA-512\nsasl.username={user}\nsasl.password={escaped}\n")


def from_outside(bootstrap, properties, *arguments):
    with tempfile.NamedTemporaryFile("w") as config:
        Path(config.name).write_text(properties)
        return run(*network.OUTSIDE, os.environ["VLTAVA_BINARY"], *arguments, "--bootstrap-server", bootstrap,
                   "--command-config", config.name, "--timeout=60")


def by_node_port(*arguments, user="admin", password=PASSWORD):
    return from_outside(f"{network.NODE}:30092", login(user, password), *arguments)


def console_url(brokers):
    service = get("service", f"{brokers.name}-console", "--namespace", brokers.namespace)
    return f"http://{service['spec']['clusterIP']}:9644"


@pytest.fixture(scope="class")
def brokers(cluster):
    brokers = Brokers("secured", "shop-vltava", login("admin", PASSWORD, "/etc/vltava/tls/ca.crt"))
    with namespace("secured"):
        store_certificate(brokers, "first")
        store_secret(brokers, "admin", {"username": "admin", "password": PASSWORD})
        assert "shop-vltava.secured.svc:9092 with SASL_SSL" in chart.install("shop", "secured", SECURED)
        brokers.wait_ready()
        yield brokers


@pytest.fixture(scope="class")
def load(brokers):
    brokers.create_topic(TOPIC, PARTITIONS)
    load = Load(TOPIC, {
        "bootstrap.servers": "shop-vltava.secured.svc:9092", "security.protocol": "SASL_SSL",
        "ssl.ca.pem": certificates.shared().certificate.read_text(),
        "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "admin", "sasl.password": PASSWORD,
    })
    load.check()
    yield load
    load.finish()


@pytest.mark.usefixtures("load")
class TestSecuredRelease:
    def test_claims_have_the_size_and_class(self):
        claims = get("pvc", "--namespace=secured")["items"]
        assert [claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == ["1Gi"] * 3
        assert all(claim["spec"]["volumeName"].startswith("fast-") for claim in claims)

    def test_a_client_outside_reaches_every_broker(self, brokers):
        listed = json.loads(by_node_port("brokers", "--output=json"))
        assert {one["host"] for one in listed} == {network.NODE}
        assert [one["port"] for one in listed] == [30093, 30094, 30095]
        brokers.create_topic("outside", 3)
        assert {partition["leader"] for partition in brokers.partitions("outside")} == {0, 1, 2}
        for partition in "012":
            by_node_port("produce", "outside", f"record-{partition}", "--partition", partition)
            assert f"record-{partition}" in by_node_port("consume", "outside", "--partition", partition)

    def test_logins_and_acls_are_enforced(self, brokers, tmp_path):
        with pytest.raises(CommandFailed, match="(?i)authentication failed"):
            by_node_port("brokers", password="wrong")
        (tmp_path / "password").write_text("alice-secret")
        by_node_port("users", "create", "alice", "--password-file", tmp_path / "password")
        as_alice = {"user": "alice", "password": "alice-secret"}
        wait_for("alice's login", lambda: by_node_port("brokers", **as_alice))
        with pytest.raises(CommandFailed, match="(?i)authoriz"):
            by_node_port("consume", TOPIC, "--max=1", **as_alice)
        by_node_port("acls", "allow", "alice", "read", "--topic", TOPIC)
        wait_for("alice's ACL", lambda: by_node_port("consume", TOPIC, "--max=1", **as_alice))

    def test_the_console_asks_for_a_login(self, brokers):
        url = console_url(brokers)
        for host in ("console.example", "shop-vltava-console.secured.svc:9644", "localhost:9644"):
            assert http(url, host=host)[0] == 200
        assert http(url, host="other.example")[0] == 403
        assert http(f"{url}/api/topics")[0] == 401
        status, text = http(f"{url}/api/login", {"mechanism": "SCRAM-SHA-512", "user": "admin", "password": PASSWORD})
        assert status == 200, text
        # Each request is a new connection, which must reach the broker that has the session.
        for _ in range(8):
            status, topics = http(f"{url}/api/topics", x_vltava_session=json.loads(text)["token"])
            assert (status, TOPIC in topics) == (200, True), topics

    def test_a_renewed_certificate_needs_no_restart(self, brokers):
        before = brokers.pod_ids()
        renewed = store_certificate(brokers, "renewed")
        for address in brokers.addresses():
            wait_for("the new certificate", lambda at=(address, 9092): ssl.get_server_certificate(at) == renewed)
        brokers.wait_ready()
        assert brokers.pod_ids() == before

    def test_scaling_restarts_no_broker(self, brokers, load):
        before = brokers.pod_ids()
        chart.install("shop", "secured", {**SECURED, "replicas": 4})
        brokers.wait_ready(4)
        wait_for("the move to start",
                 lambda: by_node_port("reassign", "move", TOPIC, "0", "--replicas=3,0,1") is not None)
        wait_for("the move", lambda: sorted(brokers.partitions(TOPIC)[0]["isr"]) == [0, 1, 3])
        wait_for("broker 3 to lead", lambda: brokers.vltava("elect", "preferred") is not None
                 and brokers.partitions(TOPIC)[0]["leader"] == 3)
        assert by_node_port("consume", TOPIC, "--partition=0", "--max=1")

        chart.install("shop", "secured", SECURED)
        brokers.wait_ready(3)
        assert [broker["broker"] for broker in brokers.query("brokers")] == [0, 1, 2]
        assert brokers.pod_ids() == before
        load.check()

    def test_a_changed_setting_rolls_the_brokers(self, brokers, load):
        before = brokers.pod_ids()
        rack = 'a\\b "c" $(POD_NAME) {{ d }} č'
        chart.install("shop", "secured", {**SECURED, "config": {"broker.rack": rack}})
        brokers.wait_rolled_out()
        brokers.wait_ready()
        assert not before & brokers.pod_ids()
        assert [broker["rack"] for broker in brokers.query("brokers")] == [rack] * 3
        load.check()


def test_default_values_then_tls_behind_load_balancers_then_sasl(cluster):
    brokers = Brokers("plain", "vltava")
    with namespace("plain"):
        assert "SASL is off" in chart.install("vltava", "plain", {})
        brokers.wait_ready()
        brokers.create_topic("kept", 3)
        for partition in "012":
            brokers.vltava("produce", "kept", f"record-{partition}", "--partition", partition, "--timeout=60")
        assert http(f"http://{min(brokers.addresses())}:9644/api/topics")[0] == 404

        store_certificate(brokers, "plain")
        external = {"enabled": True, "type": "LoadBalancer", "domain": "kafka.example"}
        values = {"tls": {"secretName": "tls"}, "external": external | {"authentication": "none"}}
        for refused in (values, {"voters": 1}):
            with pytest.raises(CommandFailed, match="a rolling update cannot change the quorum"):
                chart.install("vltava", "plain", refused)
        run("helm", "uninstall", "vltava", "--namespace=plain")
        brokers.wait_ready(0)
        chart.install("vltava", "plain", values)
        brokers.wait_ready()

        provide_load_balancers(brokers, ["vltava", "vltava-0", "vltava-1", "vltava-2"])
        read_kept(f"security.protocol=SSL\nssl.truststore.location={certificates.shared().certificate}\n")

        store_secret(brokers, "admin", {"username": "admin", "password": PASSWORD})
        chart.install("vltava", "plain", {**values, "external": external, "sasl": {"secretName": "admin"}})
        brokers.wait_rolled_out()
        brokers.wait_ready()
        read_kept(login("admin", PASSWORD))


def test_a_single_broker_with_an_open_console(cluster):
    brokers = Brokers("single", "vltava")
    with namespace("single"):
        chart.install("vltava", "single", {"replicas": 1, "voters": 1, "console": {"enabled": True}})
        brokers.wait_ready(1)
        brokers.vltava("produce", "greetings", "ahoj", "--timeout=60")
        command = ["kubectl", "port-forward", "--namespace=single", "service/vltava-console", "9644"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forward:
            try:
                assert "Forwarding" in forward.stdout.readline()
                wait_for("the topic in the console", lambda: "greetings" in http("http://localhost:9644/api/topics")[1])
            finally:
                forward.kill()


def test_a_journal_on_its_own_claim_is_replayed_and_no_upgrade_removes_it(cluster):
    brokers, single = Brokers("journal", "vltava"), {"replicas": 1, "voters": 1}
    with namespace("journal"):
        chart.install("vltava", "journal", single | {"storage": {"journalSize": "1Gi", "journalClassName": "fast"}})
        brokers.wait_ready(1)

        def is_journaled():
            brokers.vltava("produce", "greetings", "ahoj", "--timeout=60")
            return any(b"ahoj" in file.read_bytes() for file in volumes.DIRECTORY.glob("fast-*/*/vltava-journal-?"))

        wait_for("a record on the second volume", is_journaled)
        status = json.loads(brokers.kubectl("get", "pod", "vltava-0", "--output=json"))["status"]
        container = status["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGKILL", container)
        wait_for("the replay", lambda: "replayed the journal" in brokers.kubectl("logs", "vltava-0"))
        brokers.wait_ready(1, may_restart="vltava-0")
        assert "missing" not in brokers.kubectl("logs", "vltava-0")
        with pytest.raises(CommandFailed, match="cannot be added or removed"):
            chart.install("vltava", "journal", single)


def read_kept(properties):
    read = wait_for("the records", lambda: from_outside("vltava.kafka.example:9094", properties, "consume", "kept"))
    assert all(f"record-{partition}" in read for partition in "012")


def provide_load_balancers(brokers, names):
    """Does a cloud's part: gives each Service an address, which kube-proxy then serves, and a name."""
    for name, address in zip(names, ipaddress.ip_network(network.LOAD_BALANCERS).hosts(), strict=False):
        status = {"status": {"loadBalancer": {"ingress": [{"ip": str(address)}]}}}
        brokers.kubectl("patch", "service", f"{name}-external", "--subresource=status", "--patch", json.dumps(status))
        # The sandbox has mounted this file on /etc/hosts.
        with Path(os.environ["KUBERNETES_SANDBOX"], "hosts").open("a") as hosts:
            hosts.write(f"{address} {name}.kafka.example\n")
