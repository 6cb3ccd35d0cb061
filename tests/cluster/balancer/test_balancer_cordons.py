"""`cordoned.log.dirs` (KIP-1066)."""

import struct
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import NewPartitions, NewTopic
from test_balancer import PROMPT, TOPIC, add_node, admin_of, let_it_plan, replica_counts, wait_for_replicas
from test_balancer_disks import hosted
from test_log_dirs import DESCRIBE_LOG_DIRS, alter_replica_log_dir

from harness import wire
from harness.balancing import alter_broker_config, by_broker
from harness.processes import Broker, Cluster, wait_for
from harness.topics import create_topic

CORDONED = "cordoned.log.dirs"

UNABLE = "Unable to replicate the partition {} time(s): "
NO_BROKER = "INVALID_REPLICATION_FACTOR", UNABLE.format(1) + (
    "All brokers are currently fenced, or have all their log directories cordoned.")
NOT_ON_TWO = "INVALID_REPLICA_ASSIGNMENT", (
    "The manual partition assignment includes broker 2, but all its log directories are cordoned.")

#: What `observe` returns for Apache Kafka 4.4.0.
AS_IN_KAFKA = {
    "too many replicas": ("INVALID_REPLICATION_FACTOR", UNABLE.format(2) + (
        "The target replication factor of 2 cannot be reached because only 1 broker(s) are registered or some brokers "
        "have all their log directories cordoned.")),
    "assignment": NOT_ON_TWO,
    "new logs": (0, 4),
    "assignment of a new partition": NOT_ON_TWO,
    "reassignment": "INVALID_REPLICA_ASSIGNMENT",
    "move to a cordoned directory": 39,
    "unknown directory": "INVALID_REQUEST",
    "* and a directory": "INVALID_REQUEST",
    "default of all brokers": "INVALID_REQUEST",
    "all cordoned": NO_BROKER,
    "all cordoned, new partition": "INVALID_REPLICATION_FACTOR",
    "overridden": "NONE",
    "override deleted": NO_BROKER,
}

#: Kafka refuses these with INVALID_REPLICA_ASSIGNMENT. They add nothing to a cordoned directory, and they are needed to
#: cancel a move, or to empty two cordoned brokers one after the other.
ACCEPTED = {
    "move to the current directory": 0,
    "reassignment to the current broker": "NONE",
    "reassignment that keeps a cordoned replica": "NONE",
}


def cordoned(broker: Broker) -> str:
    """The names of the directories that DescribeLogDirs calls cordoned."""
    with broker.connect() as connection:
        reader = connection.call(DESCRIBE_LOG_DIRS, 5, b"\1\0", flexible=True)
    _throttle, _error = reader.int32(), reader.int16()

    def topic():
        reader.compact_string()
        reader.compact_array(lambda: (reader.take(struct.calcsize(">iqq?")), reader.tags()))
        reader.tags()

    def directory():
        _error, path, _topics = reader.int16(), reader.compact_string(), reader.compact_array(topic)
        _total, _usable, is_cordoned, _tags = reader.int64(), reader.int64(), reader.int8(), reader.tags()
        return Path(path).name * is_cordoned

    return "".join(sorted(reader.compact_array(directory)))


def observe(cluster: Cluster) -> dict:
    """Starts two brokers with the directories a and b. Broker 2 has cordoned both in its properties."""
    first, second = cluster.brokers
    for broker in cluster.brokers:
        broker.settings["log.dirs"] = f"{broker.directory / 'a'},{broker.directory / 'b'}"
    second.settings[CORDONED] = "*"
    admin, seen = admin_of(cluster.start()), {}
    a, b = first.directory / "a", first.directory / "b"

    def outcome(futures):
        try:
            return [future.result(30) for future in futures.values()] and "NONE"
        except KafkaException as error:
            return error.args[0].name(), error.args[0].str()

    def create(name, *arguments, **options):
        return outcome(admin.create_topics([NewTopic(name, *arguments, **options)]))

    def is_refused(broker):
        topic = NewTopic("tried", 1, replica_assignment=[[broker.node_id]])
        return outcome(admin.create_topics([topic], validate_only=True)) != "NONE"

    def wait_cordoned(broker, names):
        wait_for(f"the cordon '{names}'", lambda: cordoned(broker) == names and is_refused(broker) == (names == "ab"))

    def cordon(broker, value, names):
        assert alter_broker_config(cluster, broker.node_id, CORDONED, value)[0] == "NONE"
        wait_cordoned(broker, names)

    def reassign(replicas):
        return cluster.ask(lambda connection: wire.reassign(connection, "one", 0, replicas))

    wait_cordoned(second, "ab")
    # The controller learns a broker's paths from its first report.
    cordon(first, f"{a},{b}", "ab")
    cordon(first, None, "")
    seen["too many replicas"] = create("two", 1, 2)
    seen["assignment"] = create("two", 1, replica_assignment=[[1, 2]])
    cordon(first, str(a), "a")
    assert create("one", 4, 1) == "NONE"
    wait_for("the logs", lambda: len(hosted(a, "one") | hosted(b, "one")) == 4)
    seen["new logs"] = len(hosted(a, "one")), len(hosted(b, "one"))
    seen["assignment of a new partition"] = outcome(admin.create_partitions([NewPartitions("one", 5, [[2]])]))
    seen["reassignment"] = reassign([2])
    seen["move to a cordoned directory"] = alter_replica_log_dir(first, a, "one", 0)
    seen["unknown directory"] = alter_broker_config(cluster, 1, CORDONED, "/nowhere")[0]
    seen["* and a directory"] = alter_broker_config(cluster, 1, CORDONED, f"*,{a}")[0]
    seen["default of all brokers"] = alter_broker_config(cluster, None, CORDONED, "*")[0]

    cordon(first, f"{a},{b}", "ab")
    seen["all cordoned"] = create("two", 1, 1)
    seen["all cordoned, new partition"] = outcome(admin.create_partitions([NewPartitions("one", 6)]))[0]
    seen["move to the current directory"] = alter_replica_log_dir(first, b, "one", 0)
    seen["reassignment to the current broker"] = reassign([1])

    cordon(second, "", "")
    seen["overridden"] = create("two", 1, replica_assignment=[[2]])
    seen["reassignment that keeps a cordoned replica"] = reassign([1, 2])
    cordon(second, None, "ab")
    seen["override deleted"] = create("three", 1, 1)
    return seen


def test_cordons_work_as_in_kafka(tmp_path):
    cluster = Cluster(tmp_path, 2, **PROMPT, default_replication_factor="2")
    try:
        assert observe(cluster) == AS_IN_KAFKA | ACCEPTED
    finally:
        cluster.destroy()


@pytest.mark.long
def test_the_balancer_fills_no_cordoned_broker_and_empties_none(make_cluster):
    cluster = make_cluster(2, **PROMPT, default_replication_factor="2")
    create_topic(cluster, TOPIC, 6, replicas=1)
    assert alter_broker_config(cluster, 1, CORDONED, "*")[0] == "NONE"
    cluster.broker(1).settings[CORDONED] = "*"
    add_node(cluster, 3)
    wait_for("the conditions", lambda: by_broker(cluster, "condition") == {1: "cordoned", 2: "active", 3: "cordoned"})
    let_it_plan()
    assert replica_counts(cluster) == {1: 3, 2: 3}
    assert alter_broker_config(cluster, 3, CORDONED, "")[0] == "NONE"
    wait_for_replicas(cluster, {1: 3, 2: 2, 3: 1})
