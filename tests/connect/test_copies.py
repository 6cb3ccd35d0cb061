"""With default settings, a sink's copy equals its captured source, or the sink stops and names the repair."""

import json
import re
import subprocess
from pathlib import Path

import pytest
from change_tables import debezium_sink, unwrap
from changes import PLAIN_JSON, capture, catch_up, expect_failure, stop, switch, wait_for_offset
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from database import PASSWORD
from records import wait_for_commit, write_pairs
from test_postgres import encoded, expect_rows, sink

from harness.connect import TIMEOUT
from harness.processes import binary, wait_for
from harness.topics import consume, create_topic, produce

DOCS = Path(__file__).parents[2] / "docs/develop"
TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT g, g FROM generate_series(1, 9) g"
IDS = "SELECT string_agg(id::text, ',' ORDER BY id) FROM t"
THREE_PARTITIONS = {"topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": 1}
UNLOGGED_DELETE = "ALTER TABLE t SET UNLOGGED; DELETE FROM t WHERE id % 2 = 0; ALTER TABLE t SET LOGGED"
#: A killed worker's successor gets its partitions soon.
SHORT_SESSION = {"consumer.session.timeout.ms": 3000, "consumer.heartbeat.interval.ms": 300}

#: Each is followed by writes. Some remove or change rows without a trace in the WAL.
MIGRATIONS = [
    "ALTER TABLE customers ADD points int DEFAULT 7",
    "ALTER TABLE customers RENAME name TO full_name",
    "ALTER TABLE customers ALTER id TYPE bigint, ALTER balance TYPE bigint USING balance * 100",
    "ALTER TABLE customers ALTER id TYPE bigint USING id + 100000",
    "VACUUM FULL customers",
    "ALTER TABLE customers ALTER id TYPE bigint USING -id",
    "ALTER TABLE customers DROP points",
    "TRUNCATE customers; INSERT INTO customers (id) SELECT generate_series(1, 50)",
    "ALTER TABLE customers ALTER balance TYPE numeric(14, 2) USING balance / 3.0",
    "ALTER TABLE customers ADD token uuid DEFAULT gen_random_uuid()",
]


@pytest.fixture
def source(database, name):
    return database.create(name)


@pytest.fixture
def copy(database, name):
    return database.create(f"{name}_copy")


def default_sink(copy, topic, name):
    settings = debezium_sink(copy, topic, "t") | {"name": name, "schema.evolution": "basic"}
    del settings["delete.enabled"]
    return settings


def example(page, name):
    """The settings of a connector in the manual."""
    block = re.search(f"^name={name}\n.*?(?=```)", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)
    return dict(line.split("=", 1) for line in block[0].splitlines())


def expect_equal(worker, source, copy, sink_name, table="t"):
    """PostgreSQL hashes the source's columns on both sides."""
    names = source.sql(f"""SELECT string_agg(attname, ',') FROM pg_attribute
        WHERE attrelid = '{table}'::regclass AND attnum > 0 AND NOT attisdropped""")
    digest = f"SELECT count(*), md5(string_agg(ROW({names})::text, ',' ORDER BY id)) FROM {table}"

    def is_equal():
        task = worker.task(sink_name)
        assert task.get("state") != "FAILED" or task.get("restart_at_ms"), task
        return copy.psql(digest).stdout.strip() == source.sql(digest)

    try:
        wait_for("an equal copy", is_equal, TIMEOUT, interval=0.3)
    except AssertionError as error:
        raise AssertionError(f"{error}: {copy.psql(digest)}, {source.sql(digest)}, {worker.task(sink_name)}") from None


def survey(worker, name):
    """A start reads the catalog at once."""
    worker.call("POST", f"/connectors/{name}/tasks/0/restart")


def reread(worker, source, name):
    subprocess.run([binary(), "connect", "snapshot", name, "public.t", "--url", worker.url], check=True)
    catch_up(worker, source, name)


def reconfigure(worker, settings):
    assert worker.call("PUT", f"/connectors/{settings['name']}/config", settings)[0] == 200


