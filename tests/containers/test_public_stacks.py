"""Public compose stacks, in which only the names of the images change, and the example of change capture.

The files in `stacks` publish only the worker's port, on loopback.
"""

import json
import re
import shutil
import subprocess
import urllib.request
from functools import partial
from pathlib import Path

import pytest
import yaml
from test_compose_console import COMPOSE, ask

from harness.processes import wait_for

HERE = Path(__file__).parent
TIMEOUT = 120
CUSTOMERS = "dbserver1.inventory.customers"
STAND_INS = {"postgres", "example-postgres", "zookeeper"}
SOURCE = {
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
    "tasks.max": "1",
    "database.hostname": "postgres",
    "database.port": "5432",
    "database.user": "postgres",
    "database.password": "postgres",
    "database.dbname": "postgres",
    "topic.prefix": "dbserver1",
    "schema.include.list": "inventory",
}


@pytest.fixture(scope="module", autouse=True)
def stand_ins(tmp_path_factory):
    subprocess.run([HERE / "images/build", tmp_path_factory.mktemp("images")], check=True)


@pytest.fixture
def stack(compose, tmp_path):
    def up(file, image="vltava"):
        def replacement(match):
            name = match[1].split(":")[0].split("/")[-1]
            return f"image: vltava-test/{name}" if name in STAND_INS else f"image: {image}"

        copy = tmp_path / "compose.yml"
        copy.write_text(re.sub(r"image: (\S+)", replacement, (HERE / "stacks" / file).read_text()))
        return compose(copy)

    return up


def sql(project, statement, service="postgres", user="postgres", database="postgres"):
    wait_for(service, lambda: project.succeeds(service, "pg_isready", "--host", "localhost"), TIMEOUT, 0.5)
    return project.exec(service, "psql", "-U", user, "-d", database, "-At", "-c", statement)


