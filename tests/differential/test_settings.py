"""Every broker and topic setting of Kafka, at its default and its bounds, against Kafka's own validation."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from endpoint import BROKER
from intended import assert_all_intended
from mismatch import Mismatch
from pair import SETTINGS

from harness.history import EAGER
from harness.kafka import java_command
from harness.processes import Cluster, binary

#: The least that Kafka starts with. Nothing binds these ports: both sides only validate.
BASE = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "listeners": "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "1@localhost:9093",
}

BITS = {"SHORT": 16, "INT": 32, "LONG": 64}

DURATIONS_AND_SIZES = (
    r"(broker|connections\.max\.idle|controller\.quorum\.election|fetch|leader|log|offsets?|producer|replica|request"
    r"|transaction(al)?)\.(.*\.)?(ms|seconds|minutes|hours|bytes|size)"
)

#: At this bound the setting rightly rejects or delays a record.
OBSTRUCTIVE = {
    min: {"log.message.timestamp.before.max.ms", "log.message.timestamp.after.max.ms"},
    max: {"controller.quorum.election.timeout.ms"},
}

COMBINATIONS = [
    {"inter.broker.listener.name": "plaintext"},
    {"inter.broker.protocol.version": "3.6", "ui.port": "8080", "max.request.size": "1", "kraft.mode": "true"},
    {"zookeeper.connect": "localhost:2181"},
    {"log.retention.hours": "0", "log.retention.ms": "5"},
    {"log.retention.hours": "5", "log.retention.minutes": "-3"},
    {"log.roll.hours": "5", "log.roll.ms": "7"},
    {"log.cleaner.min.compaction.lag.ms": "9", "log.cleaner.max.compaction.lag.ms": "8"},
    {"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "127.0.0.1:5,localhost:3"},
    {"broker.heartbeat.interval.ms": "2000", "broker.session.timeout.ms": "2000"},
    {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": "CONTROLLER://localhost:9093"},
    {"advertised.listeners": "plaintext://::1:9092"},
    {"listener.name.plaintext.max.connections": "5"},
    {"listeners": "PLAINTEXT://127.0.0.1:9092,V6://[::1]:9092,CONTROLLER://:9093",
     "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT, v6 : plaintext,CONTROLLER:PLAINTEXT,"},
]

FILES = [
    b"# caf\xe9\nlog.retention.ms=5",
    b"# comment\rlog.retention.ms=5\rlog.roll.ms=6\r",
    b"  log.retention.ms : 5 \t\r\nlog.roll.ms 6\r\n",
    b"log.cleanup.policy=compact,\\\r\n    delete\\",
    b"log.retention.ms=5\nlog.retention.ms=\\u0036",
    b"[section]\n; comment\n// comment\nlog.retention.ms=5",
    b"log.retention.ms=5 # comment",
    b'log.retention.ms="5"',
    b"log.dirs=C:\\users\\kafka",
]


class KafkaValidator:
    """The client of KafkaSettings.java."""

    def __init__(self, process):
        self.process = process
        self.definitions = json.loads(process.stdout.readline())

    def validate(self, **request):
        """The resulting topic settings, or None if Kafka refuses."""
        print(json.dumps(request), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline()).get("values")


@pytest.fixture(scope="module")
def validator():
    command = java_command(str(Path(__file__).with_name("KafkaSettings.java")))
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        yield KafkaValidator(process)


@pytest.fixture
def admin(vltava):
    return AdminClient({"bootstrap.servers": vltava.bootstrap})


def boundary_values(name, definition):
    """The default, the limits of the type, both sides of each bound, each allowed word, and malformed text."""
    kind, valid, default = definition["type"], definition["valid"], BASE.get(name, definition["default"])
    if kind in BITS:
        limit = 2 ** (BITS[kind] - 1)
        bounds = [int(bound) + step for bound in re.findall(r"-?\d+", valid) for step in (-1, 0, 1)]
        values = [-limit, -2, -1, 0, 1, limit - 1, limit, *bounds]
    elif kind == "DOUBLE":
        values = ["-0.1", "0", "1", "1.1", "5e-1", "0.5d", "0,5", "NaN"]
    elif kind == "BOOLEAN":
        values = ["TRUE", "false", "yes"]
    else:
        words = re.findall(r"\w+", valid.partition("[")[2])
        values = [*words, *(word.swapcase() for word in words), "nonsense"]
        if kind == "LIST" and default is not None:
            values += [f"{default}, {default}", f"{default},"]
    return list(dict.fromkeys(str(value) for value in [default, "", *values] if value is not None))


def check(settings, *file):
    overrides = [f"--override={name}={value}" for name, value in {**BASE, **settings}.items()]
    done = subprocess.run([binary(), "serve", "--check", *file, *overrides], capture_output=True, text=True, env={})
    assert done.returncode in (0, 1), f"{settings}: {done.stderr}"
    return done


def normalized(value):
    """Vltava reports a value as it was written, and Kafka as it was parsed."""
    if value is None:
        return None
    for number in (int, float):
        try:
            return number(value.removesuffix("d"))
        except ValueError:
            continue
    return {word.strip().lower() for word in value.split(",")} - {""}


def compare(case, expected, done):
    """The differences between Kafka's result and that of `serve --check`."""
    if done.returncode != 0:
        return [] if expected is None else [Mismatch("setting", case, "starts", True, done.stderr)]
    if expected is None:
        # Earlier releases start with any value of some settings, so an invalid one gets a warning instead of an error.
        is_replaced = re.search(r"Invalid value .*; using the default|using the defaults of both", done.stderr)
        return [] if is_replaced else [Mismatch("setting", case, "starts", False, True)]
    actual = dict(line.split("=", 1) for line in done.stdout.partition("# Topic defaults\n")[2].splitlines())
    return [
        Mismatch("setting", case, name, value, actual.get(name))
        for name, value in expected.items() if normalized(value) != normalized(actual.get(name))
    ]