def router(topic):
    settings = {"type": "RegexRouter", "regex": r".*\.(public|s)\..*", "replacement": topic}
    return {"transforms": "r"} | {f"transforms.r.{name}": value for name, value in settings.items()}


def expire(cluster, topic, offset, partition=0):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for deleted in admin.delete_records([TopicPartition(topic, partition, offset)]).values():
        deleted.result(TIMEOUT)


def test_the_manuals_example_stays_equal_through_kills_and_migrations(make_worker, source, copy):
    source.sql("""CREATE TABLE orders (id int PRIMARY KEY);
        CREATE TABLE customers (id int PRIMARY KEY, name text, balance int DEFAULT 1, note text);
        ALTER TABLE customers ALTER note SET STORAGE EXTERNAL;
        INSERT INTO customers SELECT g, 'name', g, repeat(md5(g::text), 100) FROM generate_series(1, 300) g""")
    login = {"database.port": source.port, "database.dbname": source.name, "database.user": "connect"}
    target = {"connection.url": copy.url, "connection.password": PASSWORD}
    connectors = [
        example("change-capture.md", "shop") | login | {"database.password": PASSWORD},
        example("connect-postgres.md", "customers-copy") | target,
    ]
    worker = make_worker(SHORT_SESSION).start(*connectors)
    expect_equal(worker, source, copy, "customers-copy", "customers")
    for step, migration in enumerate(MIGRATIONS, 1):
        source.sql(f"""{migration}; INSERT INTO customers (id) VALUES ({step * 1000});
            UPDATE customers SET balance = balance + 1 WHERE id % 3 = 0;
            DELETE FROM customers WHERE abs(id) % 17 = {step};
            UPDATE customers SET id = id + {step * 1_000_000} WHERE id % 19 = {step}""")
        if step % 3 == 0:
            worker.kill()
            worker.start(*connectors)
        else:
            survey(worker, "shop")
        if step % 2 == 0:
            expect_equal(worker, source, copy, "customers-copy", "customers")
    assert [worker.task(name)["gaps"] for name in ("shop", "customers-copy")] == [0, 0]


@pytest.mark.long(except_ids=["partitions"])
@pytest.mark.parametrize("case", ["partitions", "exactly_once", "flat_source", "flat_sink"])
def test_only_the_rows_that_a_table_has_lost_leave_a_shared_target(make_worker, database, case):
    name = f"shared_target_{case}"
    source, copy = database.create(name), database.create(f"{name}_copy")
    source.sql(f"{TABLE}; CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u VALUES (100)")
    worker = make_worker({"exactly.once.source.support": "enabled"} if case == "exactly_once" else {}).start()
    worker.create(capture(source, name, THREE_PARTITIONS | (unwrap() if case == "flat_source" else {})))
    wait_for_offset(worker, name)
    topics = f"{name}.public.t,{name}.public.u"
    worker.create(default_sink(copy, topics, f"{name}_sink") | (unwrap() if case == "flat_sink" else {}))
    expect_rows(copy, IDS, "1,2,3,4,5,6,7,8,9,100")
    copy.sql("""CREATE TABLE removed (id int); INSERT INTO t VALUES (200);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO removed VALUES (OLD.id); RETURN NULL; END';
        CREATE TRIGGER note AFTER DELETE ON t FOR EACH ROW EXECUTE FUNCTION note()""")
    source.sql(UNLOGGED_DELETE)
    survey(worker, name)
    expect_rows(copy, IDS, "1,3,5,7,9,100,200")
    assert copy.sql("SELECT string_agg(id::text, ',' ORDER BY id) FROM removed") == "2,4,6,8"
    source.sql("""DELETE FROM t WHERE id = 1; INSERT INTO t SELECT generate_series(10, 40); TRUNCATE t;
        INSERT INTO t VALUES (3), (11), (12); UPDATE t SET id = 13 WHERE id = 12""")
    expect_rows(copy, IDS, "3,11,13,100,200")
    assert [worker.task(each)["gaps"] for each in (name, f"{name}_sink")] == [0, 0]


