"""Certificates as cert-manager issues them: without a subject, and renewed in a mounted Secret."""

import ssl
import tempfile
from pathlib import Path

import pytest

from test_nodes import introduce

from harness import certificates, doctor, secure
from harness.certificates import Authority, Identity
from harness.connect import TIMEOUT, Worker
from harness.processes import Broker, Cluster, Home, free_ports, wait_for
from harness.secure import Access, SecureCluster

OWN_NAMES = "vm1.example+*.example+localhost+127.0.0.1"


class Holder(Access):
    """A peer that presents a certificate without a subject. `user` is its alternative names, joined by `+`."""

    @property
    def identity(self) -> Identity:
        assert self.user
        return certificates.shared().issue(self.user, "/", self.user.split("+"))

    def refusal(self, node: Broker) -> str:
        connection, refusal = introduce(self, secure.listener_port(node, "CONTROLLER"))
        with connection:
            return refusal


@pytest.mark.parametrize(("listed", "admitted", "refused"), [
    ("User:", [OWN_NAMES],
     ["shop.example", "shop.example+localhost+127.0.0.1", "shop.example+vm1.example", "*.example", "vm7.example"]),
    ("DNS:other.example", [OWN_NAMES, "other.example"], ["vm1.example"]),
])
def test_a_certificate_without_a_subject_is_a_node_only_by_its_names(tmp_path, nodes, listed, admitted, refused):
    cluster = SecureCluster(tmp_path, 1, "SSL", vltava_node_principals=listed)
    node = cluster.brokers[0]
    secure.key_store(node).write_bytes(Holder("SSL", OWN_NAMES).identity.key_store().read_bytes())
    nodes.append(node)
    cluster.start()
    for names in admitted:
        assert not Holder("SSL", names).refusal(node), names
    for names in refused:
        refusal = Holder("SSL", names).refusal(node)
        assert f"DNS:{names.split('+')[0]}" in refusal and "vltava.node.principals" in refusal


def test_the_pods_of_a_headless_service_are_nodes_before_they_have_registered(tmp_path, nodes):
    cluster = SecureCluster(tmp_path, 1, "SSL", vltava_node_principals="User:")
    node = cluster.brokers[0]
    own = Holder("SSL", "localhost+127.0.0.1+kafka-0.kafka-headless.prod.svc+kafka.prod.svc.cluster.local")
    secure.key_store(node).write_bytes(own.identity.key_store().read_bytes())
    nodes.append(node)
    cluster.start()
    assert not Holder("SSL", "kafka-3.kafka-headless.prod.svc").refusal(node)
    for names in ("kafka-3.kafka-headless.test.svc", "shop-0.shop.prod.svc", "shop.prod.svc.cluster.local"):
        assert "is not a node" in Holder("SSL", names).refusal(node), names


@pytest.mark.long
def test_nodes_with_their_own_certificates_are_known_by_their_hosts(tmp_path, nodes, authority):
    cluster = Cluster(tmp_path, 3, homes=[Home(f"127.0.0.{number}") for number in (2, 3, 4)])
    for node in cluster.nodes:
        identity = authority.issue(f"unnamed-{node.node_id}", "/", [node.home.host, f"vm{node.node_id}.example"])
        node.settings |= identity.settings() | authority.settings() | {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
            "ssl.client.auth": "required",
        }
    nodes += cluster.nodes
    cluster.start().destroy()
    for node in cluster.nodes:
        node.settings["vltava.node.principals"] = "DNS:vm1.example;DNS:vm2.example"
        node.start()
    wait_for("the list to replace the hosts", lambda: "is not a node" in cluster.broker(3).log_text(), 60)


