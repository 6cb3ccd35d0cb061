"""Key stores and trust stores as keytool and OpenSSL write them. Brokers and clients read them with the same code."""

import re
import shutil
import subprocess

import pytest

from harness import certificates
from harness.certificates import FORMATS, PASSWORD, keytool, openssl
from harness.connect import write_properties
from harness.processes import binary, free_ports, wait_for
from harness.secure import SecureCluster

KEY_PASSWORD = "key-secret"


@pytest.fixture
def check(every_login, tmp_path):
    """Connects by certificate with these settings changed. Returns the error, or None if `alice` got in."""
    def connect(changes):
        file = write_properties(tmp_path / "client.properties", every_login.properties(None) | changes)
        done = subprocess.run([binary(), "quorum", "--command-config", file], capture_output=True, text=True,
                              timeout=120)
        assert "secret" not in done.stderr
        return done.stderr if done.returncode else None

    return connect


def key_store(path, password="", key_password=""):
    """Without a type, as in the official image's examples."""
    return {"ssl.keystore.type": "", "ssl.keystore.location": str(path), "ssl.keystore.password": password,
            "ssl.key.password": key_password}


def trust_store(path, password=""):
    return {"ssl.truststore.type": "", "ssl.truststore.location": str(path), "ssl.truststore.password": password}


@pytest.mark.long
def test_a_broker_serves_from_each_format(tmp_path, nodes, authority, check):
    cluster = SecureCluster(tmp_path / "cluster", protocol="SSL")
    (broker,) = cluster.brokers
    addresses = {kind: f"127.0.0.1:{port}" for kind, port in zip(FORMATS, free_ports(3), strict=True)}
    for kind, address in addresses.items():
        broker.settings["listeners"] += f",{kind}://{address}"
        broker.settings["listener.security.protocol.map"] += f",{kind}:SSL"
        stores = authority.issue("alice").settings(kind) | authority.settings(kind)
        broker.settings |= {f"listener.name.{kind.lower()}.{name}": value for name, value in stores.items()}
    nodes.append(broker)
    cluster.start()
    for address in addresses.values():
        assert check({"bootstrap.servers": address}) is None

    broker.kill()
    broker.settings["listener.name.jks.ssl.keystore.password"] = "wrong-secret"
    broker.start()
    wait_for("the broker to exit", lambda: not broker.runs(), 60)
    assert "ssl.keystore.password is wrong" in broker.log_text()
    assert "wrong-secret" not in broker.log_text() and PASSWORD not in broker.log_text()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["PKCS12", "JKS"])
def test_wrong_and_missing_passwords_are_named(authority, check, tmp_path, kind):
    keys, trusted = authority.issue("alice").key_store(kind), authority.trust_store(kind)
    assert check(key_store(keys, PASSWORD, PASSWORD) | trust_store(trusted, PASSWORD)) is None
    assert "ssl.keystore.password is wrong" in check(key_store(keys, "wrong-secret"))
    assert "ssl.keystore.password is not set" in check(key_store(keys))
    assert "ssl.key.password is wrong" in check(key_store(keys, PASSWORD, "wrong-secret"))
    assert "ssl.truststore.password is wrong" in check(trust_store(trusted, "wrong-secret"))
    assert "holds no private key" in check(key_store(trusted, PASSWORD))
    # As in Java, a JKS trust store needs no password.
    error = check(trust_store(trusted))
    assert error is None if kind == "JKS" else "ssl.truststore.password is not set" in error
    (tmp_path / "cut").write_bytes(keys.read_bytes()[:-100])
    assert re.search("corrupt|cannot be read as PKCS12", check(key_store(tmp_path / "cut", PASSWORD)))


@pytest.mark.long
@pytest.mark.parametrize(("kind", "key_password"), [("PKCS12", PASSWORD), ("JKS", KEY_PASSWORD)])
def test_the_keytool_procedure_of_kafkas_documentation(authority, check, tmp_path, kind, key_password):
    store, request, signed = tmp_path / "client.keystore.jks", tmp_path / "request", tmp_path / "signed"
    options = ("-keystore", store, "-storetype", kind, "-storepass", PASSWORD, "-keypass", key_password)
    keytool("-genkeypair", *options, "-alias", "localhost", "-keyalg", "RSA", "-dname", "CN=alice")
    keytool("-certreq", *options, "-alias", "localhost", "-file", request)
    reply = openssl("x509", "-req", "-in", request, "-CA", authority.certificate, "-CAkey", authority.key,
                    "-set_serial", "1", "-copy_extensions", "copy")
    signed.write_text(reply + authority.certificate.read_text())
    keytool("-importcert", *options, "-alias", "localhost", "-file", signed)
    assert check(key_store(store, PASSWORD, key_password)) is None


