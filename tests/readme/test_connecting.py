"""The page on connecting applications: each example runs as printed, and each mistake gives the error that it lists."""

import os
import re
import shlex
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


def maven_class_path(directory, pom):
    subprocess.run(["mvn", "--batch-mode", "--quiet", "--file", pom, "dependency:build-classpath",
                    f"-Dmdep.outputFile={directory / 'jars'}"],
                   env={"MAVEN_OPTS": " ".join(QUICK_START_JVM), **os.environ}, check=True)
    return (directory / "jars").read_text()


def java(directory, source, release=None):
    (directory / "Hello.java").write_text(source)
    if release is None:
        return java_command("Hello.java")
    (directory / "pom.xml").write_text(f"""<project><modelVersion>4.0.0</modelVersion>
        <groupId>example</groupId><artifactId>hello</artifactId><version>1</version>
        <dependencies><dependency>
            <groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>{release}</version>
        </dependency></dependencies></project>""")
    return java_command("Hello.java", jars=maven_class_path(directory, directory / "pom.xml"))


def spring(directory, properties, source, release="4"):
    (directory / "application.properties").write_text(properties)
    (directory / "Hello.java").write_text(source)
    jars = maven_class_path(directory, Path(__file__).with_name("spring") / f"boot-{release}.xml")
    subprocess.run(["javac", "-cp", jars, "-d", "classes", "Hello.java"], cwd=directory, check=True)
    return java_command("hello.Hello", jars=f"classes:{jars}")


def python(directory, source, release=None):
    if release is not None:
        # The program's directory comes first on its path.
        install = [sys.executable, "-m", "pip", "install", "--quiet", "--target", directory]
        subprocess.run([*install, f"confluent-kafka=={release}"], check=True)
    (directory / "hello.py").write_text(source)
    return [sys.executable, "hello.py"]


def go(directory, source, release=None):
    (directory / "hello.go").write_text(source)
    if release is None:
        for name in ("go.mod", "go.sum"):
            shutil.copy(ROOT / "tests/clients/go" / name, directory)
    else:
        (directory / "go.mod").write_text(f"module hello\n\nrequire github.com/twmb/franz-go v{release}\n")
    subprocess.run(["go", "build", "-mod=mod", "-o", "hello"], cwd=directory, check=True)
    return ["./hello"]


def node(directory, source, release=None):
    for name in ("package.json", "package-lock.json"):
        shutil.copy(ROOT / "tests/clients/node" / name, directory)
    install = ["ci"] if release is None else ["install", f"kafkajs@{release}"]
    subprocess.run(["npm", *install, "--no-audit", "--no-fund"], cwd=directory, check=True)
    (directory / "hello.js").write_text(source)
    return ["node", "hello.js"]


BUILDERS = {"Java": java, "Spring Boot": spring, "Python": python, "Go": go, "Node.js": node}
LIBRARIES = {"Java": "kafka-clients", "Python": "confluent-kafka", "Go": "franz-go", "Node.js": "kafkajs"}


def section(heading):
    """Without its subsections."""
    return PAGE.split(f"\n{heading}\n")[1].split("\n##")[0]


def blocks(text):
    return re.findall(r"^```\w+\n(.*?)^```", text, re.M | re.S)


def expect_greeting(example):
    """Some examples listen until they are stopped."""
    with example:
        try:
            assert "ahoj\n" in example.stdout
        finally:
            example.kill()


def run_example(heading, cluster, project, **options):
    subprocess.run([binary(), "topics", "create", "greetings", "--bootstrap-server", cluster.bootstrap], check=True)
    sources = blocks(section(f"## {heading}").replace("localhost:9092", cluster.bootstrap))
    project.mkdir()
    command = BUILDERS[heading](project, *sources, **options)
    expect_greeting(subprocess.Popen(command, cwd=project, stdout=subprocess.PIPE, text=True))


@pytest.mark.long(except_ids=["Python"])
@pytest.mark.parametrize("heading", BUILDERS)
def test_an_example_reads_its_record(heading, make_cluster, tmp_path):
    run_example(heading, make_cluster(1), tmp_path / "project")


@pytest.mark.long
@pytest.mark.parametrize("heading", BUILDERS)
def test_an_example_works_with_an_old_release(heading, make_cluster, tmp_path):
    if heading == "Spring Boot":
        release = "3"
    else:
        [release] = re.findall(rf"^\| {LIBRARIES[heading]} \| (\S+) \|$", section("## The oldest clients"), re.M)
    run_example(heading, make_cluster(1), tmp_path / "project", release=release)


@pytest.mark.long
@pytest.mark.parametrize("heading", BUILDERS)
def test_an_example_logs_in_over_tls(heading, machine):
    start, add_user = blocks(section("## TLS and a login"))
    machine.install_built_binary()
    machine.start(start)
    machine.run(add_user)
    [secured] = blocks(section(f"### {heading}"))
    sources = [re.sub(r".*localhost:9092.*\n", secured, source) for source in blocks(section(f"## {heading}"))]
    if heading == "Go":
        imports = "".join(f'"{name}"\n' for name in re.findall(r"`([\w./-]+)`[,. ]", section("### Go")))
        sources = [sources[0].replace("import (\n", f"import (\n{imports}")]
    command = shlex.join(BUILDERS[heading](machine.directory, *sources))
    expect_greeting(machine.spawn(f"exec {command}", stdout=subprocess.PIPE, text=True))
    machine.interrupt()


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