def compare_settings(validator, settings):
    case = " ".join(f"{name}={value}" for name, value in settings.items())
    return compare(case, validator.validate(broker={**BASE, **settings}), check(settings))


@pytest.mark.long
def test_broker_settings_at_their_bounds(validator):
    mismatches = []
    ignored = {}
    for name, definition in validator.definitions["broker"].items():
        values = boundary_values(name, definition)
        if f"{name} is a setting of Kafka's that is not honoured" in check({name: "nonsense"}).stderr:
            ignored[name] = values
            continue
        for value in values:
            mismatches += compare_settings(validator, {name: value})
    # A setting without effect never stops the start, whatever Kafka says of its value. These can share processes.
    for index in range(max(map(len, ignored.values()))):
        done = check({name: values[index % len(values)] for name, values in ignored.items()})
        assert done.returncode == 0, done.stderr
    assert_all_intended(mismatches)


@pytest.mark.long
@pytest.mark.parametrize("extreme", [min, max])
def test_a_broker_serves_with_all_durations_and_sizes_at_a_bound(validator, tmp_path, extreme):
    settings = {}
    for name, definition in validator.definitions["broker"].items():
        if definition["type"] in BITS and re.fullmatch(DURATIONS_AND_SIZES, name) and name not in OBSTRUCTIVE[extreme]:
            numbers = sorted(filter(None, boundary_values(name, definition)), key=int, reverse=extreme is max)
            settings[name] = next(n for n in numbers if validator.validate(broker={**BASE, **settings, name: n}))
    cluster = Cluster(tmp_path, 1, **settings)
    try:
        offsets = []
        producer = Producer({"bootstrap.servers": cluster.start().bootstrap, **EAGER})
        producer.produce("bounds", b"x", on_delivery=lambda error, record: offsets.append(error or record.offset()))
        producer.flush(30)
        assert offsets == [0]
        cluster.stop()
        assert cluster.broker(1).process.returncode == 0 and "panicked" not in cluster.broker(1).log_text()
    finally:
        cluster.destroy()


def test_combinations_of_broker_settings(validator):
    assert validator.validate(broker=BASE)
    assert_all_intended(mismatch for settings in COMBINATIONS for mismatch in compare_settings(validator, settings))


@pytest.mark.parametrize("content", FILES)
def test_properties_files(validator, tmp_path, content):
    file = tmp_path / "server.properties"
    file.write_bytes(content)
    assert_all_intended(compare(repr(content), validator.validate(broker=BASE, file=str(file)), check({}, file)))


def test_described_broker_defaults(validator, admin, vltava):
    (future,) = admin.describe_configs([ConfigResource("broker", "1")]).values()
    described = future.result(30)
    mismatches = []
    for name, definition in validator.definitions["broker"].items():
        # An internal setting is described only if the properties file sets it.
        assert (name in described) == (not definition["internal"] or name in vltava.broker(1).settings), name
        if name in described and described[name].is_default and described[name].value != definition["default"]:
            mismatches.append(Mismatch("setting", name, "default", definition["default"], described[name].value))
    assert_all_intended(mismatches)


def test_broker_settings_that_can_change_at_run_time(validator, scope):
    for name, definition in validator.definitions["broker"].items():
        if definition["default"] and not definition["internal"]:
            with scope.case(f"dynamic {name}"):
                configs = [{"Name": name, "Value": SETTINGS.get(name, definition["default"])}]
                resource = {"ResourceType": BROKER, "ResourceName": "", "Configs": configs}
                scope.pair.call("IncrementalAlterConfigs", Resources=[resource], ValidateOnly=True)
    assert_all_intended(scope.pair.mismatches)


def test_topic_settings_at_their_bounds(validator, admin):
    definitions = validator.definitions["topic"]
    cases = [(name, value) for name in definitions for value in boundary_values(name, definitions[name])]
    topics = [NewTopic(f"setting-{index}", 1, 1, config=dict([case])) for index, case in enumerate(cases)]
    futures = admin.create_topics(topics, validate_only=True)
    mismatches = []
    for (name, value), topic in zip(cases, topics, strict=True):
        error = futures[topic.topic].exception(30)
        actual = error.args[0].name() if error else "NONE"
        expected = "NONE" if validator.validate(broker=BASE, topic={name: value}) else "INVALID_CONFIG"
        if actual != expected:
            mismatches.append(Mismatch("setting", f"{name}={value}", "creates topic", expected, actual))
    assert_all_intended(mismatches)
