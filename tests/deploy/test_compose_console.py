"""The compose files turn the console on, and keep all ports from other machines."""

from pathlib import Path

import pytest
import yaml

COMPOSE = Path(__file__).resolve().parents[2] / "deploy/compose"


@pytest.mark.parametrize("file, count", [("three-brokers.yml", 3), ("secured.yml", 3), ("tiered.yml", 1),
                                         ("change-capture.yml", 1)])
def test_every_broker_publishes_its_console_on_loopback_only(file, count):
    services = yaml.safe_load((COMPOSE / file).read_text())["services"].values()
    brokers = [service for service in services if "KAFKA_VLTAVA_HTTP_LISTENER" in service.get("environment", {})]
    published = [port for broker in brokers for port in broker["ports"] if port.endswith("9644")]
    assert published == [f"127.0.0.1:{9644 + index}:9644" for index in range(count)]
    for broker in brokers:
        assert broker["environment"]["KAFKA_VLTAVA_CONSOLE_ENABLE"] == "true"
        assert broker["environment"]["KAFKA_VLTAVA_HTTP_LISTENER"] == "0.0.0.0:9644"


@pytest.mark.parametrize("file", sorted(COMPOSE.glob("*.yml")), ids=lambda file: file.name)
def test_every_port_is_published_on_loopback_only(file):
    for service in yaml.safe_load(file.read_text())["services"].values():
        assert "network_mode" not in service
        assert [port for port in service.get("ports", []) if not port.startswith("127.0.0.1:")] == []
