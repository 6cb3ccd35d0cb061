"""The consoles of deploy/compose, from the host."""

import json
import shutil
import subprocess
import urllib.request
from functools import partial
from pathlib import Path

import pytest

from harness.processes import wait_for

COMPOSE = Path(__file__).parents[2] / "deploy/compose"
PORTS = {"broker-1": 9644, "broker-2": 9645, "broker-3": 9646}


def ask(port, route, body=None, token=""):
    headers = {"content-type": "application/json", "x-vltava-session": token}
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"http://localhost:{port}/api/{route}", data, headers)
    with urllib.request.urlopen(request, timeout=60) as response:
        return json.load(response)


@pytest.mark.parametrize("file", ["three-brokers.yml", "secured.yml"])
def test_each_console_reaches_all_brokers_and_the_registry(compose, tmp_path, file):
    login = None
    if file == "secured.yml":
        subprocess.run([COMPOSE / "make-secrets", tmp_path / "secrets"], check=True)
        password = (tmp_path / "secrets/admin.password").read_text().strip()
        login = {"mechanism": "PLAIN", "user": "admin", "password": password}
    cluster = compose(Path(shutil.copy(COMPOSE / file, tmp_path)))
    cluster.wait_ready(*PORTS)
    for service, port in PORTS.items():
        assert cluster.run("port", service, "9644").split() == [f"127.0.0.1:{port}"]
        assert ("mechanisms" in ask(port, "session")) == bool(login)
        token = wait_for("the login", partial(ask, port, "login", login))["token"] if login else ""
        for route in ("subjects", *(f"broker/configs?id={node}" for node in (1, 2, 3))):
            wait_for(route, partial(ask, port, route, token=token), 60)