def test_an_archive_loses_no_row_until_its_user_has_chosen(make_worker, source, copy, name):
    source.sql(TABLE)
    copy.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (0)")
    settings = default_sink(copy, f"{name}.public.t", f"{name}_sink") | {"errors.tolerance": "all"}
    worker = make_worker().start(capture(source, name), settings)
    expect_rows(copy, "SELECT count(*) FROM t", "10")
    reread(worker, source, name)
    source.sql("INSERT INTO t VALUES (10); DELETE FROM t WHERE id = 1; TRUNCATE t")
    for setting, count in [("delete.enabled", "11"), ("truncate.enabled", "10")]:
        expect_failure(worker, settings["name"], f"{setting}=true")
        assert copy.sql("SELECT count(*) FROM t") == count
        settings[setting] = "true"
        reconfigure(worker, settings)
    expect_rows(copy, "SELECT id FROM t", "0")


@pytest.mark.long(except_ids=["topics"])
@pytest.mark.parametrize("case", ["topics", "router", "source_table"])
def test_a_shared_target_is_not_emptied(make_worker, cluster, database, case):
    name = f"not_emptied_{case}"
    source, copy = database.create(name), database.create(f"{name}_copy")
    source.sql(f"{TABLE}; CREATE SCHEMA s; CREATE TABLE s.t (LIKE t INCLUDING ALL); INSERT INTO s.t VALUES (100)")
    create_topic(cluster, topic := f"{name}.public.t")
    worker = make_worker().start(capture(source, name, router(topic) if case == "router" else {}))
    wait_for_offset(worker, name)
    topics = topic if case == "router" else f"{topic},{name}.s.t"
    table = {"collection.name.format": "${source.table}"} if case == "source_table" else {}
    worker.create(default_sink(copy, topics, f"{name}_sink") | table | {"truncate.enabled": "true"})
    expect_rows(copy, "SELECT count(*) FROM t", "10")
    expire(cluster, topic, 5)
    source.sql("INSERT INTO s.t VALUES (101); TRUNCATE t")
    expect_failure(worker, f"{name}_sink", "others fill the same target")
    assert copy.sql("SELECT count(*) FROM t WHERE id <= 100") == "10"


def test_a_reread_empties_no_table(make_worker, cluster, source, copy, name):
    source.sql(TABLE)
    create_topic(cluster, topic := f"{name}.public.t")
    settings = default_sink(copy, topic, f"{name}_sink") | {"truncate.enabled": "true"}
    worker = make_worker().start(capture(source, name), settings)
    expect_rows(copy, "SELECT count(*) FROM t", "9")
    expire(cluster, topic, 5)
    copy.sql("INSERT INTO t VALUES (100)")
    reread(worker, source, name)
    expect_failure(worker, settings["name"], "empty it and restart this task")
    assert copy.sql("SELECT count(*) FROM t") == "10"
    copy.sql("TRUNCATE t")
    survey(worker, settings["name"])
    expect_equal(worker, source, copy, settings["name"])


@pytest.mark.long
def test_one_reread_does_not_repair_a_topic_of_several_tables(make_worker, cluster, source, copy, name):
    source.sql(f"{TABLE}; CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u VALUES (100)")
    worker = make_worker().start(capture(source, name, router(name)))
    wait_for_offset(worker, name)
    expire(cluster, name, 10)
    reread(worker, source, name)
    worker.create(default_sink(copy, name, late := f"{name}_sink"))
    expect_failure(worker, late, "goes on at offset 10", "for each table of the topic")
    subprocess.run([binary(), "connect", "snapshot", name, "public.u", "--url", worker.url], check=True)
    switch(worker, late, "stop")
    position = {"partition": {"kafka_topic": name, "kafka_partition": 0}, "offset": {"kafka_offset": 10}}
    assert worker.call("PATCH", f"/connectors/{late}/offsets", {"offsets": [position]})[0] == 200
    switch(worker, late, "resume")
    expect_rows(copy, "SELECT count(*) FROM t", "10")
    source.sql("INSERT INTO t VALUES (10)")
    expect_rows(copy, "SELECT count(*) FROM t", "11")


