"""`make-secrets` relies on no default in which OpenSSL differs from LibreSSL 3.3, the `openssl` of macOS.

Debian and conda-forge have no LibreSSL, so a wrapper gives OpenSSL those defaults.
"""

import os
import shutil
import subprocess
from pathlib import Path

MAKE_SECRETS = Path(__file__).resolve().parents[2] / "deploy/compose/make-secrets"

WRAPPER = """#!/bin/sh
case "$* " in
    req*" -new "* | x509*" -sha"*) ;;
    req*) set -- "$@" -in /dev/stdin ;;
    x509*) set -- "$@" -sha1 ;;
esac
exec "$REAL_OPENSSL" "$@"
"""
#: It adds no extension to a self-signed certificate.
CONFIG = "[req]\ndistinguished_name = name\n[name]\n"


def test_the_certificates_are_valid_with_the_defaults_of_libressl(tmp_path):
    (tmp_path / "openssl").write_text(WRAPPER)
    (tmp_path / "openssl").chmod(0o755)
    (tmp_path / "openssl.cnf").write_text(CONFIG)
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}", "REAL_OPENSSL": shutil.which("openssl"),
                                "OPENSSL_CONF": str(tmp_path / "openssl.cnf")}
    subprocess.run([MAKE_SECRETS, tmp_path / "secrets"], env=environment, stdin=subprocess.DEVNULL, check=True)

    def openssl(line):
        return subprocess.check_output(["openssl", *line.split()], cwd=tmp_path / "secrets/broker-1", text=True)

    assert "CA:TRUE" in openssl("x509 -in ca.pem -noout -text")
    openssl("pkcs12 -in keystore.p12 -passin file:keystore.password -nokeys -out broker.pem")
    assert "ecdsa-with-SHA256" in openssl("x509 -in broker.pem -noout -text")
    assert openssl("verify -x509_strict -CAfile ca.pem broker.pem") == "broker.pem: OK\n"