@pytest.mark.parametrize("options", ["", "-legacy", "-keypbe NONE -certpbe NONE"])
def test_pkcs12_from_openssl_with_an_intermediate_authority(authority, check, tmp_path, options):
    alice = certificates.Authority(tmp_path, "intermediate", authority).issue("alice")
    export = ("pkcs12", "-export", *options.split(), "-passout", f"pass:{PASSWORD}")
    openssl(*export, "-in", alice.certificate, "-inkey", alice.key, "-out", tmp_path / "keys")
    openssl(*export, "-in", authority.certificate, "-nokeys", "-out", tmp_path / "trusted")
    assert check(key_store(tmp_path / "keys", PASSWORD) | trust_store(tmp_path / "trusted", PASSWORD)) is None


@pytest.mark.parametrize(("conversion", "cause"), [
    ("pkcs8 -topk8 -v2 aes-256-cbc", None),
    ("pkcs8 -topk8 -v2 des3 -v2prf hmacWithSHA1", None),
    ("pkcs8 -topk8 -v1 PBE-SHA1-3DES", None),
    ("pkey -traditional -aes256", "convert it with `openssl pkcs8 -topk8"),
])
def test_encrypted_pem_keys_in_files_and_inline(authority, check, tmp_path, conversion, cause):
    alice = authority.issue("alice")
    key = openssl(*conversion.split(), "-in", alice.key, "-passout", f"pass:{KEY_PASSWORD}")
    store = tmp_path / "store.pem"
    store.write_text(alice.certificate.read_text() + key)
    if cause:
        assert cause in check(key_store(store, key_password=KEY_PASSWORD))
        return
    assert check(key_store(store, key_password=KEY_PASSWORD)) is None
    assert "ssl.key.password does not decrypt" in check(key_store(store, key_password="wrong-secret"))
    assert "ssl.key.password is not set" in check(key_store(store))
    inline = {"ssl.keystore.key": key, "ssl.keystore.certificate.chain": alice.certificate.read_text()}
    continued = {name: text.strip().replace("\n", " \\\n    ") for name, text in inline.items()}
    assert check(key_store("", key_password=KEY_PASSWORD) | continued) is None


@pytest.mark.parametrize("key", [certificates.RSA, certificates.EC, ("-newkey", "ed25519")])
def test_key_types_and_pem_as_editors_save_it(authority, check, tmp_path, key):
    alice = authority.issue(f"alice-{key[1][:2]}", "/CN=alice", key=key)
    traditional = () if "ed25519" in key else ("-traditional",)
    text = "Bag Attributes\n" + openssl("pkey", "-in", alice.key, *traditional) + alice.certificate.read_text()
    for encoding in ("utf-8-sig", "utf-16"):
        (tmp_path / "store.pem").write_bytes(text.replace("\n", " \r\n").encode(encoding))
        assert check(key_store(tmp_path / "store.pem")) is None


def test_a_trust_store_may_be_one_der_certificate(authority, check, tmp_path):
    openssl("x509", "-in", authority.certificate, "-outform", "DER", "-out", tmp_path / "authority.cer")
    assert check(trust_store(tmp_path / "authority.cer")) is None


def test_the_command_in_the_message_reissues_a_certificate(authority, check, tmp_path, nodes):
    """A server's certificate must not be an authority's, unless it is in the trust store."""
    server = certificates.Authority(tmp_path, "localhost", authority)
    cluster = SecureCluster(tmp_path / "cluster", protocol="SSL")
    (broker,) = cluster.brokers
    store = server.key_store()
    broker.settings["listener.name.client.ssl.keystore.location"] = str(store)
    nodes.append(broker)
    broker.start()
    wait_for("the broker", lambda: broker.get("/readyz")[0] == 200, 60)
    client = {"bootstrap.servers": broker.address, "ssl.endpoint.identification.algorithm": ""}
    error = check(client)
    assert "CA:TRUE" in error
    for name, file in {"cert.pem": server.certificate, "key.pem": server.key, "ca.pem": authority.certificate,
                       "ca.key": authority.key}.items():
        shutil.copy(file, tmp_path / name)
    subprocess.run(re.search("`(printf.*?)`", error)[1], shell=True, cwd=tmp_path, check=True)
    store.write_text(server.key.read_text() + (tmp_path / "new-cert.pem").read_text())
    wait_for("the new certificate", lambda: check(client) is None, 60)
