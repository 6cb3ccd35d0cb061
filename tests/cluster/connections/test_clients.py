"""`vltava clients` names who uses the cluster, and the doctor names the clients that are in trouble."""

import contextlib
import json
import re
import socket
import struct
import time
import uuid

import pytest
from confluent_kafka import KafkaException, Producer

from harness import wire
from harness.commands import run_vltava, vltava
from harness.doctor import ANY_FAULT, findings, wait_cleared, wait_named
from harness.processes import Cluster, running, wait_for
from harness.quotas import set_quota
from harness.secure import SecureCluster
from harness.topics import consume, create_topic, produce

FETCH = 1
INIT_PRODUCER_ID = 22
INVALID_RECORD = 87
RETRYING = {"reconnect.backoff.max.ms": 500, "log_level": 0}


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    settings = {"quota_window_num": "2", "auto_create_topics_enable": "false"}
    with running(Cluster(tmp_path_factory.mktemp("clients"), 1, **settings)) as cluster:
        yield cluster


def clients(cluster, *arguments):
    return {row["client_id"]: row for row in json.loads(vltava(cluster, "clients", "--output", "json", *arguments))}


def test_writers_and_readers_of_a_topic_stay_listed_after_they_have_gone(single):
    create_topic(single, "orders")
    create_topic(single, "other")
    produce(single, "orders", [{"value": b"x" * 100_000}] * 8, client_id="noisy")
    produce(single, "orders", [{"value": b"x"}], client_id="quiet\x1b[2J")
    produce(single, "other", [{"value": b"x"}], client_id="elsewhere")
    consume(single, "orders", 9, client_id="reader")
    wait_for("the producer to leave", lambda: clients(single)["noisy"]["connections"] == 0)

    rows = clients(single, "--topic", "orders")
    noisy, reader, quiet = rows["noisy"], rows["reader"], r"quiet\u{1b}[2J"
    assert set(rows) == {"noisy", "reader", quiet}
    assert (noisy["user"], noisy["address"]) == ("ANONYMOUS", "127.0.0.1")
    assert (noisy["writes"], noisy["reads"]) == (["orders"], [])
    assert (noisy["total"]["records_in"], noisy["total"]["new_producer_ids"]) == (8, 1)
    assert noisy["software"].startswith("confluent-kafka-python ") and noisy["peak_bytes_per_second"] > 0
    assert (reader["writes"], reader["reads"], reader["total"]["bytes_out"] > 800_000) == ([], ["orders"], True)
    tables = vltava(single, "clients")
    assert tables.count(" USER ") == 2
    assert quiet in tables and max(map(len, tables.splitlines())) <= 140, tables
    assert list(clients(single))[-1] == "vltava" and clients(single)["vltava"]["peak_at_ms"] is None
    missing = run_vltava("clients", "--topic", "missing", "--bootstrap-server", single.bootstrap, code=1)
    assert 'topic "missing" does not exist' in missing.stderr


def test_random_client_ids_are_summed_up_with_their_errors(single):
    for _ in range(100):
        with wire.Connection(single.broker(1).port, source="127.0.0.9", client_id=f"job-1{uuid.uuid4()}") as connection:
            wire.metadata(connection, ["_missing"])
    wait_for("all ids to be folded", lambda: clients(single).get("job-*", {}).get("folded_ids") == 100)
    row = clients(single)["job-*"]
    assert (row["total"]["new_connections"], row["errors"]) == (100, {"UNKNOWN_TOPIC_OR_PARTITION": 100})
    assert '"job-*" at 127.0.0.9 (100 ids)' in run_vltava("clients", "--bootstrap-server", single.bootstrap).stderr


def test_a_tool_that_only_looks_up_a_topic_is_not_said_to_be_lost(single):
    create_topic(single, "watched")
    with wire.Connection(single.broker(1).port, source="127.0.0.8", client_id="") as probe:
        wire.metadata(probe, ["watched"])
        assert "only bootstrapped" not in run_vltava("clients", "--bootstrap-server", single.bootstrap).stderr


