"""Brokers with the environment and the secrets of deploy/compose/secured.yml, as processes on loopback."""

import os
import shutil
import socket
import ssl
import subprocess
import urllib.request
from pathlib import Path

import yaml
from test_monitoring import Prometheus

from harness.processes import binary, free_ports, wait_for

COMPOSE = Path(__file__).resolve().parents[2] / "deploy/compose"


def environment(service: dict, directory: Path, ports: dict[str, list[int]]) -> dict[str, str]:
    """The service's variables. Only addresses and the paths of volumes are replaced."""
    variables = {name: str(value) for name, value in service["environment"].items()}
    host = service["hostname"]
    secrets = directory / next(volume for volume in service["volumes"] if "/etc/kafka/secrets" in volume).split(":")[0]
    for name, value in variables.items():
        is_file = name.endswith(("_FILENAME", "_CREDENTIALS"))
        variables[name] = str(secrets / value) if is_file else value.replace("/etc/kafka/secrets", str(secrets))
    names = ("INTERNAL", "EXTERNAL", "CONTROLLER")
    listeners = [f"{name}://127.0.0.1:{port}" for name, port in zip(names, ports[host][:3], strict=True)]
    voters = variables["KAFKA_CONTROLLER_QUORUM_VOTERS"]
    for other, (_, _, port, _) in ports.items():
        voters = voters.replace(f"{other}:29093", f"127.0.0.1:{port}")
    return variables | {
        "KAFKA_LISTENERS": ",".join(listeners), "KAFKA_ADVERTISED_LISTENERS": ",".join(listeners[:2]),
        "KAFKA_CONTROLLER_QUORUM_VOTERS": voters, "KAFKA_LOG_DIRS": str(directory / host),
        "KAFKA_VLTAVA_HTTP_LISTENER": f"127.0.0.1:{ports[host][3]}",
        "KAFKA_VLTAVA_SCHEMA_REGISTRY_LISTENER": "127.0.0.1:0",
        # This ends the trust in loopback, as the container's listener on all interfaces does.
        "KAFKA_VLTAVA_CONSOLE_HOSTS": "console.example",
    }


def start_prometheus(directory: Path, ports: list[int]) -> Prometheus:
    """With the volumes of monitoring.yml and monitoring-token.yml, of which the later replace the earlier."""
    shutil.copytree(COMPOSE / "prometheus", directory / "prometheus")
    for file in ("monitoring.yml", "monitoring-token.yml"):
        for volume in yaml.safe_load((COMPOSE / file).read_text())["services"]["prometheus"]["volumes"]:
            source, target, _ = volume.split(":")
            mounted = directory / "mounted" / Path(target).relative_to("/etc/prometheus")
            mounted.parent.mkdir(exist_ok=True)
            (shutil.copytree if (directory / source).is_dir() else shutil.copy)(directory / source, mounted)
    return Prometheus(directory / "mounted", ports)


def test_the_brokers_form_a_cluster_that_needs_a_login_and_takes_renewed_certificates(tmp_path, monkeypatch, request):
    secrets = tmp_path / "secrets"
    (tmp_path / "vltava").symlink_to(binary())
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    subprocess.run([COMPOSE / "make-secrets", secrets], check=True)
    services = yaml.safe_load((COMPOSE / "secured.yml").read_text())["services"]
    free = iter(free_ports(12))
    ports = {name: [next(free) for _ in range(4)] for name in services}
    port = ports["broker-1"][1]

    def topics(*arguments: str | Path) -> subprocess.CompletedProcess:
        command = [binary(), "kafka-topics", "--bootstrap-server", f"127.0.0.1:{port}", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=120)

    def certificate() -> bytes:
        context = ssl.create_default_context(cafile=secrets / "ca.pem")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname="broker-1") as tls:
            return tls.getpeercert(True)

    serve = [binary(), "serve", "--parent", str(os.getpid())]
    brokers = [subprocess.Popen(serve, env=environment(service, tmp_path, ports)) for service in services.values()]
    try:
        first = wait_for("the listener", certificate)
        admin = ("--command-config", secrets / "admin.properties")
        wait_for("a topic on three brokers", lambda: topics(*admin, "--create", "--topic", "t").returncode == 0, 90)
        assert "ReplicationFactor: 3" in topics(*admin, "--describe", "--topic", "t").stdout

        prometheus = start_prometheus(tmp_path, [own[3] for own in ports.values()])
        request.addfinalizer(prometheus.stop)
        wait_for("the topic's series", lambda: prometheus.value('count(vltava_log_size_bytes{topic="t"})') == 3, 60)
        with urllib.request.urlopen(f"http://127.0.0.1:{ports['broker-1'][3]}/metrics", timeout=60) as anonymous:
            assert b"topic=" not in anonymous.read()

        wrong = tmp_path / "wrong.properties"
        wrong.write_text((secrets / "admin.properties").read_text().replace('password="', 'password="x'))
        refused = topics("--command-config", wrong, "--list")
        assert refused.returncode == 1 and "Invalid username or password" in refused.stdout + refused.stderr

        subprocess.run([COMPOSE / "make-secrets", secrets], check=True)
        wait_for("the renewed certificate", lambda: certificate() != first)
        assert topics(*admin, "--list").stdout.split() == ["t"]
    finally:
        for broker in brokers:
            broker.kill()
            broker.wait()
