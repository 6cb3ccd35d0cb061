"""A mirrored record's schema id never means another schema."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from confluent_kafka import Producer
from mirroring import PROMOTE, follow, read, run, wait_message, wait_status

from harness.kafka import KafkaCluster
from harness.processes import Cluster, wait_for
from harness.sasl import MODULES, add_listener

PAYMENT = {"account": 7, "cents": 125000}


@pytest.fixture
def clusters(start, tmp_path):
    source, target = (start(vltava_schema_registry_listener="127.0.0.1:0") for _ in range(2))
    register(source, tmp_path, "payments", "account", "cents")
    run(source, f"produce payments '{json.dumps(PAYMENT)}' --schema {registry(source)}")
    return source, target


def registry(cluster):
    return f"--schema-registry {cluster.brokers[0].registry_url}"


def register(cluster, directory, topic, *fields, code=0):
    schema = {"type": "record", "name": "Payment", "fields": [{"name": name, "type": "long"} for name in fields]}
    (directory / "schema.avsc").write_text(json.dumps(schema))
    run(cluster, f"schemas register {topic}-value {directory}/schema.avsc {registry(cluster)}", code)


def post(cluster, topic, schema, references):
    body = json.dumps({"schema": json.dumps(schema), "references": references}).encode()
    url = f"{cluster.brokers[0].registry_url}/subjects/{topic}-value/versions"
    with urlopen(Request(url, body, {"Content-Type": "application/json"}), timeout=60) as response:
        return json.load(response)["id"]


def test_a_topic_brings_its_schemas_into_an_unused_registry(clusters, tmp_path):
    source, target = clusters
    run(target, f"mirror create m --source {source.bootstrap} --topics payments")
    run(target, PROMOTE)
    register(target, tmp_path, "payments", "cents", "account")
    assert json.loads(run(target, f"consume payments {registry(target)}").stdout)["value"] == PAYMENT


def test_a_registry_with_other_schemas_needs_the_flag(clusters, tmp_path):
    source, target = clusters
    register(target, tmp_path, "ours", "cents", "account")
    run(source, "produce plain text")
    create = f"mirror create m --source {source.bootstrap}"
    for options in ["", "--topics payments", "--exclude _schemas"]:
        assert "--leave-behind schemas" in run(target, f"{create} {options}", 1).stderr
    run(target, f"{create} --topics plain")
    run(target, "mirror update m --topics plain,payments")
    wait_message(target, "payments is not followed: its records may use schema id 1")
    assert not target.topic("payments")
    run(target, "mirror update m --leave-behind schemas")
    assert "left behind: schemas (payments" in run(target, PROMOTE).stderr


@pytest.mark.long
def test_equal_ids_need_no_flag_until_the_source_registers_another(clusters, tmp_path):
    source, target = clusters
    register(target, tmp_path, "payments", "account", "cents")
    follow(source, target, "--exclude _schemas")
    run(target, "mirror verify m")
    register(source, tmp_path, "payments", "cents", "account")
    wait_message(target, "schema id 2")
    run(target, "mirror verify m", 1)
    assert "--leave-behind schemas" in run(target, PROMOTE, 1).stderr
    run(target, f"{PROMOTE} --leave-behind schemas")


@pytest.mark.long
def test_a_forced_promotion_into_an_imported_registry_warns_of_cached_ids(clusters, tmp_path):
    source, target = clusters
    register(target, tmp_path, "payments", "account", "cents")
    follow(source, target, "--exclude _schemas")
    source.brokers[0].kill()
    assert "restart the producers" in run(target, f"{PROMOTE} --force").stderr


@pytest.mark.long
def test_a_record_with_a_later_conflicting_id_is_not_copied(clusters, tmp_path):
    source, target = clusters
    register(target, tmp_path, "payments", "account", "cents")
    register(target, tmp_path, "ours", "cents", "account", "fee")
    run(source, "produce plain first")
    follow(source, target, "--exclude _schemas")
    register(source, tmp_path, "payments", "cents", "account")
    run(source, f"produce payments '{json.dumps(PAYMENT)}' --schema {registry(source)}")
    run(source, "produce plain second")
    wait_status(target, "plain", end_offset=2)
    wait_message(target, "schema id 2")
    assert list(read(target, "payments")) == [0]
    wait_status(target, "payments", state="failing")
    run(target, "mirror update m --leave-behind schemas")
    wait_status(target, "payments", end_offset=2)


@pytest.mark.long
def test_a_registry_that_the_mirror_may_not_see_needs_the_flag(start, tmp_path):
    source = start(vltava_schema_registry_listener="127.0.0.1:0", allow_everyone_if_no_acl_found="true",
                   authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer")
    target = start(vltava_schema_registry_listener="127.0.0.1:0")
    register(source, tmp_path, "payments", "account", "cents")
    run(source, f"produce payments '{json.dumps(PAYMENT)}' --schema {registry(source)}")
    run(source, "produce plain text")
    run(source, "acls allow registry all --topic _schemas")
    refused = run(target, f"mirror create m --source {source.bootstrap} --topics payments", 1)
    assert "needs Read on the source's _schemas" in refused.stdout + refused.stderr
    follow(source, target, "--topics plain")
    run(target, "mirror verify m")
    producer = Producer({"bootstrap.servers": source.bootstrap, "linger.ms": 1000})
    for value in [b"text", b"\0\0\0\0\1\2\4", *[b"text"] * 20]:
        producer.produce("plain", value, partition=0)
    assert producer.flush(30) == 0
    wait_message(target, "needs Read on the source's _schemas")
    assert list(read(target, "plain")) == [0]
    run(target, "mirror update m --leave-behind schemas")
    run(target, PROMOTE)
    assert len(read(target, "plain")) == 23


@pytest.mark.long
@pytest.mark.parametrize("may_describe_cluster", [False, True])
@pytest.mark.parametrize("kind", [Cluster, KafkaCluster])
def test_a_key_for_some_topics_needs_no_right_on_a_missing_registry(start, tmp_path, kind, may_describe_cluster):
    source = start(kind, sasl_enabled_mechanisms="PLAIN", super_users="User:ANONYMOUS",
                   authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer")
    target = start(vltava_schema_registry_listener="127.0.0.1:0")
    (broker,) = source.brokers
    broker.stop()
    port = add_listener(broker, "KEYS")
    login = f'{MODULES}.plain.PlainLoginModule required username="key" password="secret" user_key="secret";'
    broker.settings["listener.name.keys.plain.sasl.jaas.config"] = login
    source.start(240)
    key = tmp_path / "key.properties"
    key.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n")
    records = {"times": (1_790_000_000_000).to_bytes(8), "payments": b"\0\0\1\x86\xa1of another registry"}
    producer = Producer({"bootstrap.servers": source.bootstrap})
    for topic, value in records.items():
        producer.produce(topic, value, partition=0)
        run(source, f"acls allow key all --topic {topic}")
    assert producer.flush(30) == 0
    if may_describe_cluster:
        run(source, "acls allow key describe --cluster")

    options = f"--source 127.0.0.1:{port} --source-config {key}"
    created = run(target, f"mirror create m {options}")
    for topic in records:
        wait_status(target, topic, end_offset=1)
    said = created.stdout + created.stderr
    assert "_schemas" not in said and "times: " not in said
    assert ("payments: its records seem to have schema ids" in said) != may_describe_cluster
    if may_describe_cluster:
        run(target, PROMOTE)
        run(source, "acls allow key all --topic later")
        for topic in ["_schemas", "later"]:
            producer.produce(topic, records["payments"], partition=0)
        assert producer.flush(30) == 0
        refused = run(target, f"mirror create n {options} --topics later", 1)
        assert "needs Read on the source's _schemas" in refused.stdout + refused.stderr
    else:
        assert "--leave-behind schemas" in run(target, PROMOTE, 1).stderr
        run(target, f"{PROMOTE} --leave-behind schemas")


@pytest.mark.long
def test_equal_texts_with_other_references_are_other_schemas(start):
    source, target = (start(vltava_schema_registry_listener="127.0.0.1:0") for _ in range(2))
    for cluster, fields in [(source, ["account", "cents"]), (target, ["cents", "account"])]:
        amount = {"type": "record", "name": "Amount", "fields": [{"name": name, "type": "long"} for name in fields]}
        post(cluster, "amounts", amount, [])
        payment = {"type": "record", "name": "Payment", "fields": [{"name": "amount", "type": "Amount"}]}
        assert post(cluster, "payments", payment, [{"name": "Amount", "subject": "amounts-value", "version": 1}]) == 2
    run(source, "topics create payments")
    assert "schema id 2" in run(target, f"mirror create m --source {source.bootstrap} --topics payments", 1).stderr


@pytest.mark.long
def test_a_forced_promotion_gives_out_no_id_that_the_source_may_have_used(clusters):
    source, target = clusters
    follow(source, target)
    source.brokers[0].kill()

    def try_to_register():
        with suppress(HTTPError):
            return post(target, "other", "long", [])

    with ThreadPoolExecutor() as pool:
        promotion = pool.submit(run, target, f"{PROMOTE} --force")
        assert wait_for("the first registration", try_to_register, 60, 0.01) == 10_002
        promotion.result()


@pytest.mark.long
@pytest.mark.parametrize("scope", ["", "/events-value"])
def test_equal_texts_with_other_message_indexes_are_other_schemas(start, scope):
    source, target = (start(vltava_schema_registry_listener="127.0.0.1:0") for _ in range(2))
    text = 'syntax = "proto3"; message Event { map<string, string> labels = 1; message Paid {} message Refunded {} }'
    for cluster in (source, target):
        send(cluster, "POST", "/subjects/events-value/versions", {"schemaType": "PROTOBUF", "schema": text})
    send(source, "PUT", f"/config{scope}", {"messageIndexes": "DECLARED"})
    send(source, "DELETE", f"/config{scope}", None)
    run(source, "topics create events")
    create = f"mirror create m --source {source.bootstrap} --topics events"
    assert "schema id 1" in run(target, create, 1).stderr
    send(target, "PUT", "/config/events-value", {"messageIndexes": "DECLARED"})
    run(target, create)


@pytest.mark.long
def test_an_id_is_compared_in_the_context_in_which_its_readers_find_it(start):
    source, target = (start(vltava_schema_registry_listener="127.0.0.1:0") for _ in range(2))
    send(source, "POST", "/subjects/events-value/versions", {"schema": '"long"'})
    send(target, "POST", "/subjects/other/versions", {"schema": '"long"'})
    send(target, "PUT", "/mode/:.eu:", {"mode": "IMPORT"})
    send(target, "POST", "/subjects/:.eu:events-value/versions", {"id": 1, "schema": '"string"'})
    run(source, "topics create events")
    create = f"mirror create m --source {source.bootstrap} --topics events"
    assert "schema id 1" in run(target, create, 1).stderr
    send(target, "POST", "/subjects/events-value/versions", {"schema": '"long"'})
    run(target, create)


def send(cluster, method, path, body):
    url, headers = cluster.brokers[0].registry_url + path, {"Content-Type": "application/json"}
    urlopen(Request(url, json.dumps(body).encode(), headers, method=method), timeout=60).close()
