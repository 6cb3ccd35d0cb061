"""Secrets that a tool's property file takes from Kafka's config providers."""

import subprocess

import pytest

from harness.connect import write_properties
from harness.processes import binary
from harness.secure import password

CLASSES = {"file": "FileConfigProvider", "dir": "DirectoryConfigProvider", "env": "EnvVarConfigProvider"}


@pytest.mark.parametrize(("reference", "cause"), [
    ("file:ROOT/allowed/secrets:password", None),
    ("dir:ROOT/allowed:password", None),
    ("env:APP-PASSWORD", None),
    ("file:ROOT/allowed-not/secrets:password", "allowed.paths"),
    ("dir:ROOT/allowed:../allowed-not/password", "allowed.paths"),
    ("env:OTHER", "allowlist.pattern"),
])
def test_references_are_resolved_within_the_allow_lists(every_login, tmp_path, reference, cause):
    secret = password("alice")
    for directory in (tmp_path / "allowed", tmp_path / "allowed-not"):
        directory.mkdir()
        write_properties(directory / "secrets", {"password": secret})
        (directory / "password").write_text(secret)
    settings = every_login.properties("PLAIN")
    assert secret in settings["sasl.jaas.config"]
    placeholder = "${" + reference.replace("ROOT", str(tmp_path)) + "}"
    settings |= {
        "sasl.jaas.config": settings["sasl.jaas.config"].replace(secret, placeholder),
        "config.providers": ", ".join(CLASSES),
        **{f"config.providers.{name}.class": f"org.apache.kafka.common.config.provider.{each}"
           for name, each in CLASSES.items()},
        **{f"config.providers.{name}.param.allowed.paths": f"{tmp_path}/allowed" for name in ("file", "dir")},
        "config.providers.env.param.allowlist.pattern": r"APP[\\w-.]+",
    }
    done = subprocess.run([binary(), "quorum", "--command-config", write_properties(tmp_path / "client", settings)],
                          env={"APP-PASSWORD": secret, "OTHER": secret}, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 if cause is None else cause in done.stderr, done.stderr
