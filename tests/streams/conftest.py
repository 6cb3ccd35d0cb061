"""One broker for the whole suite, and programs that end with their test."""

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from harness.examples import Program, example_command
from harness.history import EAGER
from harness.kafka import KafkaCluster
from harness.processes import SHORT_REBALANCE_DELAY, Cluster
from harness.topics import consume, deliver

SMALL = {"offsets.topic.num.partitions": "1", "transaction.state.log.num.partitions": "1",
         "group.min.session.timeout.ms": "1000"}

#: The tests wait for results and offsets, which a program publishes when it commits.
SHORT_COMMIT_INTERVAL = {"commit.interval.ms": 100}


def pytest_addoption(parser):
    parser.addoption("--kafka", action="store_true", help="run on an Apache Kafka broker")
    parser.addoption("--seed", type=int, default=1, help="of the input that is compared with Kafka Streams")


class Topics:
    """Writes and reads a cluster's topics."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.common = {"bootstrap.servers": cluster.bootstrap, "log_level": 0, **EAGER}
        self.admin = AdminClient(self.common)
        self.producer = Producer({**self.common, "enable.idempotence": True, "partitioner": "murmur2_random"})

    def create(self, *names, partitions=2):
        for created in self.admin.create_topics([NewTopic(name, partitions) for name in names]).values():
            created.result(60)
        self.cluster.wait_in_sync(*names)

    def names(self):
        return set(self.admin.list_topics(timeout=60).topics)

    def write(self, topic, records):
        """Each record holds keyword arguments of `produce`."""
        deliver(self.producer, topic, records)

    def read(self, topic):
        """All committed records, in order within each partition."""
        partitions = self.cluster.topic(topic)
        return consume(self.cluster, topic, partitions=partitions) if partitions else []

    def committed(self, group):
        """The sum of the group's offsets in each topic."""
        sums = {}
        for (topic, _), (offset, _) in self.cluster.committed(group).items():
            sums[topic] = sums.get(topic, 0) + max(offset, 0)
        return sums


@pytest.fixture(scope="session")
def topics(tmp_path_factory, request):
    kind = KafkaCluster if request.config.getoption("kafka") else Cluster
    cluster = kind(tmp_path_factory.mktemp("cluster"), 1, **SMALL, **SHORT_REBALANCE_DELAY)
    try:
        yield Topics(cluster.start())
    finally:
        cluster.destroy()


@pytest.fixture
def start(tmp_path, topics):
    """Starts a command, or an example with a short commit interval and with settings in which `_` stands for `.`."""
    programs = []

    def start_program(program, **overrides):
        settings = {"bootstrap.servers": topics.cluster.bootstrap, "state.dir": tmp_path, **SHORT_COMMIT_INTERVAL,
                    **{name.replace("_", "."): value for name, value in overrides.items()}}
        command = example_command(program, settings) if isinstance(program, str) else program
        programs.append(Program(command, tmp_path / f"program-{len(programs)}.log"))
        return programs[-1]

    yield start_program
    for program in programs:
        program.kill()
