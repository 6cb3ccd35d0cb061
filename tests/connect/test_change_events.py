"""The sink applies the records of the real Debezium and of our source, and our transforms give Debezium's results."""

import json
import random

import pytest
from change_transforms import CASES, case_changes, case_settings, case_table
from change_tables import KEEP_NULLS, LARGE, VALUES, Table, capture, confluent_sink, debezium_sink, unwrap
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from records import wait_for_commit, write_pairs
from test_postgres import PLAIN_JSON, encoded, expect_rows

from harness.connect import TIMEOUT, Worker
from harness.debezium import DebeziumWorker, debezium_jars
from harness.kafka import class_path
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running, wait_for
from harness.topics import consume
from schemas.rest import SETTINGS

SIDES = ["java", "ours"]


def jars_with_file_connectors():
    """Debezium on the release of Kafka that has the file connectors."""
    return ":".join([class_path(), *(jar for jar in debezium_jars().split(":") if "/org/apache/kafka/" not in jar)])


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """One broker, with a schema registry."""
    with running(Cluster(tmp_path_factory.mktemp("broker"), 1, **SETTINGS, **SHORT_REBALANCE_DELAY)) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def started(cluster, tmp_path_factory):
    """Gives a side's worker, which starts at its first use."""
    root, workers = tmp_path_factory.mktemp("changes"), {}

    def get(side):
        if side not in workers:
            workers[side] = (
                DebeziumWorker(root / side, cluster.bootstrap, jars=jars_with_file_connectors())
                if side == "java"
                else Worker(root / side, cluster.bootstrap, {"vltava.rest.file.directory": root})
            )
            workers[side].start()
        return workers[side]

    yield get
    for worker in workers.values():
        worker.kill()


@pytest.fixture
def run(started, database):
    """Creates a connector that ends with the test."""
    created = []

    def create(side, settings):
        started(side).create(settings)
        created.append((side, settings["name"]))
        if slot := settings.get("slot.name"):
            query = f"""SELECT 1 FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid
                WHERE slot_name = '{slot}' AND state IN ('catchup', 'streaming')"""
            wait_until(started(side), settings["name"], lambda: database.sql(query))

    yield create
    for side, name in created:
        started(side).call("DELETE", f"/connectors/{name}")


def wait_until(worker, name, is_done):
    def check():
        assert (task := worker.task(name)).get("state") != "FAILED", task["trace"]
        return is_done()

    wait_for(f"{name} to catch up", check, TIMEOUT, interval=0.2)


def expect_equal(worker, table, copy, is_created=False):
    """A last row shows that the sink has applied everything."""
    last = table.database.sql(f"SELECT max(id) FROM {table.name}")
    wait_until(worker, copy, lambda: table.database.psql(f"SELECT 1 FROM {copy} WHERE id = {last}").stdout)
    assert table.differences(copy, is_created) == ""


def redeliver(worker, sink, topic, offset, end):
    position = {"partition": {"kafka_topic": topic, "kafka_partition": 0}, "offset": {"kafka_offset": offset}}
    worker.call("PUT", f"/connectors/{sink}/stop")
    path = f"/connectors/{sink}/offsets"
    wait_for("the offsets", lambda: worker.call("PATCH", path, {"offsets": [position]})[0] == 200, TIMEOUT)
    worker.call("PUT", f"/connectors/{sink}/resume")
    wait_for_commit(worker, sink, end)