@pytest.mark.long
def test_a_table_that_loses_its_key_does_not_stop_the_capture(make_worker, cluster, source, copy, name):
    source.sql(f"{TABLE}; ALTER TABLE t REPLICA IDENTITY FULL")
    settings = default_sink(copy, f"{name}.public.t", f"{name}_sink")
    settings |= {"primary.key.mode": "record_value", "primary.key.fields": "id"}
    worker = make_worker().start(capture(source, name), settings)
    wait_for_offset(worker, name)
    source.sql("ALTER TABLE t DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (10); DELETE FROM t WHERE id < 9")
    expect_rows(copy, IDS, "9,10")
    keys = [record.key() for record in consume(cluster, f"{name}.public.t", 26)]
    assert len(set(keys)) == 26 and json.loads(keys[-1])["payload"] is None
    source.sql("TRUNCATE t; INSERT INTO t VALUES (11)")
    expect_failure(worker, settings["name"], "may be a history", "truncate.enabled=true")
    reconfigure(worker, settings | {"truncate.enabled": "true"})
    expect_rows(copy, IDS, "11")


@pytest.mark.long
def test_a_second_database_takes_no_rows_from_a_topic_of_the_first(make_worker, source, copy, name):
    second = source.create(f"{name}_2")
    source.sql(TABLE)
    second.sql("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (100)")
    worker = make_worker().start(capture(source, name), default_sink(copy, f"{name}.public.t", f"{name}_sink"))
    expect_rows(copy, "SELECT count(*) FROM t", "9")
    worker.create(capture(second, second.name, {"topic.prefix": name}))
    wait_for_offset(worker, second.name)
    second.sql("INSERT INTO t VALUES (101)")
    expect_rows(copy, IDS, "1,2,3,4,5,6,7,8,9,100,101")


def test_a_capture_that_finds_the_records_of_another_removes_no_rows(make_worker, source, copy, name):
    source.sql(TABLE)
    worker = make_worker().start(capture(source, name), default_sink(copy, f"{name}.public.t", f"{name}_sink"))
    wait_for_offset(worker, name)
    stop(worker, source, name)
    source.sql("DELETE FROM t WHERE id > 3")
    worker.create(capture(source, second := f"{name}_2", {"topic.prefix": name}))
    wait_for_offset(worker, second)
    source.sql("INSERT INTO t VALUES (10)")
    expect_rows(copy, IDS, "1,2,3,4,5,6,7,8,9,10")
    assert "records of another connector" in worker.task(second)["last_gap"]["message"]
    subprocess.run([binary(), "connect", "snapshot", second, "public.t", "--url", worker.url], check=True)
    expect_rows(copy, IDS, "1,2,3,10")
    wait_for("the end of the gap", lambda: worker.task(second)["gaps"] == 0, TIMEOUT)


@pytest.mark.long(except_ids=["plain"])
@pytest.mark.parametrize("case", ["plain", "router", "exactly_once"])
def test_a_new_snapshot_removes_the_rows_that_were_deleted_before_it(make_worker, cluster, database, case):
    name = f"new_snapshot_{case}"
    source, copy = database.create(name), database.create(f"{name}_copy")
    source.sql(TABLE)
    topic, settings = f"{name}.public.t", {}
    if case == "router":
        topic, settings = f"{name}.t", router(f"{name}.t")
    else:
        source.sql("CREATE TABLE keyless AS TABLE t; ALTER TABLE keyless REPLICA IDENTITY FULL")
    worker = make_worker({"exactly.once.source.support": "enabled"} if case == "exactly_once" else {})
    worker.start(capture(source, name, settings), default_sink(copy, topic, f"{name}_sink"))
    wait_for_offset(worker, name)
    expect_rows(copy, "SELECT count(*) FROM t", "9")
    stop(worker, source, name)
    source.sql(f"SELECT pg_drop_replication_slot('{name}'); DELETE FROM t WHERE id > 3")
    assert worker.call("DELETE", f"/connectors/{name}/offsets")[0] == 200
    assert worker.call("GET", f"/connectors/{name}/offsets") == (200, {"offsets": []})
    switch(worker, name, "resume")
    expect_rows(copy, IDS, "1,2,3")
    values = [json.loads(record.value())["payload"] for record in consume(cluster, topic, 13)]
    assert "".join(value["op"] for value in values) == "r" * 12 + "d"
    source.sql("TRUNCATE t; INSERT INTO t VALUES (4)")
    expect_rows(copy, IDS, "4")
    assert worker.task(name)["gaps"] == 0


