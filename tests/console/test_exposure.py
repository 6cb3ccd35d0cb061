"""Who can reach the console."""

import urllib.request
from pathlib import Path

from console.pages import request

NEW_TOPIC = {"name": "forged", "configs": {}}


def threads(broker):
    return [file.read_text().strip() for file in Path(f"/proc/{broker.pid}/task").glob("*/comm")]


def test_other_sites_are_refused_and_probes_are_not(cluster, broker):
    assert request(broker, "/api/topics/create", NEW_TOPIC, origin="http://other.example")[0] == 403
    assert request(broker, "/api/topics/create", NEW_TOPIC, content_type="text/plain")[0] == 415
    for path in ("/", "/api/cluster"):
        assert request(broker, path, host="other.example") == (
            403, "the console is not served under the name other.example: add it to vltava.console.hosts")
    assert not cluster.topic("forged")
    assert request(broker, "/livez", host="other.example") == (200, "live\n")
    assert request(broker, "/metrics", {}) == (405, "only GET is served\n")
    assert request(broker, "/assets/../../Cargo.toml")[0] == 404
    with urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}/") as response:
        assert response.headers["content-security-policy"].startswith("default-src 'none'; script-src 'self';")


def test_an_unused_console_starts_nothing(new_cluster):
    broker = new_cluster(vltava_console_hosts="proxy.example").start().brokers[0]
    assert f"console at http://127.0.0.1:{broker.http_port}/" in broker.log_text()
    assert "console" not in threads(broker)
    assert request(broker, "/api/cluster", host="proxy.example", origin="https://proxy.example")[0] == 200
    assert "console" in threads(broker)


def test_the_console_can_be_switched_off(new_cluster):
    broker = new_cluster(vltava_console_enable="false").start().brokers[0]
    assert "console at" not in broker.log_text()
    assert request(broker, "/") == (
        404, "there are /livez, /readyz and /metrics; the console is off (vltava.console.enable)\n")
    assert request(broker, "/api/cluster")[0] == 404


def test_a_bad_setting_stops_the_start(new_cluster):
    broker = new_cluster(vltava_console_listener_name="OTHER").brokers[0]
    broker.start()
    assert broker.process.wait(60) != 0
    assert "vltava.console.listener.name is OTHER, which is not a client listener" in broker.log_text()
