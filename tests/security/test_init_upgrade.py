"""`vltava init` continues the directory of an earlier release."""

import os
from pathlib import Path
from unittest.mock import patch

import pytest
from test_init import FIRST, Setup, install, vltava

from harness.clocks import resumed_at
from upgrade import archives
from upgrade.setup import DIRECTORY


@pytest.fixture(params=["284705e"])
def setup(request, tmp_path):
    archives.unpack(f"{request.param}-setup", tmp_path)
    setup = Setup(tmp_path / DIRECTORY)
    # Its certificates expire.
    with patch.dict(os.environ, resumed_at(setup / "cluster.json")):
        yield setup


def test_a_run_keeps_the_secrets_and_the_settings_and_its_files_install(setup, tmp_path):
    host = tmp_path / "host"
    assert not install(setup / FIRST, host)
    changed = {Path(name).name for name in setup.init()}
    assert not changed & {"1.pem", "ca.pem", "node.pem", "client.pem", "admin.password", "common.properties"}
    assert not install(setup / FIRST, host)


def test_new_certificates_have_the_released_authority_and_ids_are_not_reused(setup):
    trusted = (setup / "ca.pem").read_text()
    subject = setup.subject(f"{FIRST}/node.pem")
    assert {f"{FIRST}/node.pem", "clients/billing/client.pem"} <= setup.init("--renew")
    setup.init("e.example.com=zone-b")
    assert "node.id=5\n" in (setup / "hosts/e.example.com/server.properties").read_text()
    assert (setup / "ca.pem").read_text() == trusted
    for store in (f"{FIRST}/node.pem", "hosts/e.example.com/node.pem"):
        assert setup.verify(store) and setup.subject(store) == subject


def test_a_node_accepts_the_released_files(setup, tmp_path):
    settings = (setup / FIRST / "server.properties").read_text().replace("/etc/vltava", str(setup / FIRST))
    (tmp_path / "server.properties").write_text(settings.replace("/var/lib/vltava", str(tmp_path / "data")))
    vltava("serve", tmp_path / "server.properties", "--check")