@pytest.mark.long(except_ids=["idle"])
@pytest.mark.parametrize("case", ["idle", "written"])
def test_a_deleted_topic_is_filled_again(make_worker, cluster, database, case):
    name = f"deleted_topic_{case}"
    source, copy = database.create(name), database.create(f"{name}_copy")
    source.sql(TABLE)
    worker = make_worker().start(capture(source, name))
    wait_for_offset(worker, name)
    survey(worker, name)
    source.sql("UPDATE t SET n = 0")
    catch_up(worker, source, name)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.delete_topics([topic := f"{name}.public.t"])[topic].result(TIMEOUT)
    if case == "written":
        source.sql("INSERT INTO t VALUES (10)")
    worker.create(default_sink(copy, topic, f"{name}_sink"))
    expect_equal(worker, source, copy, f"{name}_sink")
    assert [worker.task(each)["gaps"] for each in (name, f"{name}_sink")] == [0, 0]
    if case == "idle":
        (described,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
        assert described.result(TIMEOUT)["cleanup.policy"].value == "compact"


@pytest.mark.long
def test_the_deleted_topic_of_a_table_without_a_key_is_a_gap(make_worker, cluster, source, name):
    source.sql("CREATE TABLE t AS SELECT 1 AS id; ALTER TABLE t REPLICA IDENTITY FULL")
    worker = make_worker().start(capture(source, name))
    wait_for_offset(worker, name)
    survey(worker, name)
    source.sql("INSERT INTO t VALUES (2)")
    catch_up(worker, source, name)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.delete_topics([topic := f"{name}.public.t"])[topic].result(TIMEOUT)
    assert "has lost its topic" in wait_for("the gap", lambda: worker.task(name).get("last_gap"), TIMEOUT)["message"]


@pytest.mark.long
def test_a_reread_removes_rows_whose_deletes_were_once_skipped(make_worker, source, copy, name):
    source.sql(TABLE)
    settings = default_sink(copy, f"{name}.public.t", f"{name}_sink")
    worker = make_worker().start(capture(source, name), settings | {"delete.enabled": "false"})
    wait_for_offset(worker, name)
    source.sql("DELETE FROM t WHERE id > 3; INSERT INTO t VALUES (10)")
    expect_rows(copy, "SELECT count(*) FROM t", "10")
    reconfigure(worker, settings | {"delete.enabled": "true", "truncate.enabled": "true"})
    reread(worker, source, name)
    expect_rows(copy, IDS, "1,2,3,10")


@pytest.mark.long
def test_a_truncation_leaves_the_rows_that_have_moved_to_another_table(make_worker, source, copy, name):
    """Without a snapshot, a copy still has no row that its topics do not show."""
    source.sql("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE TABLE u (LIKE t INCLUDING ALL)")
    worker = make_worker().start(capture(source, name, {"snapshot.mode": "no_data"}))
    wait_for_offset(worker, name)
    source.sql("INSERT INTO t VALUES (1), (2), (3); INSERT INTO u VALUES (100)")
    worker.create(default_sink(copy, f"{name}.public.t,{name}.public.u", f"{name}_sink"))
    expect_rows(copy, IDS, "1,2,3,100")
    source.sql("INSERT INTO u VALUES (2, 0)")
    expect_rows(copy, "SELECT id FROM t WHERE n = 0", "2")
    source.sql("TRUNCATE t")
    expect_rows(copy, IDS, "2,100")
    source.sql("TRUNCATE u; INSERT INTO u VALUES (101)")
    expect_rows(copy, IDS, "101")


@pytest.mark.long
def test_a_reread_does_not_stop_a_shared_target(make_worker, cluster, source, copy, name):
    source.sql(f"{TABLE}; CREATE TABLE u (LIKE t INCLUDING ALL); INSERT INTO u VALUES (100), (101)")
    topics = [f"{name}.public.t", f"{name}.public.u"]
    for topic in topics:
        create_topic(cluster, topic)
    worker = make_worker().start(capture(source, name), default_sink(copy, ",".join(topics), shared := f"{name}_sink"))
    expect_rows(copy, "SELECT count(*) FROM t", "11")
    for gaps, topic in enumerate(topics):
        expire(cluster, topic, 1)
        reread(worker, source, name)
        source.sql(f"INSERT INTO t VALUES ({10 + gaps})")
        expect_rows(copy, "SELECT count(*) FROM t", str(12 + gaps))
        assert worker.task(shared)["gaps"] == gaps
        expire(cluster, topics[0], 15)
    expire(cluster, topics[0], -1)
    source.sql("VACUUM FULL t")
    survey(worker, name)
    wait_for("the warning", lambda: "has removed no rows" in str(worker.task(shared).get("warnings")), TIMEOUT)
    assert worker.task(shared)["gaps"] == 1


@pytest.mark.long
def test_a_sink_that_has_missed_a_whole_partition_stops(make_worker, cluster, source, copy, name):
    source.sql(TABLE)
    settings = THREE_PARTITIONS | {"topic.creation.default.cleanup.policy": "delete"}
    worker = make_worker().start(capture(source, name, settings))
    wait_for_offset(worker, name)
    expire(cluster, topic := f"{name}.public.t", -1, partition=1)
    worker.create(default_sink(copy, topic, late := f"{name}_sink"))
    expect_failure(worker, late, "before the sink read them")
    reread(worker, source, name)
    survey(worker, late)
    expect_rows(copy, "SELECT count(*) FROM t", "9")


@pytest.mark.long
def test_a_truncation_removes_no_rows_that_are_deleted_softly(make_worker, source, copy, name):
    source.sql(TABLE)
    settings = default_sink(copy, f"{name}.public.t", f"{name}_sink") | unwrap(delete_tombstone_handling_mode="rewrite")
    worker = make_worker().start(capture(source, name), settings)
    wait_for_offset(worker, name)
    source.sql("TRUNCATE t")
    expect_failure(worker, settings["name"], "__deleted", "truncate.enabled=false")
    assert copy.sql("SELECT count(*) FROM t") == "9"


def test_a_reread_removes_no_versions_from_a_history(make_worker, source, copy, name):
    source.sql(TABLE)
    settings = default_sink(copy, f"{name}.public.t", f"{name}_sink")
    settings |= {"primary.key.mode": "record_value", "primary.key.fields": "id,n"}
    worker = make_worker().start(capture(source, name), settings)
    expect_rows(copy, "SELECT count(*) FROM t", "9")
    source.sql("UPDATE t SET n = 0")
    expect_rows(copy, "SELECT count(*) FROM t", "18")
    reread(worker, source, name)
    expect_failure(worker, settings["name"], "may be a history", "truncate.enabled=false")
    assert copy.sql("SELECT count(*) FROM t") == "18"


@pytest.mark.long
def test_a_reread_that_cannot_find_its_topic_is_a_gap(make_worker, source, name):
    source.sql(TABLE)
    predicate = {
        "transforms.r.predicate": "p",
        "transforms.r.negate": "true",
        "predicates": "p",
        "predicates.p.type": "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone",
    }
    worker = make_worker().start(capture(source, name, router(name) | predicate))
    wait_for_offset(worker, name)
    reread(worker, source, name)
    assert "may keep rows" in wait_for("the gap", lambda: worker.task(name).get("last_gap"), TIMEOUT)["message"]


@pytest.mark.long
def test_a_marker_among_rows_outlasts_compaction_and_has_a_readable_key(make_worker, cluster, source, copy, name):
    source.sql(TABLE)
    numbers = {"key.converter": "org.apache.kafka.connect.converters.IntegerConverter"}
    extraction = {
        "transforms": "unwrap,id",
        "transforms.unwrap.delete.tombstone.handling.mode": "delete-to-tombstone",
        "transforms.id.type": "org.apache.kafka.connect.transforms.ExtractField$Key",
        "transforms.id.field": "id",
    }
    topic = f"{name}.public.t"
    settings = default_sink(copy, topic, f"{name}_sink") | numbers | {"primary.key.fields": "id"}
    make_worker().start(capture(source, name, unwrap() | numbers | extraction), settings)
    expect_rows(copy, "SELECT count(*) FROM t", "9")
    source.sql("TRUNCATE t; INSERT INTO t VALUES (1)")
    expect_rows(copy, "TABLE t", "1|")
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": name})
    consumer.assign([TopicPartition(topic, 0, 9)])
    marker = consumer.poll(TIMEOUT)
    consumer.close()
    assert (marker.key(), marker.value()) == (b"\x80\0\0\0", None)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (described,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
    assert described.result(TIMEOUT)["delete.retention.ms"].value == str(36_500 * 86_400_000)


def test_a_capture_whose_topic_had_records_stops_at_a_truncation(make_worker, cluster, source, name):
    source.sql(TABLE)
    write_pairs(cluster, f"{name}.public.t", [(b"{}", None)])
    worker = make_worker().start(capture(source, name))
    wait_for_offset(worker, name)
    source.sql("TRUNCATE t")
    expect_failure(worker, name, "skipped.operations=none")
    reconfigure(worker, capture(source, name, {"skipped.operations": "none"}))
    catch_up(worker, source, name)


def test_only_the_topics_of_unique_keys_are_compacted(make_worker, cluster, source, name):
    source.sql(f"""{TABLE}; CREATE TABLE keyless AS TABLE t; CREATE TABLE shared AS TABLE t;
        ALTER TABLE keyless REPLICA IDENTITY FULL; ALTER TABLE shared REPLICA IDENTITY FULL;
        CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text);
        INSERT INTO outbox VALUES (1, '{name}', 'a', 'b')""")
    settings = {
        "message.key.columns": "public.shared:n",
        "transforms": "o",
        "transforms.o.type": "io.debezium.transforms.outbox.EventRouter",
        "transforms.o.predicate": "p",
        "predicates": "p",
        "predicates.p.type": "org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
        "predicates.p.pattern": ".*outbox",
    }
    worker = make_worker().start(capture(source, name, settings))
    wait_for_offset(worker, name)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})

    def configs(topic):
        (described,) = admin.describe_configs([ConfigResource("topic", topic)]).values()
        found = described.result(TIMEOUT)
        return [found[each].value for each in ("cleanup.policy", "min.compaction.lag.ms", "delete.retention.ms")]

    assert configs(f"{name}.public.t") == ["compact", "604800000", "604800000"]
    others = [f"{name}.public.keyless", f"{name}.public.shared", f"outbox.event.{name}"]
    assert [configs(topic)[0] for topic in others] == ["delete"] * 3


