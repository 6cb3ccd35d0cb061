"""The page on connecting applications: each example runs as printed, and each mistake gives the error that it lists."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import Producer
from harness.kafka import QUICK_START_JVM, java_command
from harness.processes import binary, free_ports, wait_for
from harness.secure import SecureCluster

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/develop/connecting.md").read_text()


def java(directory, source):
    (directory / "Hello.java").write_text(source)
    return java_command("Hello.java")


def spring(directory, properties, source):
    (directory / "application.properties").write_text(properties)
    (directory / "Hello.java").write_text(source)
    subprocess.run(["mvn", "--batch-mode", "--quiet", "--file", Path(__file__).with_name("spring") / "pom.xml",
                    "dependency:build-classpath", f"-Dmdep.outputFile={directory / 'jars'}"],
                   env={"MAVEN_OPTS": " ".join(QUICK_START_JVM), **os.environ}, check=True)
    jars = (directory / "jars").read_text()
    subprocess.run(["javac", "-cp", jars, "-d", "classes", "Hello.java"], cwd=directory, check=True)
    return java_command("hello.Hello", jars=f"classes:{jars}")


def python(_, source):
    return [sys.executable, "-c", source]


def go(directory, source):
    for name in ("go.mod", "go.sum"):
        shutil.copy(ROOT / "tests/clients/go" / name, directory)
    (directory / "hello.go").write_text(source)
    subprocess.run(["go", "build", "-o", "hello"], cwd=directory, check=True)
    return ["./hello"]


def node(directory, source):
    for name in ("package.json", "package-lock.json"):
        shutil.copy(ROOT / "tests/clients/node" / name, directory)
    subprocess.run(["npm", "ci", "--no-audit", "--no-fund"], cwd=directory, check=True)
    (directory / "hello.js").write_text(source)
    return ["node", "hello.js"]


BUILDERS = {"Java": java, "Spring Boot": spring, "Python": python, "Go": go, "Node.js": node}


@pytest.mark.long(except_ids=["Python"])
@pytest.mark.parametrize("heading", BUILDERS)
def test_an_example_reads_its_record(heading, make_cluster, tmp_path):
    cluster = make_cluster(1)
    subprocess.run([binary(), "topics", "create", "greetings", "--bootstrap-server", cluster.bootstrap], check=True)
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0].replace("localhost:9092", cluster.bootstrap)
    project = tmp_path / "project"
    project.mkdir()
    command = BUILDERS[heading](project, *re.findall(r"^```\w+\n(.*?)^```", section, re.M | re.S))
    # Some examples listen until they are stopped.
    with subprocess.Popen(command, cwd=project, stdout=subprocess.PIPE, text=True) as example:
        try:
            assert "ahoj\n" in example.stdout
        finally:
            example.kill()


def test_each_mistake_gives_the_error_that_the_page_lists(new_cluster, capfd):
    cluster = new_cluster(1, kind=SecureCluster, authorizer=True).start()
    alice = {"bootstrap.servers": cluster.bootstrap, **cluster.access("alice").librdkafka()}
    mistakes = {
        "Connection refused": alice | {"bootstrap.servers": f"127.0.0.1:{free_ports(1)[0]}"},
        "Disconnected": {"bootstrap.servers": cluster.bootstrap},
        "certificate verify failed": {name: value for name, value in alice.items() if name != "ssl.ca.location"},
        "Authentication failed": alice | {"sasl.password": "wrong"},
        "TOPIC_AUTHORIZATION_FAILED": alice,
    }
    for message, settings in mistakes.items():
        assert message in PAGE
        expect_error(message, settings, capfd)


def expect_error(message, settings, capfd):
    """librdkafka reports some errors only in its log."""
    errors = []
    producer = Producer(settings | {"error_cb": errors.append})
    producer.produce("greetings", b"ahoj", on_delivery=lambda error, _: errors.append(error))

    def is_reported():
        producer.poll(0.05)
        return message in f"{errors} {capfd.readouterr().err}"

    wait_for(message, is_reported)
