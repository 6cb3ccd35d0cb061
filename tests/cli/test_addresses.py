"""Bootstrap addresses as Kafka's clients take them, and addresses at which no broker can be."""

import re
import subprocess

import pytest
from harness.connect import Worker
from harness.processes import Cluster, binary, running

from shell import Shell

CLIENTS = ["topics list", "kafka-topics --list", "kafka-console-producer --topic t",
           "kafka-console-consumer --topic t --from-beginning --max-messages 1"]


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("addresses"), 1, offsets_topic_num_partitions="1")) as cluster:
        yield cluster.brokers[0]


@pytest.mark.long
def test_a_protocol_and_one_wrong_port_are_passed_over(broker):
    shell = Shell(f"127.0.0.1:{broker.http_port}, PLAINTEXT://{broker.address},")
    assert [shell.run(line).stdout for line in CLIENTS][-1] == "secret\n"


def test_connect_takes_a_protocol(broker, tmp_path):
    shell, file = Shell(broker.address), tmp_path / "lines.txt"
    shell.run("topics create lines")
    file.write_text("hello\n")
    worker = Worker(tmp_path, f"PLAINTEXT://{broker.address}")
    try:
        worker.start({"name": "lines", "connector.class": "FileStreamSource", "file": str(file), "topic": "lines"})
        assert "hello" in shell.run("consume lines --follow --max 1").stdout
    finally:
        worker.kill()


@pytest.mark.parametrize("line", [*CLIENTS, "kafka-console-share-consumer --topic t", "doctor"])
def test_a_wrong_address_is_explained(broker, line):
    for address, cause in {f"127.0.0.1:{broker.http_port}": "serves HTTP", "SSL://no-port": "Invalid url"}.items():
        done = Shell(address).run(line, None)
        assert done.returncode and cause in done.stdout + done.stderr, done


def test_a_controller_listener_is_no_second_cluster(broker):
    controller = re.search(r"CONTROLLER://([^,]+)", broker.settings["listeners"])[1]
    findings = Shell(f"{controller},{broker.address}").rows("doctor", code=None)
    assert [row for row in findings if "is nearly full" not in row["problem"]] == []


def test_health_takes_a_url(broker):
    subprocess.run([binary(), "health", "--address", f"http://127.0.0.1:{broker.http_port}/"], check=True, timeout=60)
