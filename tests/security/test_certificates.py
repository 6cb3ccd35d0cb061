"""The certificates and stores of the usual recipes. Java decides each case too."""

import ssl
import struct
import subprocess
from pathlib import Path

import pytest

from harness import certificates, sasl, wire
from harness.certificates import PASSWORD, openssl
from harness.connect import write_properties
from harness.kafka import QUICK_START_JVM
from harness.processes import Cluster, binary
from harness.secure import SecureCluster

# Name: the subject, the host to connect to, and whether that host matches. All are version 1.
COMMON_NAMES = {
    "plain": ("/O=Shop/CN=localhost", "localhost", True),
    "upper": ("/CN=LocalHost", "localhost", True),
    "last": ("/CN=other/CN=localhost", "localhost", True),
    "first": ("/CN=localhost/CN=other", "localhost", False),
    "other": ("/CN=other", "localhost", False),
    "star": ("/CN=*", "localhost", False),
    "address": ("/CN=127.0.0.1", "127.0.0.1", False),
    "nameless": ("/O=localhost", "localhost", False),
}
# Name: the alternative names of a self-signed `CN=localhost`, the host to connect to, and whether it matches.
SELF_SIGNED = {
    "bare": (None, "localhost", True),
    "overridden": ("DNS:other", "localhost", False),
    "beside": ("IP:127.0.0.1", "localhost", True),
    "numeric": ("IP:127.0.0.1", "127.0.0.1", True),
    "spelled": ("DNS:127.0.0.1", "127.0.0.1", False),
}


def self_signed(directory, name, names=None):
    """The result of `openssl req -x509`, which is an authority's certificate."""
    identity = certificates.Identity(directory, name)
    openssl("req", "-x509", *certificates.EC, "-nodes", "-subj", "/CN=localhost", "-keyout", identity.key,
            "-out", identity.certificate, *(("-addext", f"subjectAltName={names}") if names else ()))
    return identity


def issued_by(issuer, name):
    identity = certificates.Identity(issuer.directory, name)
    request = issuer.directory / f"{name}.csr"
    openssl("req", "-new", *certificates.EC, "-nodes", "-subj", "/CN=admin", "-keyout", identity.key, "-out", request)
    signed = openssl("x509", "-req", "-in", request, "-CA", issuer.certificate, "-CAkey", issuer.key,
                     "-set_serial", "1")
    identity.certificate.write_text(signed + issuer.certificate.read_text())
    return identity


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = certificates.Authority(tmp_path_factory.mktemp("authority"))
    issued = openssl("x509", "-in", authority.issue("old", version=1).certificate, "-text")
    assert "Version: 1" in issued, "needs an OpenSSL before 3.2, which writes version 1, or TEST_WITHOUT=x509_v1"
    return authority


