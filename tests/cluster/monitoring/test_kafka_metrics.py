"""The metrics that Kafka's dashboards and alerts query, and the counts of errors, connections and elections."""

import re
import subprocess

import pytest
from confluent_kafka import Consumer, TopicPartition

from harness import wire
from harness.history import EAGER
from harness.processes import Cluster, binary, running, wait_for
from harness.topics import create_topic

REPLICAS = "kafka_server_replicamanager_"
CONTROLLER = "kafka_controller_kafkacontroller_"
TOPICS = "kafka_server_brokertopicmetrics_"
UNCLEAN_ELECTIONS = "kafka_controller_controllerstats_uncleanleaderelections"
CONNECTIONS = "kafka_server_socket_server_metrics_connection_count"
ORDERS = '{topic="orders"}'
ORDERS_0 = '{topic="orders",partition="0"}'


def scrape(node):
    """The value of each series, by its name and labels."""
    lines = re.findall(r"^([^#].*) (\S+)$", node.get("/metrics", 30)[1], re.M)
    assert len(dict(lines)) == len(lines), "a series is published twice"
    return {series: float(value) for series, value in lines}


def wait_for_sums(cluster, expected):
    """Waits until each series adds up to its value over the running brokers."""
    def reached():
        scrapes = [scrape(node) for node in cluster.running()]
        found = {series: sum(each.get(series, 0) for each in scrapes) for series in expected}
        print(found)
        return found == expected

    wait_for(str(expected), reached, timeout=60, interval=0.2)


def tool(name, broker, *arguments):
    subprocess.run([binary(), name, "--bootstrap-server", broker.address, *arguments], check=True, timeout=60)


@pytest.fixture
def cluster(tmp_path):
    """Two brokers, and a controller that serves metrics too."""
    with running(Cluster(tmp_path, 2, separate_controller=True, default_replication_factor="2")) as cluster:
        yield cluster


def test_alerts_see_lost_replicas_and_an_unclean_election(cluster):
    (controller,) = cluster.controllers
    create_topic(cluster, "orders", replicas=2, min_insync_replicas="1")
    create_topic(cluster, "strict", replicas=2, min_insync_replicas="2")
    healthy = {
        REPLICAS + "partitioncount": 4, REPLICAS + "leadercount": 2, REPLICAS + "underreplicatedpartitions": 0,
        REPLICAS + "underminisrpartitioncount": 0, "kafka_cluster_partition_replicascount" + ORDERS_0: 2,
    }
    wait_for_sums(cluster, healthy)
    state = scrape(controller)
    assert state[CONTROLLER + "activecontrollercount"] == 1
    assert state['kafka_server_raftmetrics_current_state{current_state="leader"}'] == 1
    for prefix in ("kafka_server_raftmetrics_", "kafka_server_raft_metrics_"):
        assert state[prefix + "current_leader"] == state[prefix + "current_vote"] == controller.node_id
        assert state[prefix + "log_end_offset"] >= state[prefix + "high_watermark"] > 0
        assert state[prefix + "current_epoch"] > 0 and state[prefix + "append_records_rate"] > 0
        assert state[prefix + "commit_latency_avg"] > 0

    leader = cluster.leader("orders")
    (follower,) = cluster.others(leader)
    follower.stop()
    wait_for_sums(cluster, {
        REPLICAS + "underreplicatedpartitions": 2, REPLICAS + "underminisrpartitioncount": 1,
        "kafka_cluster_partition_atminisr" + ORDERS_0: 1,
        'kafka_cluster_partition_underminisr{topic="strict",partition="0"}': 1,
    })
    with leader.connect() as connection:
        assert wire.produce(connection, "strict", 0, wire.record_batch([b"x"]))[0] == "NOT_ENOUGH_REPLICAS"
    wait_for_sums(cluster, {
        TOPICS + 'failedproducerequests_total{topic="strict"}': 1,
        'kafka_network_requestmetrics_errors_total{request="Produce",error="NOT_ENOUGH_REPLICAS"}': 1,
    })

    # The follower is an eligible leader of "strict", but not of "orders".
    leader.stop()
    follower.start()
    wait_for("one offline partition", lambda: scrape(controller)[CONTROLLER + "offlinepartitionscount"] == 1)
    wait_for("the follower", lambda: cluster.live_brokers(follower) == [follower.node_id])
    assert scrape(follower)[CONTROLLER + "offlinepartitionscount"] == 0
    assert scrape(controller)[UNCLEAN_ELECTIONS + "_total"] == 0
    tool("kafka-leader-election", follower, "--election-type", "unclean", "--topic", "orders", "--partition", "0")
    state = scrape(controller)
    assert state[CONTROLLER + "offlinepartitionscount"] == 0
    for name in (UNCLEAN_ELECTIONS, UNCLEAN_ELECTIONS + "persec", "vltava_unclean_leader_elections"):
        assert state[name + "_total"] == 1