def publish(node: Broker, authority: Authority, key: Path | None = None) -> None:
    """Replaces the node's Secret as the kubelet does."""
    secret, identity = node.directory / "tls", authority.issue("nodes", "/")
    secret.mkdir(parents=True, exist_ok=True)
    version = Path(tempfile.mkdtemp(dir=secret, prefix=".."))
    files = {"tls.key": key or identity.key, "tls.crt": identity.certificate, "ca.crt": authority.certificate}
    for name, file in files.items():
        (version / name).write_bytes(file.read_bytes())
        if not (secret / name).is_symlink():
            (secret / name).symlink_to(f"..data/{name}")
    (secret / "..next").symlink_to(version)
    (secret / "..next").replace(secret / "..data")


def cluster_with_secrets(directory: Path, brokers: int, authority: Authority) -> Cluster:
    cluster = Cluster(directory, brokers)
    for node in cluster.nodes:
        publish(node, authority)
        secret = node.directory / "tls"
        node.settings |= {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
            "listener.name.controller.ssl.client.auth": "required",
            "config.providers": "directory",
            "config.providers.directory.class": "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
            "ssl.keystore.key": f"${{directory:{secret}:tls.key}}",
            "ssl.keystore.certificate.chain": f"${{directory:{secret}:tls.crt}}",
            "ssl.truststore.certificates": f"${{directory:{secret}:ca.crt}}",
        }
    return cluster


def test_a_listener_reloads_pem_text_from_a_provider(tmp_path, nodes, authority):
    cluster = cluster_with_secrets(tmp_path, 1, Authority(tmp_path / "old"))
    nodes += cluster.nodes
    node = cluster.start().brokers[0]
    publish(node, authority)
    wait_for("the reload", lambda: "reloaded the TLS certificates" in node.log_text())

    def is_trusted() -> bool:
        try:
            return "is not a node" in Holder("SSL", "shop.example").refusal(node)
        except ssl.SSLError:
            return False

    wait_for("both sides to trust the new authority", is_trusted)


@pytest.mark.long
def test_the_doctor_follows_a_renewal_under_a_new_authority(tmp_path, nodes):
    old, new = Authority(tmp_path / "old"), Authority(tmp_path / "new")
    cluster = cluster_with_secrets(tmp_path, 3, old)
    nodes += cluster.nodes
    first, second, third = cluster.start().brokers

    publish(first, new, key=old.key)
    doctor.wait_named(cluster, "keeps its previous TLS certificates.*does not belong to the certificate")
    publish(first, new)
    doctor.wait_named(cluster, "cannot open a trusted connection.*not signed by a trusted authority")
    publish(second, new)
    publish(third, new)
    doctor.wait_cleared(cluster, "TLS certificates|trusted connection")
    third.kill()
    third.start()
    cluster.wait_ready()


@pytest.mark.long
def test_a_connect_worker_reconnects_with_the_renewed_secret(tmp_path, nodes):
    cluster = cluster_with_secrets(tmp_path, 1, Authority(tmp_path / "old"))
    nodes += cluster.nodes
    node = cluster.brokers[0]
    [port] = free_ports(1)
    node.settings["listeners"] += f",SSL://127.0.0.1:{port}"
    node.settings["listener.security.protocol.map"] += ",SSL:SSL"
    node.settings["ssl.client.auth"] = "required"
    cluster.start()
    prefixes = ("config.providers", "ssl.keystore.", "ssl.truststore.")
    tls = {name: value for name, value in node.settings.items() if name.startswith(prefixes)}
    worker = Worker(tmp_path / "worker", f"127.0.0.1:{port}", tls | {"security.protocol": "SSL"})
    source, sink = tmp_path / "in", tmp_path / "out"
    source.write_text("before\n")
    try:
        worker.start(
            {"name": "source", "connector.class": "FileStreamSource", "file": source, "topic": "lines"},
            {"name": "sink", "connector.class": "FileStreamSink", "file": sink, "topics": "lines"},
        )
        wait_for("the first line", lambda: sink.exists() and "before" in sink.read_text(), TIMEOUT)
        node.kill()
        publish(node, Authority(tmp_path / "new"))
        cluster.start()
        with source.open("a") as file:
            file.write("after\n")
        wait_for("the second line", lambda: "after" in sink.read_text(), TIMEOUT)
    finally:
        worker.kill()
        print(worker.log_text())
