"""Compose files switch to Vltava and back with the commands of docs/start/import.md, migration.md and trial.md."""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

import kafka_images
import pytest
import yaml

from harness.kafka import release_jars

pytestmark = pytest.mark.timeout(900)

HERE = Path(__file__).parent
LOCALHOST = "PLAINTEXT://localhost:9092"
CASES = yaml.safe_load((HERE / "public_compose.yaml").read_text())


def recipe(page, heading):
    """The code blocks of a section."""
    text = (HERE.parents[1] / "docs/start" / page).read_text()
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


EDIT, CHECK, SWITCH, RESCUE = recipe("import.md", "A compose file")
ADDITION, START, MIRROR, REPLACEMENT = recipe("migration.md", "A compose file with ZooKeeper")
STOP, RETURN_EDIT, RETURN, KAFKA_EDIT, START_KAFKA = recipe("trial.md", "A compose file")


class Project:
    """A running compose file, which a test edits through `services`."""

    def __init__(self, compose, directory, vendor, services):
        self.directory, self.vendor, self.services = directory, kafka_images.VENDORS[vendor], services
        self.compose = compose(self.save())

    def save(self):
        mounts = [mount for service in self.services.values() for mount in service.get("volumes", [])]
        volumes = {mount.split(":")[0]: {} for mount in mounts}
        (self.directory / "compose.yml").write_text(json.dumps({"services": self.services, "volumes": volumes}))
        return self.directory / "compose.yml"

    def edit(self, name, changes):
        service = self.services[name]
        service |= changes | {"environment": service["environment"] | changes.get("environment", {})}

    def enter(self, commands, *names, status=0):
        """Types commands that the manual gives for the service `kafka`."""
        self.save()
        commands = re.sub(r"(?<= )kafka(?=[ )\n])", " ".join(names), commands)
        commands = commands.replace("docker compose", shlex.join(self.compose.command))
        done = subprocess.run(["bash", "-eo", "pipefail", "-c", commands], cwd=self.directory, text=True, timeout=300,
                              stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)  # fmt: skip
        print(commands, done.stdout)
        assert done.returncode == status
        return done.stdout

    def check(self, name, status):
        return self.enter(re.sub(r"\S+\.properties", self.vendor.properties_file, CHECK), name, status=status)

    def use(self, action, name, brokers):
        """Runs the application in a service's network, which needs root. Returns the records and committed offsets."""
        listeners = self.services[name]["environment"].get(f"{self.vendor.prefix}ADVERTISED_LISTENERS", LOCALHOST)
        inspect = ["docker", "inspect", "--format", "{{.State.Pid}} {{.ResolvConfPath}}"]
        container = self.compose.run("ps", "--quiet", name).strip()
        pid, resolver = subprocess.check_output([*inspect, container], text=True).split()
        script = f'mount --bind {resolver} /etc/resolv.conf && exec "$@"'
        inside = ["nsenter", f"--target={pid}", "--net", "unshare", "--mount", "sh", "-c", script, "sh"]
        arguments = [action, re.search("://([^,]*)", listeners)[1], str(brokers)]
        command = [*inside, sys.executable, HERE / "application.py", *arguments]
        return json.loads(subprocess.check_output(command, timeout=300))


def services_of(case, vendor):
    prefix, image = kafka_images.VENDORS[vendor].prefix, kafka_images.build(vendor, release_jars(case["release"]))
    settings = {"node.id": "{n}", "process.roles": "broker,controller", "controller.listener.names": "CONTROLLER"}
    settings |= case["settings"]
    variables = {prefix + name.upper().replace(".", "_"): value for name, value in settings.items()} | case["variables"]
    return {
        name: {"image": image, "volumes": [f"{name}:{case['volume']}"], **case.get("options", {}),
               "environment": {key: str(value).format(n=node) for key, value in variables.items()}}
        for name, node in case.get("nodes", {"kafka": 1}).items()
    }  # fmt: skip


def follow_advice(service, name, refusals):
    """Edits the service as the refusals say. Returns the directories that are outside its volumes."""
    outside = []
    for refusal in refusals:
        service["environment"] |= dict(re.findall(r"set (KAFKA_\w+)=(.*)\.$", refusal))
        service |= dict(re.findall('`(user): "(.*)"`', refusal))
        outside += re.findall(r"Kafka's (\S+) is outside the volumes", refusal)
    service["volumes"] += [f"{name}-new:{path}" for path in outside]
    return outside


def assert_continues(after, before):
    assert after["committed"] == before["committed"] == [4, 5, 6]
    for now, then in zip(after["records"], before["records"], strict=True):
        assert now[:10] == then and [offset for offset, _ in now] == list(range(20))