def test_traffic_is_counted_by_topic_and_stays_in_the_total(make_cluster):
    cluster = make_cluster(1)
    broker, batch = cluster.broker(1), wire.record_batch([b"one", b"two", b"three"])
    create_topic(cluster, "orders", replicas=1)
    with broker.connect() as connection:
        assert wire.produce(connection, "orders", 0, batch)[0] == "NONE"
        assert wire.produce(connection, "orders", 7, batch)[0] == "UNKNOWN_TOPIC_OR_PARTITION"
        assert wire.produce(connection, "unknown", 0, batch)[0] == "UNKNOWN_TOPIC_OR_PARTITION"
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g", "enable.auto.commit": False, **EAGER})
    consumer.assign([TopicPartition("orders", 0, 0)])
    assert len(consumer.consume(3, 60)) == 3
    consumer.close()

    state = scrape(broker)
    counts = {"messagesin": 3, "bytesin": len(batch), "bytesout": len(batch), "totalproducerequests": 2,
              "failedproducerequests": 0, "failedfetchrequests": 0}
    for name, count in counts.items():
        for series in (f"{TOPICS}{name}_total", f"{TOPICS}{name}persec_total"):
            assert state[series] == state[series + ORDERS] == count, series
    assert state[TOPICS + "totalfetchrequests_total" + ORDERS] > 0
    assert state["kafka_log_log_size" + ORDERS_0] == len(batch)
    assert state['vltava_request_errors_total{api="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"}'] == 2
    assert 0 <= state["kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent"] <= 1
    assert not [series for series in state if '"unknown"' in series]

    tool("kafka-topics", broker, "--delete", "--topic", "orders")
    wait_for("the topic's series to go", lambda: not [series for series in scrape(broker) if '"orders"' in series])
    assert scrape(broker)[TOPICS + "messagesin_total"] == 3


def test_connections_are_counted(make_cluster):
    cluster = make_cluster(1, max_connections="3")
    broker, listener = cluster.broker(1), '{listener="PLAINTEXT"}'
    dropped = 'vltava_connections_dropped_total{{listener="PLAINTEXT",cause="{}"}}'.format
    wait_for_sums(cluster, {"vltava_connections" + listener: 0})
    opened = scrape(broker)["vltava_connections_opened_total" + listener]
    with broker.connect() as first, broker.connect() as second, broker.connect() as third:
        for connection in (first, second, third):
            wire.api_versions(connection)
        with broker.connect() as fourth:
            fourth.send(wire.API_VERSIONS, 0, b"")
            wait_for_sums(cluster, {dropped("limit"): 1, CONNECTIONS + listener: 3})
        third.send(999, 0, b"")
        wait_for_sums(cluster, {
            dropped("invalid_request"): 1, "vltava_connections" + listener: 2,
            "vltava_connections_opened_total" + listener: opened + 3,
        })


def test_kafkas_names_can_be_turned_off(make_cluster):
    state = scrape(make_cluster(1, vltava_metrics_kafka_names_enable="false").broker(1))
    assert "vltava_partitions" in state and not [series for series in state if series.startswith("kafka_")]


def test_other_spellings_have_the_same_values(make_cluster):
    cluster = make_cluster(1, vltava_metrics_kafka_names_extra="confluent,grafana,bitnami")
    broker = cluster.broker(1)
    create_topic(cluster, "orders", replicas=1)
    with broker.connect() as connection:
        assert wire.produce(connection, "orders", 0, wire.record_batch([b"one", b"two", b"three"]))[0] == "NONE"

    state, requests = scrape(broker), "kafka_network_requestmetrics_"
    expected = {
        TOPICS + "messagesinpersec": 3, TOPICS + "messagesinpersec" + ORDERS: 3,
        TOPICS + "total_messagesinpersec_count": 3, TOPICS + "messagesinpersec_count" + ORDERS: 3,
        TOPICS + "messagesin_total" + ORDERS: 3,
        CONTROLLER + "activecontrollercount": 1, CONTROLLER + "activecontrollercount_value": 1,
        CONTROLLER + "preferredreplicaimbalancecount": 0,
        "kafka_server_kafkaserver_brokerstate": 3, "kafka_server_kafkaserver_total_brokerstate_value": 3,
        "kafka_log_log_logstartoffset" + ORDERS_0: 0, "kafka_log_log_logendoffset" + ORDERS_0: 3,
        "kafka_cluster_partition_underreplicated" + ORDERS_0: 0,
        requests + 'requestspersec{request="Produce"}': 1, requests + 'requestspersec_count{request="Produce"}': 1,
    }
    assert {series: state.get(series) for series in expected} == expected
    assert state[requests + 'totaltimems{request="Produce",quantile="0.99"}'] > 0
    families = re.findall(r"^# TYPE (\S+)", broker.get("/metrics", 30)[1], re.M)
    assert len(families) == len(set(families)), "strict parsers refuse a repeated family"
