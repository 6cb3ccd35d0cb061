"""A release of the last chart gets several listeners under load. The tests share it, and run in order."""

import ipaddress
import json
import os
from pathlib import Path

import chart
import images
import network
import pytest
from brokers import Brokers, namespace
from commands import CommandFailed, run, wait_for
from load import PARTITIONS, Load
from test_chart import PASSWORD, by_node_port, from_outside, login, store_certificate, store_secret
from test_platforms import roll

from harness import certificates

pytestmark = pytest.mark.timeout(1500)

TOPIC = "listened"
#: The bootstrap Service's, then each broker's.
ADDRESSES = [str(address) for address in ipaddress.ip_network(network.LOAD_BALANCERS)][201:206]
RELEASED = {"tls": {"secretName": "tls"}, "sasl": {"secretName": "admin"}, "external": {"enabled": True}}
LISTED = RELEASED | {"image": {"tag": "minimal"}, "listeners": [
    {"name": "internal", "port": 9092},
    {"name": "open", "port": 9095, "tls": False, "authentication": "none", "type": "NodePort", "nodePort": 31000,
     "brokerNodePorts": [31010, 31020, 31030, 31040]},
    {"name": "partners", "port": 9096, "type": "LoadBalancer", "authentication": "certificate",
     "tlsSecretName": "partners", "clientCaSecretName": "partners"},
]}


@pytest.fixture(scope="module")
def partners(tmp_path_factory):
    return certificates.Authority(tmp_path_factory.mktemp("partners"), "partners")


@pytest.fixture(scope="module")
def brokers(cluster, partners):
    images.load_minimal(Path(os.environ.get("VLTAVA_OLD_BINARY") or os.environ["VLTAVA_BINARY"]), "released")
    brokers = Brokers("listeners", "vltava", login("admin", PASSWORD, "/etc/vltava/tls/ca.crt"))
    with namespace("listeners"):
        store_certificate(brokers, "listeners")
        store_secret(brokers, "admin", {"username": "admin", "password": PASSWORD})
        server = partners.issue("server", hosts=ADDRESSES)
        store_secret(brokers, "partners", {"tls.key": server.key.read_text(), "tls.crt": server.certificate.read_text(),
                                           "ca.crt": partners.certificate.read_text()})
        chart.install("vltava", "listeners", RELEASED | {"image": {"tag": "released"}}, chart=chart.RELEASED_CHART)
        brokers.wait_ready()
        yield brokers


@pytest.fixture(scope="module")
def load(brokers):
    brokers.create_topic(TOPIC, PARTITIONS)
    load = Load(TOPIC, {
        "bootstrap.servers": "vltava.listeners.svc:9092", "security.protocol": "SASL_SSL",
        "ssl.ca.pem": certificates.shared().certificate.read_text(),
        "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "admin", "sasl.password": PASSWORD,
    })
    load.check()
    yield load
    load.finish()


def give_address(brokers, service, ingress):
    """Does a cloud's part."""
    status = {"status": {"loadBalancer": {"ingress": [ingress]}}}
    brokers.kubectl("patch", "service", service, "--subresource=status", "--patch", json.dumps(status))


def as_partner(partners, *arguments, has_certificate=True):
    settings = partners.settings() | (partners.issue("partner").settings() if has_certificate else {})
    properties = "security.protocol=SSL\n" + "".join(f"{key}={value}\n" for key, value in settings.items())
    return from_outside(f"{ADDRESSES[0]}:9096", properties, *arguments)


def advertised(listed):
    return [(broker["host"], broker["port"]) for broker in json.loads(listed)]


def test_the_new_chart_restarts_no_broker(brokers, load):
    before = brokers.pod_ids()
    run("helm", "upgrade", "vltava", chart.CHART, "--namespace=listeners", "--reuse-values")
    brokers.wait_rolled_out()
    assert brokers.pod_ids() == before
    load.check()


def test_an_update_adds_listeners_and_waits_for_the_load_balancers(brokers, load):
    def upgrade():
        assert "vltava-partners with SSL and a certificate" in chart.install("vltava", "listeners", LISTED)
        wait_for("broker 2 to wait", lambda: "waiting" in brokers.kubectl("logs", "vltava-2", "-c", "address-partners"))
        load.check()
        for name, address in zip(("vltava", "vltava-0", "vltava-1", "vltava-2"), ADDRESSES, strict=False):
            give_address(brokers, f"{name}-partners", {"ip": address})

    roll(brokers, load, upgrade)
    with pytest.raises(CommandFailed, match="cannot change the quorum"):
        chart.install("vltava", "listeners", LISTED | {"controllerPort": 9090})
    with pytest.raises(CommandFailed, match="Keep the name internal"):
        chart.install("vltava", "listeners", LISTED | {"listeners": [{"name": "apps", "port": 9092}]})


def test_each_listener_has_its_own_addresses_and_login(brokers, partners):
    def anonymously(*arguments):
        return from_outside(f"{network.NODE}:31000", "", *arguments)

    listing = ("brokers", "--output=json")
    assert advertised(by_node_port(*listing)) == [(network.NODE, port) for port in (30093, 30094, 30095)]
    assert advertised(anonymously(*listing)) == [(network.NODE, port) for port in (31010, 31020, 31030)]
    assert advertised(as_partner(partners, *listing)) == [(address, 9096) for address in ADDRESSES[1:4]]
    with pytest.raises(CommandFailed, match="requires a client certificate"):
        as_partner(partners, *listing, has_certificate=False)

    brokers.create_topic("shared", 3)
    brokers.vltava("acls", "allow", "User:CN=partner", "read", "write", "--topic", "shared")
    for partition in "012":
        produce = ("produce", "shared", f"record-{partition}", "--partition", partition)
        wait_for("the partner's ACL", lambda produce=produce: as_partner(partners, *produce) is not None)
        assert f"record-{partition}" in by_node_port("consume", "shared", "--partition", partition)
    with pytest.raises(CommandFailed, match="(?i)authoriz"):
        anonymously("consume", "shared")


def test_the_account_reads_only_the_brokers_load_balancers(brokers):
    account = "--as=system:serviceaccount:listeners:vltava"
    assert brokers.kubectl(account, "get", "service", "vltava-0-partners")
    for other in ("services", "service/vltava-0-open", "secret/admin", "pod/vltava-0"):
        with pytest.raises(CommandFailed, match="Forbidden"):
            brokers.kubectl(account, "get", other)


def test_a_new_broker_finds_its_load_balancers_name_and_is_drained_again(brokers, load):
    before = brokers.pod_ids()
    chart.install("vltava", "listeners", LISTED | {"replicas": 4})
    give_address(brokers, "vltava-3-partners", {"ip": ADDRESSES[4], "hostname": "a1b2.cloud.example"})
    brokers.wait_ready(4)
    assert "is at a1b2.cloud.example:9096" in brokers.kubectl("logs", "vltava-3", "-c", "address-partners")
    chart.install("vltava", "listeners", LISTED)
    brokers.wait_ready(3)
    assert brokers.pod_ids() == before
    load.check()