@pytest.mark.long
def test_a_throttled_producer_gets_a_response_for_thousands_of_invalid_records(single):
    """Closing its connection instead would make it send the request's valid batches again."""
    create_topic(single, "keyed", 30, cleanup_policy="compact")
    with single.broker(1).connect() as admin:
        set_quota(admin, {"client-id": "keyless"}, "producer_byte_rate", 10_000)
    with wire.Connection(single.broker(1).port, 60, client_id="keyless") as connection:
        assert wire.produce(connection, "keyed", 0, wire.record_batch([b"x" * 22_000], b"key"))[0] == "NONE"
        batch = wire.record_batch([b""] * 100)
        partitions = b"".join(struct.pack(">ii", index, len(batch)) + batch for index in range(30))
        body = struct.pack(">hhii", -1, 1, 10_000, 1) + wire.string("keyed") + struct.pack(">i", 30) + partitions
        # Version 8 has the errors of single records.
        reader = connection.call(wire.PRODUCE, 8, body)
        reader.int32(), reader.string(), reader.int32(), reader.int32()
        assert reader.int16() == INVALID_RECORD


@pytest.mark.parametrize("acks, has_gone, stored", [
    (1, True, 1), (1, False, 2), pytest.param(0, True, 2, marks=pytest.mark.long),
])
def test_a_throttled_request_is_not_appended_once_its_producer_has_given_up(single, acks, has_gone, stored):
    """The producer would send it again. Without acks it would not."""
    name, broker = f"throttled-{acks}-{has_gone}", single.broker(1)
    create_topic(single, name)
    with broker.connect() as admin:
        set_quota(admin, {"client-id": name}, "producer_byte_rate", 10_000)
    with wire.Connection(broker.port, 60, client_id=name) as connection:
        reader = connection.call(wire.PRODUCE, 3, wire.produce_body(name, 0, wire.record_batch([b"x" * 22_000])))
        assert wire.produce_result(reader)[0] == "NONE"
        # The close comes before the broker reads on, however slow this machine is.
        broker.pause()
        connection.send(wire.PRODUCE, 3, wire.produce_body(name, 0, wire.record_batch([b"y"]), acks))
        if has_gone:
            connection.socket.close()
        broker.resume()
        if not has_gone:
            assert wire.produce_result(connection.receive())[0] == "NONE"
    wait_for("the connection to end", lambda: clients(single)[name]["connections"] == 0)
    total = clients(single)[name]["total"]
    assert (total["records_in"], total["throttled_ms"] > 1000) == (stored, True)


@pytest.mark.long
def test_brokers_are_merged_and_one_that_does_not_answer_is_named(make_cluster):
    cluster = make_cluster(3, broker_session_timeout_ms="60000")
    create_topic(cluster, "orders", 3)
    produce(cluster, "orders", [{"value": b"x", "partition": number % 3} for number in range(30)], client_id="app")
    assert clients(cluster, "--topic", "orders")["app"]["total"]["records_in"] == 30
    controller = cluster.broker(cluster.controller())
    slow = cluster.others(controller)[0]
    slow.pause()
    done = run_vltava("clients", "--bootstrap-server", controller.address, code=1)
    slow.resume()
    assert "app" in done.stdout and f"cannot list the clients of broker {slow.node_id}: no answer" in done.stderr


@pytest.mark.long
def test_a_client_that_cannot_reach_the_advertised_address_is_named(new_cluster):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        advertised, cluster = f"127.0.0.1:{closed.getsockname()[1]}", new_cluster(1)
        broker = cluster.broker(1)
        broker.settings["advertised.listeners"] = f"PLAINTEXT://{advertised}"
        cluster.start()
        producer = Producer({"bootstrap.servers": broker.address, "client.id": "lost", **RETRYING})
        producer.produce("orders", b"x")
        note = f'"lost" at 127.0.0.1 has only bootstrapped.*cannot reach {advertised}'
        command = ("clients", "--bootstrap-server", broker.address)
        wait_for("the note", lambda: re.search(note, run_vltava(*command, code=None).stderr), 60, 0.5)
        found = run_vltava("doctor", "--bootstrap-server", broker.address, code=1).stdout
        assert f"It runs, and answers at {broker.address}" in found and "--timeout" not in found, found
        producer.purge()