#: The source's settings, and the values that differ from `VALUES`. A type without values is left out.
MODES = {
    "default": ({}, {}),
    "strings": (
        {
            "decimal.handling.mode": "string",
            "interval.handling.mode": "string",
            "time.precision.mode": "isostring",
            "hstore.handling.mode": "map",
            "include.unknown.datatypes": "true",
        },
        {
            "numeric": ["NaN", "Infinity", "-Infinity", "1.50"],
            "interval": ["-1 year -2 mons +3 days -04:05:06.000007", "0"],
            "interval day": ["3 days"],
            "tsquery": ["a & b"],
            "pg_lsn": ["1/A"],
        },
    ),
    "structured": ({"time.precision.mode": "structured"}, {"timetz": ["24:00:00-05:30", "01:02:03.5+02"]}),
    "nanoseconds": ({"time.precision.mode": "nanoseconds"}, {}),
}


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_every_type_of_debeziums_is_copied(started, run, database, mode):
    name, (settings, values) = f"types_{mode}", MODES[mode]
    table = Table(database, name, {kind: given for kind, given in (VALUES | values).items() if given})
    table.fill(100)
    run("java", capture(database, name, name) | settings | KEEP_NULLS)
    table.change(25)
    table.fill(200)
    topic = f"{name}.public.{name}"
    database.sql(
        f"CREATE TABLE {name}_a (LIKE {name} INCLUDING ALL); CREATE TABLE {name}_b (LIKE {name} INCLUDING ALL)"
    )
    sinks = [
        debezium_sink(database, topic, f"{name}_a"),
        confluent_sink(database, topic, f"{name}_b") | unwrap(drop_tombstones="false"),
    ]
    if mode != "strings":
        # A column for a geometry takes its type from the first value.
        sinks.append(debezium_sink(database, topic, f"{name}_c") | {"schema.evolution": "basic"})
        sinks.append(confluent_sink(database, topic, f"{name}_d") | unwrap() | {"auto.create": "true"})
    for sink in sinks:
        run("ours", sink)
    for number, sink in enumerate(sinks):
        expect_equal(started("ours"), table, sink["name"], is_created=number >= 2)


@pytest.mark.long
@pytest.mark.parametrize(
    ("side", "rounds"), [("ours", 1), *(pytest.param(side, 8, marks=pytest.mark.long) for side in SIDES)]
)
def test_large_values_survive_changed_keys_and_redelivery(started, run, cluster, database, side, rounds):
    name, worker = f"large_{side}_{rounds}", started("ours")
    table, topic = Table(database, name, LARGE, is_large=True), f"{name}.public.{name}"
    run(side, capture(database, name, name))
    table.change(40)
    table.fill(100)
    sinks = [
        confluent_sink(database, topic, f"{name}_a"),
        debezium_sink(database, topic, f"{name}_b") | unwrap() | {"batch.size": 1},
    ]
    for sink in sinks:
        database.sql(f"CREATE TABLE {sink['name']} (LIKE {name} INCLUDING ALL)")
        run("ours", sink)
    for sink in sinks:
        expect_equal(worker, table, sink["name"])
    records = consume(cluster, topic)
    moves = [record for record in records if "__debezium.oldkey" in dict(record.headers() or [])]
    moves = [record for record in moves if b"__debezium_unavailable_value" in record.value()]
    assert len(moves) > 3
    wait_for_commit(worker, sinks[0]["name"], len(records))
    assert worker.task(sinks[0]["name"])["gaps"] == 0
    rng = random.Random(name)
    for sink in sinks:
        for offset in [moves[0].offset(), *rng.sample(range(len(records)), rounds - 1)]:
            redeliver(worker, sink["name"], topic, offset, len(records))
            assert table.differences(sink["name"]) == "", offset
    # The source repeats its changes. Without envelopes, the sink can only say that it is not sure.
    repeated = records[moves[0].offset() - 2 :]
    send(cluster, topic, [(0, record.key(), record.value(), record.headers()) for record in repeated])
    wait_for_commit(worker, sinks[0]["name"], len(records) + len(repeated))
    assert table.differences(sinks[0]["name"]) == ""
    assert "REPLICA IDENTITY FULL" in last_gap(worker, sinks[1]["name"])


def send(cluster, topic, records):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for partition, key, value, headers in records:
        producer.produce(topic, value, key, partition, headers=headers or [])
    assert producer.flush(TIMEOUT) == 0