@pytest.mark.long(except_ids=["some"])
@pytest.mark.parametrize("first", [5, 9], ids=["some", "all"])
def test_a_sink_that_has_missed_the_beginning_stops_until_a_reread(make_worker, cluster, database, first):
    name = f"missed_beginning_{first}"
    source, copy = database.create(name), database.create(f"{name}_copy")
    source.sql(TABLE)
    create_topic(cluster, topic := f"{name}.public.t")
    worker = make_worker().start(capture(source, name))
    wait_for_offset(worker, name)
    expire(cluster, topic, first)
    worker.create(default_sink(copy, topic, late := f"{name}_sink"))
    expect_failure(worker, late, "before the sink read them", "vltava connect snapshot")
    reread(worker, source, name)
    worker.call("POST", f"/connectors/{late}/tasks/0/restart")
    expect_rows(copy, "SELECT count(*) FROM t", "9")

    # The topic no longer shows who wrote the reread's first rows.
    wait_for_commit(worker, late, 19)
    expire(cluster, topic, 12)
    source.sql("TRUNCATE t; INSERT INTO t VALUES (1)")
    expect_failure(worker, late, "cannot tell which", "truncate.enabled=true")
    reconfigure(worker, default_sink(copy, topic, late) | {"truncate.enabled": "true"})
    expect_rows(copy, "SELECT * FROM t", "1|")


