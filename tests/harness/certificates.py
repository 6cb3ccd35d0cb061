"""Certificate authorities, certificates and stores, as OpenSSL and keytool write them.

    authority = certificates.shared()
    node = authority.issue("node")
    broker_settings = {**node.settings("PKCS12"), **authority.settings("PEM")}

Each file is made on first use. PEM needs only OpenSSL; JKS stores and PKCS12 trust stores start a JVM.
"""

import atexit
import functools
import ipaddress
import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from .kafka import QUICK_START_JDK_TOOL

PASSWORD = "store-secret"
FORMATS = ("PEM", "PKCS12", "JKS")
LOOPBACK = ("localhost", "127.0.0.1")
EC = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
RSA = ("-newkey", "rsa:2048")


class Identity:
    """A private key and its certificate. `certificate` also holds any intermediate authorities."""

    def __init__(self, directory: Path, name: str) -> None:
        self.directory = directory
        self.name = name
        self.key = directory / f"{name}.key"
        self.certificate = directory / f"{name}.crt"

    def key_store(self, kind: str = "PEM") -> Path:
        path = self.directory / f"{self.name}.keystore.{kind.lower()}"
        if path.exists():
            return path
        if kind == "PEM":
            path.write_text(self.key.read_text() + self.certificate.read_text())
        elif kind == "PKCS12":
            openssl("pkcs12", "-export", "-in", self.certificate, "-inkey", self.key, "-name", self.name,
                    "-passout", f"pass:{PASSWORD}", "-out", path)
        else:
            keytool("-importkeystore", "-srckeystore", self.key_store("PKCS12"), "-srcstorepass", PASSWORD,
                    "-destkeystore", path, "-deststoretype", kind, "-deststorepass", PASSWORD)
        return path

    def settings(self, kind: str = "PEM") -> dict[str, str]:
        """The `ssl.keystore.*` settings of a broker or a Java client."""
        return store_settings("keystore", kind, self.key_store(kind))


class Authority(Identity):
    """A certificate authority: self-signed, or an intermediate one if it has a parent."""

    def __init__(self, directory: Path, name: str = "authority", parent: "Authority | None" = None,
                 days: int = 30) -> None:
        super().__init__(directory, name)
        directory.mkdir(parents=True, exist_ok=True)
        self.issued: dict[str, tuple[object, ...]] = {}
        signer = ("-CA", parent.certificate, "-CAkey", parent.key) if parent else ()
        openssl("req", "-x509", *EC, "-nodes", "-subj", f"/CN={name}", "-days", str(days), *signer,
                "-addext", "keyUsage=critical,keyCertSign,cRLSign", "-keyout", self.key, "-out", self.certificate)
        self.chain: str = self.certificate.read_text() + parent.chain if parent else ""

    def issue(self, name: str, subject: str | None = None, hosts: Sequence[str] = LOOPBACK, days: int = 30,
              key: Sequence[str] = EC, version: int = 3, usages: str = "serverAuth,clientAuth") -> Identity:
        """A certificate for servers and clients, by default with the principal `User:CN=<name>`.

        `subject` has OpenSSL's form, such as `/O=Shop/CN=alice`. Negative `days` give an expired certificate.
        """
        identity = Identity(self.directory, name)
        request = (subject, tuple(hosts), days, tuple(key), version, usages)
        if name in self.issued:
            assert self.issued[name] == request, f"{name} was issued with other properties"
            return identity
        signing_request, extensions = self.directory / f"{name}.csr", self.directory / f"{name}.ext"
        openssl("req", "-new", *key, "-nodes", "-utf8", "-multivalue-rdn", "-subj", subject or f"/CN={name}",
                "-keyout", identity.key, "-out", signing_request)
        names = f"subjectAltName={','.join(map(alternative_name, hosts))}\n" if hosts else ""
        extensions.write_text(f"basicConstraints=CA:FALSE\nextendedKeyUsage={usages}\n{names}")
        certificate = openssl("x509", "-req", "-in", signing_request, "-CA", self.certificate, "-CAkey", self.key,
                              "-set_serial", str(secrets.randbits(63)), "-days", str(days),
                              *(("-extfile", extensions) if version == 3 else ()))
        identity.certificate.write_text(certificate + self.chain)
        self.issued[name] = request
        return identity

    def issue_dated(self, name: str, subject: str, hours: float = 24, hours_left: float | None = None,
                    usages: str = "serverAuth,clientAuth", names: str = "DNS:localhost,IP:127.0.0.1",
                    key: Sequence[str] = EC) -> Identity:
        """A certificate with a lifetime of `hours`, of which `hours_left` remain. By default it is new."""
        identity, work = Identity(self.directory, name), Path(tempfile.mkdtemp(dir=self.directory))
        end = time.time() + 3600 * (hours if hours_left is None else hours_left) - 1
        start_date, end_date = (time.strftime("%Y%m%d%H%M%SZ", time.gmtime(at)) for at in (end - 3600 * hours, end))
        openssl("req", "-new", *key, "-nodes", "-subj", subject, "-keyout", identity.key, "-out", work / "request")
        (work / "index").touch()
        # RFC 5280 makes the names critical if there is no subject.
        (work / "settings").write_text(
            f"[own]\ndatabase={work}/index\nnew_certs_dir={work}\nrand_serial=yes\ndefault_md=sha256\npolicy=any\n"
            f"x509_extensions=leaf\n[any]\n[leaf]\nkeyUsage=critical,digitalSignature\nextendedKeyUsage={usages}\n"
            f"subjectAltName={'critical,' if subject == '/' else ''}{names}\n")
        certificate = openssl("ca", "-batch", "-notext", "-preserveDN", "-config", work / "settings", "-name", "own",
                              "-cert", self.certificate, "-keyfile", self.key, "-in", work / "request",
                              "-startdate", start_date, "-enddate", end_date)
        identity.certificate.write_text(certificate + self.chain)
        return identity

    def trust_store(self, kind: str = "PEM") -> Path:
        if kind == "PEM":
            return self.certificate
        path = self.directory / f"{self.name}.truststore.{kind.lower()}"
        if not path.exists():
            keytool("-importcert", "-alias", self.name, "-file", self.certificate, "-keystore", path,
                    "-storetype", kind, "-storepass", PASSWORD)
        return path

    def settings(self, kind: str = "PEM") -> dict[str, str]:
        """The `ssl.truststore.*` settings of a broker or a Java client."""
        return store_settings("truststore", kind, self.trust_store(kind))


@functools.cache
def shared() -> Authority:
    """One authority for the whole test session. Copy a file before changing it."""
    directory = tempfile.mkdtemp(prefix="vltava-certificates-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    return Authority(Path(directory))


def openssl(*arguments: str | Path) -> str:
    return run("openssl", *arguments)


def keytool(*arguments: str | Path) -> str:
    return run("keytool", *QUICK_START_JDK_TOOL, *arguments, "-noprompt")


def run(*command: str | Path) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def store_settings(store: str, kind: str, path: Path) -> dict[str, str]:
    password = {} if kind == "PEM" else {f"ssl.{store}.password": PASSWORD}
    return {f"ssl.{store}.type": kind, f"ssl.{store}.location": str(path), **password}


def alternative_name(host: str) -> str:
    try:
        return f"IP:{ipaddress.ip_address(host)}"
    except ValueError:
        return f"DNS:{host}"