@pytest.mark.parametrize("side", ["ours", pytest.param("java", marks=pytest.mark.long)])
def test_truncations_and_new_columns_are_followed(started, run, database, side):
    name = f"evolving_{side}"
    database.sql(f"CREATE TABLE {name} (id integer PRIMARY KEY, skipped text); INSERT INTO {name} VALUES (1)")
    run(side, capture(database, name, name) | {"skipped.operations": "none"} | KEEP_NULLS)
    database.sql(f"""TRUNCATE {name}; INSERT INTO {name} VALUES (2);
        ALTER TABLE {name} ADD note text DEFAULT 'it''s', ADD day date DEFAULT '2026-01-02', ADD bare integer;
        INSERT INTO {name} VALUES (3, 'x', NULL, NULL, 1), (4, 'x', 'a', 'infinity', NULL)""")
    common = {"schema.evolution": "basic", "field.exclude.list": "skipped"}
    sink = debezium_sink(database, f"{name}.public.{name}", name) | common
    run("ours", sink | {"name": f"{name}_a", "collection.name.format": "${source.table}_a", "truncate.enabled": "true"})
    run("ours", sink | {"name": f"{name}_b", "collection.name.format": "${topic}"})
    # Only Vltava's connector reads the older row again.
    older = "2|it's|2026-01-02|" if side == "ours" else "2|||"
    expect_rows(database, f"SELECT * FROM {name}_a ORDER BY id", f"{older}\n3|||1\n4|a|infinity|")
    if side == "java":
        assert 'null in the new columns "note", "day",' in last_gap(started("ours"), f"{name}_a")
    else:
        assert started("ours").task(f"{name}_a")["gaps"] == 0
    expect_rows(database, f"SELECT count(*) FROM {name}_public_{name}", "3")


def last_gap(worker, sink):
    return wait_for("the gap", lambda: worker.task(sink).get("last_gap"), TIMEOUT)["message"]


def envelope(operation, after):
    return {"before": None, "after": after, "source": {"connector": "postgresql", "lsn": 1}, "op": operation}


def test_a_missing_large_value_stops_the_sink_until_a_record_has_it(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (id integer PRIMARY KEY, n integer, body text)")
    update = envelope("u", {"id": 1, "n": 2, "body": "__debezium_unavailable_value"})
    write_pairs(cluster, name, encoded([({"id": 1}, update)]))
    worker = make_worker(PLAIN_JSON).start(confluent_sink(database, name, name))
    assert "vltava connect snapshot" in worker.wait_for_failure(name)["trace"]
    assert database.sql(f"TABLE {name}") == ""
    write_pairs(cluster, name, encoded([({"id": 1}, envelope("r", {"id": 1, "n": 2, "body": "large"}))]))
    expect_rows(database, f"TABLE {name}", "1|2|large")


def change(partition, key, operation, body=None, **keys):
    """A keyword is `oldkey` or `newkey`."""
    value = envelope(operation, body and {"id": key, "body": body})
    headers = {f"__debezium.{name}": json.dumps({"id": other}) for name, other in keys.items()}
    return partition, json.dumps({"id": key}), json.dumps(value), headers


def test_two_sinks_create_the_table_of_moved_rows_at_once(make_worker, cluster, database, name):
    database = database.create(name)
    database.sql(f"CREATE TABLE {name} (id integer PRIMARY KEY, body text); INSERT INTO {name} VALUES (1, 'large')")
    waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'CREATE%moved_rows%'"
    with database.session() as other:
        other.stdin.write("""BEGIN; CREATE TABLE vltava_moved_rows (target text, old_key text, origin text,
            place bigint, time_ms bigint, expires timestamptz, content jsonb); SELECT 1;\n""")
        other.stdin.flush()
        other.stdout.readline()
        moved = change(0, 2, "c", "__debezium_unavailable_value", oldkey=1)
        send(cluster, name, [change(0, 1, "d", newkey=2), moved])
        worker = make_worker(PLAIN_JSON).start(debezium_sink(database, name, name))
        wait_for("the sink's statement", lambda: database.sql(waiting), TIMEOUT)
        other.communicate("COMMIT;")
    expect_rows(database, f"SELECT * FROM {name}", "2|large")
    assert "cannot create the table" not in worker.log_text()


@pytest.mark.long
def test_a_key_that_moves_to_another_partition(make_worker, cluster, database, name):
    """The new key's partition is read first, and its row must not come back. The user may not create tables."""
    database.sql(f"""CREATE TABLE {name} (id integer PRIMARY KEY, body text); INSERT INTO {name} VALUES (1, 'large');
        CREATE SCHEMA {name}; ALTER TABLE {name} SET SCHEMA {name}; CREATE ROLE {name} LOGIN PASSWORD 'p';
        GRANT USAGE ON SCHEMA {name} TO {name}; GRANT ALL ON {name}.{name} TO {name}""")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(name, 2, 1)])[name].result(TIMEOUT)
    login = {"connection.username": name, "connection.password": "p", "connection.currentSchema": name}
    worker = make_worker(PLAIN_JSON).start(debezium_sink(database, name, name) | login | {"truncate.enabled": "true"})
    rows = f"SELECT * FROM {name}.{name} ORDER BY id"
    send(cluster, name, [change(1, 2, "c", "__debezium_unavailable_value", oldkey=1)])
    expect_rows(database, rows, "1|large\n2|large")
    assert "change a key" in last_gap(worker, name)
    send(cluster, name, [change(1, 2, "d")])
    expect_rows(database, rows, "1|large")
    send(cluster, name, [change(0, 1, "d", newkey=2), change(0, 3, "c", "small")])
    expect_rows(database, rows, "3|small")
    assert "run CREATE TABLE vltava_moved_rows" in worker.log_text()
    send(cluster, name, [change(0, None, "t")])
    assert "no order with the topic's other partitions" in worker.wait_for_failure(name)["trace"]


