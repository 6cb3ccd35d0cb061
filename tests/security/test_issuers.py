"""Certificates in the forms in which Let's Encrypt, Vault, step-ca, cert-manager and SPIRE issue and renew them."""

import json
import subprocess
from pathlib import Path

import pytest

from test_nodes import introduce

from harness import doctor, secure
from harness.certificates import EC, RSA, Authority, Identity, openssl
from harness.connect import write_properties
from harness.processes import Broker, Cluster, binary, running, wait_for
from harness.secure import Access, SecureCluster

SPIRE = "/C=US/O=SPIRE"
KAFKA_ID, SHOP_ID = "URI:spiffe://example.com/kafka", "URI:spiffe://example.com/shop"
P384 = (*EC[:3], "ec_paramgen_curve:P-384")


def install(node: Broker, identity: Identity) -> None:
    new = node.directory / "renewed.pem"
    new.write_bytes(identity.key_store().read_bytes())
    new.replace(secure.key_store(node))


def cluster_with(directory: Path, brokers: int, authority: Authority, identity: Identity, client_auth: str) -> Cluster:
    """Only the nodes use TLS, so the doctor learns of the certificates from their reports."""
    cluster = Cluster(directory, brokers)
    for node in cluster.nodes:
        node.directory.mkdir(parents=True, exist_ok=True)
        install(node, identity)
        node.settings |= authority.settings() | {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
            "listener.name.controller.ssl.client.auth": client_auth,
            "ssl.keystore.location": str(secure.key_store(node)),
        }
    return cluster


def renew(node: Broker, identity: Identity) -> None:
    reloads = node.log_text().count("reloaded the TLS certificates")
    install(node, identity)
    # The listener and the connections to other nodes each load the store.
    wait_for("the reload", lambda: node.log_text().count("reloaded the TLS certificates") >= reloads + 2)


def refusal(node: Broker, presented: Identity) -> str:
    class Holder(Access):
        identity = presented

    connection, reason = introduce(Holder("SSL", "workload"), secure.listener_port(node, "CONTROLLER"))
    with connection:
        return reason


@pytest.mark.parametrize(("subject", "listed"), [
    (SPIRE, KAFKA_ID), pytest.param(SPIRE, "", marks=pytest.mark.long),
    pytest.param("/O=Example", KAFKA_ID, marks=pytest.mark.long),
    pytest.param("/O=Example", KAFKA_ID.removeprefix("URI:"), marks=pytest.mark.long),
    pytest.param("/O=Example", KAFKA_ID.replace("URI:", "User:"), marks=pytest.mark.long),
])
def test_only_the_nodes_spiffe_id_is_admitted(tmp_path, authority, subject, listed):
    def issue(name, subject, names):
        return authority.issue_dated(f"{tmp_path.name}-{name}", subject, hours=1, names=names)

    own_names = f"{KAFKA_ID},DNS:localhost,IP:127.0.0.1"
    cluster = cluster_with(tmp_path, 1, authority, issue("own", subject, own_names), "required")
    node = cluster.brokers[0]
    node.settings["vltava.node.principals"] = listed
    with running(cluster):
        assert not refusal(node, issue("renewed", subject, own_names))
        reason = refusal(node, issue("shop", subject, SHOP_ID))
        assert SHOP_ID in reason and "is not a node" in reason
        with_host = issue("other", f"{subject}/CN=kafka-2", f"{KAFKA_ID},DNS:kafka-2")
        assert bool(refusal(node, with_host)) == (not listed)


@pytest.mark.long
def test_a_renewal_without_a_needed_usage_is_not_loaded(tmp_path):
    authority = Authority(tmp_path / "tls")
    cluster = cluster_with(tmp_path, 2, authority, authority.issue_dated("first", "/CN=kafka"), "required")
    with running(cluster):
        first, second = cluster.brokers
        for lacking, usages in [("serverAuth", "clientAuth"), ("clientAuth", "serverAuth")]:
            install(first, authority.issue_dated(usages, "/CN=kafka", usages=usages))
            doctor.wait_named(cluster, f"keeps its previous TLS certificates.*lacks the usage {lacking}")
        second.stop()
        second.start()
        cluster.wait_ready()
        assert "cannot connect to the node" not in first.log_text()
        install(first, authority.issue_dated("corrected", "/CN=kafka"))
        doctor.wait_cleared(cluster, "TLS certificates|trusted connection")


@pytest.mark.parametrize(("brokers", "client_auth"), [(1, "required"), pytest.param(2, "none", marks=pytest.mark.long)])
def test_a_certificate_that_no_node_asks_for_needs_no_client_usage(tmp_path, brokers, client_auth):
    authority = Authority(tmp_path / "tls")
    cluster = cluster_with(tmp_path, brokers, authority, authority.issue_dated("first", "/CN=kafka"), client_auth)
    with running(cluster):
        renew(cluster.brokers[0], authority.issue_dated("public", "/", usages="serverAuth"))
        assert "lacks the usage" not in cluster.brokers[0].log_text()


@pytest.mark.long
def test_the_doctor_reports_only_an_overdue_renewal(tmp_path):
    root = Authority(tmp_path / "tls", days=3650)
    issuer = Authority(tmp_path / "tls", "intermediate", root, days=1000)
    cluster = cluster_with(tmp_path, 1, root, issuer.issue_dated("first", "/CN=kafka"), "required")
    with running(cluster):
        node = cluster.brokers[0]
        for name, subject, key, is_traditional, hours, finding in [
            ("spire", SPIRE, EC, False, 1, r"critical .* expires in \d min"),
            ("step-ca", "/CN=kafka", EC, True, 24, "critical .* expires in 2 h"),
            ("short-lived", "/", P384, False, 160, "critical .* expires in 19 h"),
            ("vault", "/CN=kafka", RSA, True, 45 * 24, "warning .* expires in 5 days"),
            ("cert-manager", "/", ("-newkey", "ed25519"), False, 90 * 24, "warning .* expires in 11 days"),
        ]:
            for part in (6, 8):
                identity = issuer.issue_dated(f"{name}-{part}", subject, hours, hours / part, key=key)
                if is_traditional:
                    identity.key.write_text(openssl("pkey", "-traditional", "-in", identity.key))
                renew(node, identity)
                if part == 6:
                    assert not [it for it in doctor.findings(cluster.bootstrap) if "certificate" in it], name
                else:
                    doctor.wait_named(cluster, finding)
            lifetimes = [line for line in node.get("/metrics", 30)[1].splitlines() if "certificate_lifetime" in line]
            assert any(line.endswith(f" {hours * 3600}") for line in lifetimes), lifetimes


@pytest.mark.long
def test_a_new_certificate_of_an_hour_is_no_finding_on_either_side(tmp_path, authority):
    cluster = SecureCluster(tmp_path, 1, "SSL")
    install(cluster.brokers[0], authority.issue_dated("hourly-node", "/CN=node-1", hours=1))
    with running(cluster):
        def findings(name, hours_left):
            own = authority.issue_dated(name, "/CN=admin", hours=1, hours_left=hours_left)
            settings = {"security.protocol": "SSL"} | own.settings() | authority.settings()
            file = write_properties(tmp_path / name, settings)
            command = [binary(), "doctor", "-b", cluster.bootstrap, "--command-config", file, "-o", "json"]
            rows = json.loads(subprocess.run(command, capture_output=True, timeout=120, check=False).stdout)
            return [row["problem"] for row in rows if row["check"] == "certificates"]

        assert findings("hourly-admin", 1) == []
        (overdue,) = findings("overdue-admin", 0.1)
        assert overdue.startswith("certificate CN=admin of this client expires in")