@pytest.mark.long
def test_a_user_sees_only_its_own_clients_and_failing_clients_reach_the_doctor(tmp_path):
    with running(SecureCluster(tmp_path, authorizer=True)) as cluster:
        admin, alice = (("--command-config", cluster.access(it).write(tmp_path / it)) for it in ("admin", "alice"))
        create_topic(cluster, "secret", client=cluster.access("admin").librdkafka())
        produce(cluster, "secret", [{"value": b"x"}], client_id="payroll", **cluster.access("admin").librdkafka())
        payroll = clients(cluster, *admin)["payroll"]
        assert (payroll["user"], payroll["writes"], bool(payroll["software"])) == ("admin", ["secret"], True)
        assert {row["user"] for row in clients(cluster, *alice).values()} == {"alice"}
        assert not vltava(cluster, "clients", "--topic", "secret", *alice, code=1)

        common = {"bootstrap.servers": cluster.bootstrap, **RETRYING}
        wrong = cluster.access("alice").librdkafka() | {"sasl.password": "wrong-secret"}
        denied = Producer(common | cluster.access("bob").librdkafka() | {"client.id": "pricing"})
        failing = [Producer(common | wrong | {"client.id": "auditor"}), Producer(common), denied]
        for producer in failing:
            producer.produce("secret", b"x")
        expected = ['"auditor" of user "alice" at 127.0.0.1 keeps failing to log in', "does not speak TLS",
                    '"pricing" of user "bob" at 127.0.0.1 keeps being denied by ACLs: DESCRIBE']

        def named():
            with contextlib.suppress(KafkaException):
                denied.list_topics("secret", 10)
            rows = json.loads(vltava(cluster, "doctor", "--output", "json", *admin, code=None))
            assert "wrong-secret" not in str(rows)
            return all(any(text in row["problem"] and row["severity"] == "note" for row in rows) for text in expected)

        wait_for("three notes", named, 90, 2)
        assert "No problem found. " not in vltava(cluster, "doctor", *admin, code=None)
        assert list(clients(cluster, *admin)["auditor"]["errors"]) == ["SASL_AUTHENTICATION_FAILED"]
        for producer in failing:
            producer.purge()


@pytest.mark.long
def test_clients_whose_connections_keep_being_closed_are_named_with_the_reason(make_cluster):
    cluster = make_cluster(1, auto_create_topics_enable="false", connections_max_idle_ms="1000")
    broker = cluster.broker(1)
    requests = {
        "Telegraf": (FETCH, 3, b""),
        "careless": (wire.PRODUCE, 3, wire.produce_body("secret", 0, wire.record_batch([b"x"]), 0)),
        "idle": None,
    }
    expected = [r'note .*"Telegraf" .*closed: version 3 of Fetch is not supported, only versions 4 to',
                r'note .*"careless" .*closed: a write with acks=0 failed: UNKNOWN_TOPIC_OR_PARTITION']

    def named():
        for client_id, request in requests.items():
            with wire.Connection(broker.port, client_id=client_id) as connection:
                wire.metadata(connection, [])
                if request:
                    connection.send(*request)
                assert connection.socket.recv(1) == b""
        return all(re.search(pattern, "\n".join(findings(cluster.bootstrap))) for pattern in expected)

    wait_for("both notes", named, 90)
    said = vltava(cluster, "doctor", code=None)
    assert "kafka_version in Telegraf" in said and '"idle"' not in said and "secret" not in said
    assert "careless" in vltava(cluster, "events", "--kind", "client-connections-closed", "--topic", "secret")
    assert 'Fetch is not supported (client id "Telegraf")' in broker.log_text()


@pytest.mark.long
def test_the_doctor_notes_repeated_failures_and_no_single_one(make_cluster):
    cluster = make_cluster(1, auto_create_topics_enable="false")
    create_topic(cluster, "small", max_message_bytes="1000")
    tls = Producer({"bootstrap.servers": cluster.bootstrap, "security.protocol": "SSL", **RETRYING})
    tls.produce("small", b"x")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "client.id": "app"})
    with wire.Connection(cluster.broker(1).port, client_id="typo") as connection:
        wire.metadata(connection, ["smal"])
        wait_cleared(cluster, "typo")
        for _ in range(32):
            producer.produce("small", b"x" * 2000)
            producer.flush(30)
            wire.metadata(connection, ["smal"])
            for _ in range(20):
                connection.call(INIT_PRODUCER_ID, 0, struct.pack(">hi", -1, 0))
            time.sleep(1)
    wait_named(cluster, r'"app" .*rejected: MESSAGE_TOO_LARGE.* 1000$',
               r'"typo" .*not exist', "starting TLS handshakes: listener PLAINTEXT",
               '"typo" .*keeps creating producers')
    assert [line for line in findings(cluster.bootstrap) if re.search(ANY_FAULT, line) and "has seen" in line] == []
    wait_for("the event", lambda: "client-records-rejected" in vltava(cluster, "events", "--topic", "small"))
    tls.purge()
    create_topic(cluster, "smal")
    wait_cleared(cluster, "does not exist")