def test_a_sink_that_may_have_missed_a_tombstone_stops(make_worker, cluster, database, name):
    """The stored state is made older, and a transaction's marker stands for a record that compaction has removed."""
    create_topic(cluster, name, cleanup_policy="compact")

    def send(key):
        event = {"after": {"id": key}, "source": {"connector": "postgresql"}, "op": "c"}
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name})
        producer.init_transactions(TIMEOUT)
        producer.begin_transaction()
        producer.produce(name, json.dumps(event), json.dumps({"id": key}))
        producer.commit_transaction(TIMEOUT)

    send(1)
    settings = debezium_sink(database, name, name) | {"schema.evolution": "basic"}
    worker = make_worker(PLAIN_JSON).start(settings)
    wait_for_commit(worker, name, 2)
    worker.stop()
    send(2)
    send(3)
    stored = worker.directory / "offsets"
    stored.write_text(re.sub(r"\b\d{13}\b", lambda time: str(int(time[0]) - 2 * 86_400_000), stored.read_text()))
    expect_failure(worker.start(settings), name, "may have removed tombstones", "empty the table")
    database.sql(f"TRUNCATE {name}")
    switch(worker, name, "stop")
    assert worker.call("DELETE", f"/connectors/{name}/offsets")[0] == 200
    switch(worker, name, "resume")
    expect_rows(database, f"SELECT count(*) FROM {name}", "3")