@pytest.fixture(scope="module")
def java():
    command = ["java", *QUICK_START_JVM, Path(__file__).with_name("TlsPeer.java")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as peer:
        def ask(*words):
            print(*words, sep="\t", file=peer.stdin, flush=True)
            return {"true\n": True, "false\n": False}[peer.stdout.readline()]

        yield ask


def start(directory, nodes, listeners, advertised_hosts=None):
    """Starts a broker with an SSL listener for each name, with those settings. Returns the ports."""
    cluster = Cluster(directory / "cluster", 1)
    (broker,) = cluster.brokers
    ports = {name: sasl.add_listener(broker, name.upper()) for name in listeners}
    protocols = "listener.security.protocol.map"
    broker.settings[protocols] = broker.settings[protocols].replace("SASL_PLAINTEXT", "SSL")
    advertised = broker.settings.get("advertised.listeners", broker.settings["listeners"])
    for name, host in (advertised_hosts or {}).items():
        advertised = advertised.replace(f"{name.upper()}://127.0.0.1", f"{name.upper()}://{host}")
    broker.settings["advertised.listeners"] = advertised
    for name, settings in listeners.items():
        broker.settings |= {f"listener.name.{name}.{setting}": value for setting, value in settings.items()}
    nodes.append(broker)
    cluster.start()
    return ports


def our_client_error(directory, address, settings):
    """The message of a tool that fails, or None."""
    file = write_properties(directory / "client.properties", {"security.protocol": "SSL", **settings})
    done = subprocess.run([binary(), "topics", "list", "--bootstrap-server", address, "--command-config", file],
                          capture_output=True, text=True, timeout=120)
    return done.stderr if done.returncode else None


def is_admitted(port, identity):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(identity.certificate, identity.key)
    try:
        with wire.Connection(port, 60) as plain, context.wrap_socket(plain.socket) as connection:
            connection.sendall(struct.pack(">ihhih", 10, 18, 0, 1, 0))
            return bool(connection.recv(4))
    except (ssl.SSLError, ConnectionError):
        return False


@pytest.mark.long
@pytest.mark.x509_v1
def test_servers_and_their_host_names(tmp_path, nodes, authority, java):
    cases = {name: (authority.issue(name, subject, version=1), authority, host, matches)
             for name, (subject, host, matches) in COMMON_NAMES.items()}
    for name, (names, host, matches) in SELF_SIGNED.items():
        identity = self_signed(tmp_path, name, names)
        cases[name] = (identity, identity, host, matches)
    cases["foreign"] = (cases["plain"][0], certificates.Authority(tmp_path), "localhost", False)
    cases["expired"] = (authority.issue("expired", "/CN=localhost", version=1, days=-1), authority, "localhost", False)
    listeners = {name: identity.settings() for name, (identity, *_) in cases.items()}
    ports = start(tmp_path, nodes, listeners, {name: host for name, (_, _, host, _) in cases.items()})
    for name, (_, trusted, host, expected) in cases.items():
        error = our_client_error(tmp_path, f"{host}:{ports[name]}", {"ssl.truststore.location": trusted.certificate})
        assert (error is None, java("server", trusted.certificate, host, ports[name])) == (expected, expected), name
        assert error is None or "certificate" in error, error


@pytest.mark.x509_v1
def test_clients(tmp_path, nodes, authority, java):
    other = certificates.Authority(tmp_path, "other")
    listed, listed_old, own = other.issue("listed"), other.issue("listed-old", version=1), self_signed(tmp_path, "own")
    listed_expired, old = other.issue("listed-expired", days=-1), authority.issue("old", version=1)
    trusted = tmp_path / "trusted.pem"
    trusted.write_text("".join(each.certificate.read_text()
                               for each in (authority, listed, listed_old, listed_expired, own)))
    altered = certificates.Identity(tmp_path, "altered")
    altered.key.write_text(old.key.read_text())
    der = ssl.PEM_cert_to_DER_cert(old.certificate.read_text())
    altered.certificate.write_text(ssl.DER_cert_to_PEM_cert(der.replace(b"\x03old", b"\x03new")))
    settings = {"ssl.truststore.location": str(trusted), "ssl.client.auth": "required"}
    port = start(tmp_path, nodes, {"mutual": authority.issue("server").settings() | settings})["mutual"]
    accepted = [old, authority.issue("rsa", version=1, key=certificates.RSA), listed, listed_old, own]
    refused = [altered, other.issue("stranger"), other.issue("stranger-old", version=1),
               self_signed(tmp_path, "namesake"), authority.issue("lapsed", version=1, days=-1),
               issued_by(old, "by-old"), issued_by(listed, "by-listed")]
    # Java checks no date of a trusted certificate, and lets any trusted version 1 certificate issue others.
    only_java = [listed_expired, issued_by(listed_old, "by-listed-old")]
    for identities, expected in [(accepted, (True, True)), (refused, (False, False)), (only_java, (False, True))]:
        for identity in identities:
            decisions = (is_admitted(port, identity), java("client", trusted, identity.certificate))
            assert decisions == expected, identity.name


@pytest.mark.x509_v1
def test_nodes_replicate_with_version_1_certificates(tmp_path, nodes, authority):
    cluster = SecureCluster(tmp_path, 2, "SSL")
    for node in cluster.nodes:
        stores = authority.issue("peer", "/CN=node", version=1).settings() | authority.settings()
        trusted = tmp_path / "trusted.pem"
        trusted.write_text(authority.certificate.read_text() + certificates.shared().certificate.read_text())
        node.settings |= {f"listener.name.controller.{name}": value for name, value in stores.items()}
        node.settings |= {"listener.name.controller.ssl.truststore.location": str(trusted),
                          "listener.name.controller.ssl.endpoint.identification.algorithm": ""}
    nodes += cluster.nodes
    cluster.start()
    assert [len(cluster.live_brokers(broker)) for broker in cluster.brokers] == [2, 2]


def as_ber(der, depth):
    """The outer values with indefinite lengths, and their strings in segments, as Bouncy Castle writes them."""
    ber = b""
    while der:
        size = der[1] & 0x7f if der[1] > 0x7f else 0
        end = 2 + size + (int.from_bytes(der[2:2 + size]) if size else der[1])
        tag, content = der[0], der[2 + size:end]
        if tag & 0x20 and depth:
            ber += bytes([tag, 0x80]) + as_ber(content, depth - 1) + b"\0\0"
        elif tag == 4 and len(content) > 100:
            segments = [content[start:start + 100] for start in range(0, len(content), 100)]
            ber += b"\x24\x80" + b"".join(bytes([4, len(each)]) + each for each in segments) + b"\0\0"
        else:
            ber += der[:end]
        der = der[end:]
    return ber


@pytest.mark.long
@pytest.mark.x509_v1
def test_stores_that_java_reads(tmp_path, nodes, authority, java):
    source, stores = authority.issue("server").key_store("PKCS12"), {}
    for kind in ("JCEKS", "PKCS12"):
        assert java("convert", source, PASSWORD, kind, tmp_path / kind, "key-secret")
        stores[kind.lower()] = {"ssl.keystore.type": kind, "ssl.keystore.location": str(tmp_path / kind),
                                "ssl.keystore.password": PASSWORD, "ssl.key.password": "key-secret"}
    (tmp_path / "ber").write_bytes(as_ber(source.read_bytes(), 3))
    assert java("convert", tmp_path / "ber", PASSWORD, "JKS", tmp_path / "copy", PASSWORD)
    stores["ber"] = {"ssl.keystore.location": str(tmp_path / "ber"), "ssl.keystore.password": PASSWORD}
    ports = start(tmp_path, nodes, stores)
    openssl("pkcs12", "-export", "-nokeys", "-certpbe", "NONE", "-in", authority.certificate,
            "-passout", f"pass:{PASSWORD}", "-out", tmp_path / "open")
    for name, port in ports.items():
        # Certificates that are not encrypted need no password.
        assert our_client_error(tmp_path, f"127.0.0.1:{port}", {"ssl.truststore.location": tmp_path / "open"}) is None
        wrong = stores[name] | authority.settings() | {"ssl.key.password": "wrong"}
        assert "ssl.key.password is wrong" in our_client_error(tmp_path, f"127.0.0.1:{port}", wrong)
    trusted = {"ssl.truststore.location": tmp_path / "PKCS12", "ssl.truststore.password": PASSWORD}
    assert our_client_error(tmp_path, f"127.0.0.1:{ports['ber']}", trusted) is None


def test_a_key_store_that_serves_as_a_trust_store_does_not_trust_its_issuers(tmp_path, nodes):
    authority = certificates.Authority(tmp_path)
    owner, store = authority.issue("owner"), tmp_path / "store.p12"
    openssl("pkcs12", "-export", "-certpbe", "NONE", "-inkey", owner.key, "-in", owner.certificate,
            "-certfile", authority.certificate, "-passout", f"pass:{PASSWORD}", "-out", store)
    settings = owner.settings() | {"ssl.truststore.location": str(store), "ssl.client.auth": "required"}
    ports = start(tmp_path, nodes, {"locked": settings, "open": settings | {"ssl.truststore.password": PASSWORD}})
    for port in ports.values():
        assert [is_admitted(port, identity) for identity in (owner, authority.issue("other"))] == [True, False]