@pytest.mark.parametrize("source", CASES)
def test_a_public_compose_file_is_taken_over(compose, tmp_path, source):
    case, outside = CASES[source], {}
    vendor, expected = case["image"].split("/")[0], case.get("refused", [])
    project = Project(compose, tmp_path, vendor, services_of(case, vendor))
    names = list(project.services)
    before = project.use("write", names[0], len(names))

    for name in names:
        project.edit(name, yaml.safe_load(EDIT))
        said = project.check(name, status=1 if expected else 0)
        refusals = re.findall("^Refused: .*", said, re.MULTILINE)
        assert all(text in refusal for text, refusal in zip(expected, refusals, strict=True))
        assert "Changes: broker.session.timeout.ms was 9000, and becomes 2000" in said
        outside[name] = follow_advice(project.services[name], name, refusals)
        if expected and not outside[name]:
            project.check(name, status=0)

    stop, start = SWITCH.splitlines(keepends=True)
    project.enter(stop, *names)
    for name in names:
        for path in outside[name]:
            project.enter(RESCUE.replace("/tmp/kafka-logs", path), name)
    project.enter(start)
    project.compose.wait_ready(*names)
    after = project.use("write", names[0], len(names))
    assert_continues(after, before)
    if "health" in case:
        project.compose.exec(names[0], *case["health"].split())

    for name in names:
        project.enter("docker compose run --rm --no-deps -T kafka import-kafka --finalize", name)
    project.compose.run("up", "--detach", "--force-recreate")
    assert project.use("read", names[0], len(names)) == after


def test_the_defaults_of_apaches_image_are_taken_over_without_variables(compose, tmp_path):
    case = {"release": "4.1.0", "volume": "/tmp/kraft-combined-logs", "variables": {}, "options": {"user": "0"}}
    case["settings"] = {
        "controller.quorum.voters": "1@localhost:9093", "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "advertised.listeners": LOCALHOST, "inter.broker.listener.name": "PLAINTEXT", "log.dirs": case["volume"],
        "offsets.topic.replication.factor": 1,
    }  # fmt: skip
    project = Project(compose, tmp_path, "apache", services_of(case, "apache"))
    before = project.use("write", "kafka", 1)
    # Only the stand-in needs them.
    project.services["kafka"]["environment"] = {}
    project.edit("kafka", yaml.safe_load(EDIT))
    assert not re.search("^Changes: .*(listener|voters|replication)", project.check("kafka", status=0), re.MULTILINE)
    project.enter(SWITCH, "kafka")
    project.compose.wait_ready("kafka")
    assert_continues(project.use("write", "kafka", 1), before)


def test_a_second_copy_is_not_mixed_with_the_first(tmp_path):
    """Segments that Kafka has removed in between would return."""
    (tmp_path / "meta.properties").touch()
    (tmp_path / "volume").mkdir()
    archive = subprocess.check_output(["busybox", "tar", "-c", "meta.properties"], cwd=tmp_path)
    extract = ["busybox", "tar", *re.search("--entrypoint tar kafka (.*) -C", RESCUE)[1].split()]
    assert [subprocess.run(extract, input=archive, cwd=tmp_path / "volume").returncode for _ in range(2)] == [0, 1]


def test_a_compose_file_with_zookeeper_switches_through_a_mirror(compose, tmp_path):
    """After 4uvirik/my-platform, whose only listener no other container can use, but with Kafka 3.5."""
    image = kafka_images.build("confluentinc", release_jars("3.5.2"))
    zookeeper = ["java", "-cp", "/opt/jars/*", "-Dzookeeper.admin.enableServer=false",
                 "org.apache.zookeeper.server.ZooKeeperServerMain", "2181", "/tmp/zookeeper"]  # fmt: skip
    project = Project(compose, tmp_path, "confluentinc", {
        "zookeeper": {"image": image, "entrypoint": zookeeper},
        "kafka": {"image": image, "environment": {
            "KAFKA_BROKER_ID": "1", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181",
            "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
            "KAFKA_ZOOKEEPER_CONNECTION_TIMEOUT_MS": "120000",
        }},
    })  # fmt: skip
    before = project.use("write", "kafka", 1)
    project.edit("kafka", {"image": "vltava"})
    assert re.search("uses ZooKeeper.*docs/start/migration.md", project.check("kafka", status=1))
    project.edit("kafka", {"image": image})

    project.services |= yaml.safe_load(ADDITION)["services"]
    project.enter(START)
    project.compose.wait_ready("vltava")
    project.enter(MIRROR.replace("kafka:29092", "localhost:9092"))
    del project.services["vltava"], project.services["zookeeper"]
    project.edit("kafka", yaml.safe_load(REPLACEMENT)["services"]["kafka"])
    project.enter("docker compose up -d --remove-orphans")
    assert_continues(project.use("write", "kafka", 1), before)


def test_three_brokers_that_never_were_kafka_return_to_it(compose, tmp_path):
    services = yaml.safe_load((HERE.parents[1] / "deploy/compose/three-brokers.yml").read_text())["services"]
    for service in services.values():
        del service["ports"]
    project, names = Project(compose, tmp_path, "apache", services), list(services)
    project.compose.wait_ready(*names)
    before = project.use("write", names[0], 3)

    project.enter(STOP, *names)
    for name in names:
        project.edit(name, yaml.safe_load(RETURN_EDIT))
    said = project.enter(RETURN, *names)
    on_kafka = yaml.safe_load(KAFKA_EDIT) | {"image": kafka_images.build("apache", release_jars("4.4.0"))}
    assert said.count(on_kafka["command"].rpartition("/bin/")[2]) == said.count("exited with code 0") == 3

    for name in names:
        project.edit(name, on_kafka)
    project.enter(START_KAFKA)
    assert_continues(project.use("write", names[0], 3), before)