def test_a_table_for_envelopes_still_stores_them(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (id integer PRIMARY KEY, before jsonb, after jsonb, source jsonb, op text)")
    write_pairs(cluster, name, encoded([({"id": 1}, envelope("c", {"id": 1})), ({"id": 2}, envelope("d", None))]))
    log = {"name": f"{name}_log", "table.name.format": f"{name}_log", "insert.mode": "insert", "auto.create": "true"}
    make_worker(PLAIN_JSON).start(confluent_sink(database, name, name), confluent_sink(database, name, name) | log)
    for table in (name, f"{name}_log"):
        expect_rows(database, f"SELECT id, after, op FROM {table} ORDER BY id", '1|{"id": 1}|c\n2||d')


def test_only_a_captured_row_keeps_its_nulls(make_worker, cluster, database, name):
    fields = [{"field": "id", "type": "int32"}, {"field": "n", "type": "int32", "optional": True, "default": 5}]
    values = [
        {"schema": {"type": "struct", "name": struct, "fields": fields}, "payload": {"id": number, "n": None}}
        for number, struct in enumerate(["com.acme.Value", "shop.public.orders.Value"])
    ]
    send(cluster, name, [(0, None, json.dumps(value), None) for value in values])
    settings = {"pk.mode": "record_value", "pk.fields": "id", "delete.enabled": "false", "auto.create": "true"}
    make_worker({}).start(confluent_sink(database, name, name) | settings)
    expect_rows(database, f"SELECT * FROM {name} ORDER BY id", "0|5\n1|")


def test_options_that_are_not_implemented_are_refused(started, database):
    sink = debezium_sink(database, "refused", "refused")
    outbox = {"transforms": "t", "transforms.t.type": "io.debezium.transforms.outbox.EventRouter"}
    for settings, expected in [
        ({"primary.key.mode": "record_header"}, "must be one of"),
        ({"primary.key.mode": "none"}, "it needs a primary.key.mode"),
        ({"column.naming.strategy": "com.example.Names"}, "not supported"),
        ({"collection.name.format": "${source.table"}, "closing brace"),
        (unwrap(operation_header="true"), "set add.headers=op"),
        (unwrap(add_fields="a.b.c"), "struct.field"),
        (outbox | {"transforms.t.tracing.operation.name": "x"}, "records no spans"),
        (outbox | {"transforms.t.table.fields.additional.placement": "a:key"}, "header, envelope or partition"),
    ]:
        status, body = started("ours").call("PUT", "/connectors/refused/config", sink | settings)
        assert status == 400 and expected in body["message"], settings


def test_a_setting_that_drops_every_delete_is_named(make_worker, database, name):
    worker = make_worker(PLAIN_JSON).start(debezium_sink(database, name, name) | unwrap(drop_tombstones="true"))
    wait_for("the warning", lambda: "drop.tombstones drops every delete" in worker.log_text(), TIMEOUT)


@pytest.mark.long
def test_transforms_in_a_sink(started, run, cluster, database):
    """Debezium writes a table for each case, and a file sink of each side transforms the same records."""
    database.sql("".join(case_table(f"read{number}", case) for number, case in enumerate(CASES)))
    run("java", capture(database, "read", "read[0-9]+") | KEEP_NULLS | merged("read"))
    database.sql("".join(case_changes(f"read{number}", case) for number, case in enumerate(CASES)))
    lines = {}
    for side in SIDES:
        file = started(side).directory / "transformed"
        sink = {"name": f"read-{side}", "connector.class": "FileStreamSink", "file": str(file), "topics": "read"}
        run(side, sink | KEEP_NULLS | case_settings(side == "java", is_source=False))
    for side in SIDES:
        file = started(side).directory / "transformed"
        wait_until(started(side), f"read-{side}", lambda file=file: file.exists() and "the end" in file.read_text())
        lines[side] = file.read_text().splitlines()
    assert len(lines["java"]) > 3 * len(CASES)
    assert lines["ours"] == lines["java"]


def merged(topic, first=None):
    """Names each record's topic in a header, and sends all records to one topic."""
    settings = first or {"transforms": "", "predicates": ""}
    aliases, predicates = [], []
    for number in range(len(CASES)):
        aliases.append(f"mark{number}")
        predicates.append(f"table{number}")
        settings |= {
            f"transforms.mark{number}.type": "org.apache.kafka.connect.transforms.InsertHeader",
            f"transforms.mark{number}.header": f"case{number}",
            f"transforms.mark{number}.value.literal": '["note","id","absent"]',
            f"transforms.mark{number}.predicate": f"table{number}",
            f"predicates.table{number}.type": "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
            f"predicates.table{number}.pattern": f".*[a-z]{number}",
        }
    if topic:
        settings["transforms.all.type"] = "org.apache.kafka.connect.transforms.RegexRouter"
        settings |= {"transforms.all.regex": ".+", "transforms.all.replacement": topic}
    return settings | {
        "transforms": ",".join(filter(None, [*aliases, settings["transforms"], topic and "all"])),
        "predicates": ",".join(filter(None, [*predicates, settings["predicates"]])),
    }


@pytest.mark.long
def test_transforms_in_a_source(started, run, cluster, database):
    """Each side captures the same tables. This also compares topics, keys, schemas, headers and timestamps."""
    database.sql("".join(case_table(f"written{number}", case) for number, case in enumerate(CASES)))
    for side in SIDES:
        settings = merged(f"{side}.$0", case_settings(side == "java", is_source=True))
        settings |= {"snapshot.mode": "no_data", "extended.headers.enabled": "false"}
        run(side, capture(database, f"written_{side}", "written[0-9]+", "db") | KEEP_NULLS | settings)
    database.sql("".join(case_changes(f"written{number}", case) for number, case in enumerate(CASES)))

    def comparable(record):
        key, value = (part and json.loads(part) for part in (record.key(), record.value()))
        if value and value["schema"].get("name", "").endswith(".Envelope"):
            value["payload"] = {name: value["payload"][name] for name in ("before", "after", "op")}
        # Any other timestamp is the time of capture.
        return key, value, record.headers(), record.timestamp()[1] if record.timestamp()[1] < 10**12 else None

    results, admin = {}, AdminClient({"bootstrap.servers": cluster.bootstrap})
    for side in SIDES:
        consume(cluster, f"{side}.outbox.event.last", 1)
        topics = admin.list_topics(timeout=TIMEOUT).topics
        own = {topic.removeprefix(f"{side}."): topic for topic in topics if topic.startswith(f"{side}.")}
        results[side] = {name: list(map(comparable, consume(cluster, topic))) for name, topic in own.items()}
    assert results["ours"].keys() == results["java"].keys()
    for topic, records in results["java"].items():
        for ours, java in zip(results["ours"][topic], records, strict=True):
            assert ours == java, topic
