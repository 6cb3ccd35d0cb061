"""`import-kafka --check` with Kafka's properties. `tests/containers/test_switching.py` runs Kafka itself."""

import fcntl
import subprocess

import pytest

from harness.processes import binary

KRAFT = "process.roles=broker,controller\n"


def check(kafka, **variables):
    """Everything that the check prints when it refuses."""
    done = subprocess.run([binary(), "import-kafka", "--check"], input=kafka, env=variables, text=True,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=60)
    assert done.returncode == 1, done.stdout
    return done.stdout


def changes(said):
    return [line for line in said.splitlines() if line.startswith("Changes: ")]


@pytest.mark.parametrize(("kafka", "expected"), [
    ("", "needs the properties file of the running Kafka"),
    ("cat: cannot open server.properties", "needs the properties file of the running Kafka"),
    ("zookeeper.connect=zookeeper:2181", "mirror; see docs/start/migration.md"),
    (KRAFT + "log.dirs=/no/such/logs", "Refused: Kafka's /no/such/logs is outside the volumes"),
    (KRAFT + "metadata.log.dir=/no/such/metadata", "Refused: Kafka's /no/such/metadata is outside the volumes"),
    (KRAFT, "Refused: the import is not requested"),
    (KRAFT + "log.retention.hours=-1", "Refused: log.retention.hours was -1, and becomes 168"),
    (KRAFT + "num.partitions=6", "num.partitions was 6, and becomes 1. To keep it, set KAFKA_NUM_PARTITIONS=6."),
    # A later line stands for an --override of Kafka's command.
    (KRAFT + "log.retention.hours=168\nlog.retention.hours=-1", "Refused: log.retention.hours was -1"),
    (KRAFT + "controller.quorum.voters=1@localhost:9093,2@b:9093", "Changes: controller.quorum.voters was"),
    (KRAFT, "Changes: broker.session.timeout.ms was 9000, and becomes 2000"),
    (KRAFT, "Changes: the balancer may move replicas"),
])
def test_the_check_names_what_it_finds(kafka, expected):
    assert expected in check(kafka)


def test_settings_that_stay_and_secrets_are_not_shown():
    said = check(KRAFT + "num.partitions=6\nssl.key.password=hunter2", KAFKA_CFG_NUM_PARTITIONS="6",
                 KAFKA_BROKER_SESSION_TIMEOUT_MS="9000", KAFKA_VLTAVA_BALANCER_MODE="off")
    assert "KAFKA_CFG_BROKER_HEARTBEAT_INTERVAL_MS=2000" in said
    assert not any(text in said for text in ["num.partitions", "hunter2", "session.timeout", "balancer"]), said


def test_a_node_that_runs_alone_needs_no_settings_for_its_quorum():
    """As with Apache's image without variables."""
    said = check(KRAFT + """
        controller.quorum.voters=1@localhost:9093
        controller.listener.names=CONTROLLER
        listeners=PLAINTEXT://:9092,CONTROLLER://:9093
        inter.broker.listener.name=PLAINTEXT
        listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,\\
            SASL_SSL:SASL_SSL
        offsets.topic.replication.factor=1
        transaction.state.log.replication.factor=1
        transaction.state.log.min.isr=1
    """)
    assert changes(said) == changes(check(KRAFT))


def test_a_directory_that_kafka_has_not_locked_is_an_old_copy(tmp_path):
    (tmp_path / "meta.properties").write_text("version=1\nnode.id=1\ncluster.id=4L6g3nShT-eMCtK--X86sw\n")
    kafka = f"{KRAFT}log.dirs={tmp_path}"
    assert "is an old copy" in check(kafka, KAFKA_LOG_DIRS=str(tmp_path))
    with (tmp_path / ".lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        assert "is an old copy" not in check(kafka, KAFKA_LOG_DIRS=str(tmp_path))