def rest(project, path, body=None):
    project.wait_ready("connect")
    url = f"http://{project.run('port', 'connect', '8083').strip()}{path}"
    request = urllib.request.Request(url, body and json.dumps(body).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
        return json.load(response)


def register(project, config):
    rest(project, "/connectors/", {"name": "inventory-connector", "config": config})


def consume_in(project, topic, count, *options, service="kafka", tool="/kafka/bin/kafka-console-consumer.sh",
               broker=None):
    printed = project.exec(service, tool, "--bootstrap-server", broker or f"{service}:9092", "--topic", topic,
                           "--from-beginning", "--max-messages", str(count), "--timeout-ms", "90000", *options)
    return [line for line in printed.splitlines() if "deprecated" not in line]


def changes(project, count, service):
    payloads = [json.loads(line)["payload"] for line in consume_in(project, CUSTOMERS, count, service=service)]
    return [(payload["op"], (payload["after"] or payload["before"])["name"]) for payload in payloads]


@pytest.mark.parametrize(("file", "broker"), [
    ("tutorial.yml", "kafka"), ("tutorial-cluster.yml", "kafka-3"), ("tutorial-zookeeper.yml", "kafka"),
])
def test_debeziums_tutorial_shows_the_snapshot_and_then_each_change(stack, file, broker):
    project = stack(file)
    sql(project, "SELECT 1")
    register(project, SOURCE)
    expected = [("r", "Alena"), ("r", "Bohumil"), ("u", "Anna"), ("d", "Bohumil")]
    assert changes(project, 2, broker) == expected[:2]
    sql(project, "UPDATE inventory.customers SET name = 'Anna' WHERE id = 1")
    sql(project, "DELETE FROM inventory.customers WHERE id = 2")
    assert changes(project, 4, broker) == expected
    watched = project.run("run", "--rm", "-T", "--no-deps", "-e", f"KAFKA_BROKER={broker}:9092", broker,
                          "watch-topic", "-a", "-k", CUSTOMERS, "--max-messages", "1")
    assert [json.loads(part)["payload"].get("id") for part in watched.split("\t")] == [1, None]


def test_a_new_worker_container_keeps_the_connector_and_its_position(stack):
    project = stack("tutorial.yml")
    sql(project, "SELECT 1")
    register(project, SOURCE)
    changes(project, 2, "kafka")
    sql(project, "INSERT INTO inventory.customers (name) VALUES ('Cyril')")
    changes(project, 3, "kafka")
    project.run("rm", "--stop", "--force", "connect")
    sql(project, "INSERT INTO inventory.customers (name) VALUES ('Dana')")
    project.run("up", "--detach", "--no-deps", "connect")
    assert changes(project, 4, "kafka")[2:] == [("c", "Cyril"), ("c", "Dana")]


def test_the_worker_creates_topics_where_the_broker_does_not(stack):
    project = stack("topic-auto-create.yml")
    sql(project, "SELECT 1")
    groups = {
        "groups": "products", "products.include": r"dbserver1\.inventory\.product.*", "products.partitions": 10,
        "default.replication.factor": 1, "default.partitions": 5, "default.cleanup.policy": "compact",
    }
    register(project, SOURCE | {f"topic.creation.{name}": value for name, value in groups.items()})
    for topic, partitions in {CUSTOMERS: 5, "dbserver1.inventory.products": 10}.items():
        describe = ["/kafka/bin/kafka-topics.sh", "--bootstrap-server", "kafka:9092", "--describe", "--topic", topic]
        wait_for(topic, partial(project.succeeds, "kafka", *describe), TIMEOUT, 0.5)
        assert f"PartitionCount: {partitions}\t" in project.exec("kafka", *describe)
    assert sorted(changes(project, 2, "kafka")) == [("r", "Alena"), ("r", "Bohumil")]


def test_changes_in_avro_are_read_with_confluents_tool(stack):
    project = stack("tutorial-avro.yml", "vltava:shell")
    sql(project, "SELECT 1")
    register(project, SOURCE)
    lines = consume_in(project, CUSTOMERS, 1, "--property", "print.key=true",
                       "--property", "schema.registry.url=http://schema-registry:8081",
                       service="schema-registry", tool="/usr/bin/kafka-avro-console-consumer", broker="kafka:9092")
    key, value = map(json.loads, lines[0].split("\t"))
    assert key == {"id": 1}
    row = {"id": 1, "name": "Alena", "email": {"string": "alena@example.com"}}
    assert value["after"] == {f"{CUSTOMERS}.Value": row}


def test_the_outbox_routes_events_by_their_aggregate(stack):
    project = stack("outbox.yml")
    database = ("order-db", "postgresuser", "orderdb")
    sql(project, """CREATE TABLE inventory.outboxevent (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
                        aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
                        type varchar(255) NOT NULL, payload varchar(8000))""", *database)
    sql(project, "INSERT INTO inventory.outboxevent VALUES (DEFAULT, 'Order', '7', 'OrderCreated', 'canoe')", *database)
    register(project, SOURCE | {
        "database.hostname": "order-db", "database.user": "postgresuser", "database.password": "postgrespw",
        "database.dbname": "orderdb", "table.include.list": "inventory.outboxevent", "tombstones.on.delete": "false",
        "transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
        "transforms.outbox.route.topic.replacement": "${routedByValue}.events",
        "transforms.outbox.table.fields.additional.placement": "type:header:eventType",
    })
    (line,) = consume_in(project, "Order.events", 1, "--property", "print.key=true", "--property", "print.headers=true")
    headers, key, value = line.split("\t")
    assert "eventType:OrderCreated" in headers.split(",") and (key, value) == ('"7"', '"canoe"'), line


def test_confluents_stack_has_a_registry_a_worker_and_their_tools(stack):
    project = stack("all-in-one.yml", "vltava:shell")
    project.wait_ready("broker", "schema-registry", "connect")
    wait_for("the topic", lambda: "created" in project.run("logs", "--no-color", "create-topics"), TIMEOUT, 0.5)
    schema = json.dumps({"type": "record", "name": "Visit", "fields": [{"name": "page", "type": "string"}]})
    project.exec("schema-registry", "kafka-avro-console-producer", "--broker-list", "broker:29092", "--topic", "visits",
                 "--property", f"value.schema={schema}", given='{"page": "/home"}\n')
    assert consume_in(project, "visits", 1, service="schema-registry", tool="kafka-avro-console-consumer",
                      broker="broker:29092") == ['{"page":"/home"}']
    project.exec("broker", "cub", "connect-ready", "connect", "8083", "60")
    assert "PostgresConnector" in project.exec("broker", "curl", "--fail", "http://connect:8083/connector-plugins")


@pytest.mark.parametrize(("image", "command"), [
    ("vltava", "/etc/confluent/docker/run"),
    ("vltava:minimal", "/etc/confluent/docker/run"),
    ("vltava:shell", "bash -c '/etc/confluent/docker/run & sleep infinity'"),
    ("vltava:shell", "bash -c 'dub wait broker 29092 60 && /docker-entrypoint.sh start'"),
])
def test_a_start_script_keeps_the_role(compose, tmp_path, image, command):
    services = yaml.safe_load((HERE / "stacks/all-in-one.yml").read_text())["services"]
    del services["create-topics"]
    for name, service in services.items():
        service |= {"image": image, "command": "start" if name == "broker" else command}
    file = tmp_path / "compose.yml"
    file.write_text(json.dumps({"services": services}))
    project = compose(file)
    assert rest(project, "/connectors") == []
    project.wait_ready("schema-registry")
    project.exec("broker", "cub", "sr-ready", "schema-registry", "8081", "60")


def test_the_example_copies_one_database_to_another(stack, tmp_path):
    shutil.copytree(COMPOSE / "change-capture", tmp_path / "change-capture")
    project = stack(COMPOSE / "change-capture.yml")

    def rows(service):
        return [sql(project, f"SELECT {columns} ORDER BY id", service, "shop", "shop") for columns in
                ("id, name, city FROM customers", "id, customer, total::numeric(10, 2), placed FROM orders")]

    def wait_equal():
        tables = ["psql", "-U", "shop", "-c", "TABLE customers; TABLE orders"]
        wait_for("the tables", lambda: project.succeeds("target", *tables), TIMEOUT, 0.5)
        wait_for("the copy", lambda: rows("target") == rows("source"), TIMEOUT, 0.5)

    wait_equal()
    sql(project, "UPDATE customers SET city = 'Brno'; DELETE FROM customers WHERE id = 1; "
                 "INSERT INTO orders (customer, total) VALUES (3, 0.05)", "source", "shop", "shop")
    wait_equal()
    assert rows("target")[0] == "2|Bohumil|Brno\n3|Cecílie|Brno\n"
    shown = ask(9644, "connect", {"name": ""})["connectors"]
    assert {connector["name"] for connector in shown} == {"shop-sink", "shop-source"}