def test_records_are_inserted_once_unless_their_offsets_are_moved(make_worker, cluster, database, name):
    def send(*numbers):
        write_pairs(cluster, name, encoded((None, {"n": number}) for number in numbers))

    def move(method, body=None):
        switch(worker, settings["name"], "stop")
        assert worker.call(method, f"/connectors/{settings['name']}/offsets", body)[0] == 200
        switch(worker, settings["name"], "resume")

    settings = sink(database, name, auto_create=True)
    rows = f"SELECT string_agg(n::text, '' ORDER BY n) FROM {name}_copy"
    send(1)
    worker = make_worker(PLAIN_JSON | SHORT_SESSION).start(settings)
    expect_rows(database, rows, "1")
    send(2)
    wait_for("the row", lambda: database.sql(rows) == "12", TIMEOUT, interval=0)
    worker.kill()
    send(3)
    worker.start(settings)
    wait_for_commit(worker, settings["name"], 3)
    assert database.sql(rows) == "123"
    position = {"partition": {"kafka_topic": name, "kafka_partition": 0}, "offset": {"kafka_offset": 2}}
    move("PATCH", {"offsets": [position]})
    expect_rows(database, rows, "1233")
    move("DELETE")
    expect_rows(database, rows, "1122333")


def test_only_a_sink_that_inserts_needs_the_table_of_offsets(make_worker, cluster, source, name):
    source.sql(f"""CREATE USER {name} PASSWORD '{PASSWORD}'; REVOKE CREATE ON SCHEMA public FROM public;
        CREATE TABLE {name}_copy (id int PRIMARY KEY); GRANT ALL ON {name}_copy TO {name}""")
    produce(cluster, name, [{"value": '{"id": 1}'}])
    inserts = sink(source, name, connection_user=name)
    worker = make_worker(PLAIN_JSON).start(inserts)
    expect_failure(worker, inserts["name"], "CREATE TABLE IF NOT EXISTS vltava_sink_offsets")
    reconfigure(worker, inserts | {"insert.mode": "upsert", "pk.mode": "record_value"})
    expect_rows(source, f"TABLE {name}_copy", "1")
