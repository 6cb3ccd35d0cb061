"""The PostgreSQL connectors against a real server."""

import json
from pathlib import Path

import pytest
from database import PASSWORD
from records import write_pairs

from harness.connect import TIMEOUT, write_properties
from harness.processes import wait_for
from harness.topics import consume

SAMPLES = Path(__file__).parents[2] / "deploy/dist/config"
PLAIN_JSON = {"key.converter.schemas.enable": "false", "value.converter.schemas.enable": "false"}


def source(database, table, **settings):
    return {
        "name": f"{table}-source",
        "connector.class": "io.confluent.connect.jdbc.JdbcSourceConnector",
        **database.login,
        "table.whitelist": table,
        "poll.interval.ms": 100,
        **dotted(settings),
    }


def sink(database, topic, **settings):
    return {
        "name": f"{topic}-sink",
        "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector",
        **database.login,
        "topics": topic,
        "table.name.format": "${topic}_copy",
        **dotted(settings),
    }


def dotted(settings):
    return {name.replace("_", "."): value for name, value in settings.items()}


def expect_rows(database, query, expected):
    try:
        wait_for("the rows", lambda: database.psql(query).stdout.strip() == expected, TIMEOUT, interval=0.3)
    except AssertionError:
        assert database.sql(query) == expected


def expect_copy(database, table):
    digest = "SELECT count(*), md5(string_agg(t::text, ',' ORDER BY id)) FROM {} t"
    expect_rows(database, digest.format(f"{table}_copy"), database.sql(digest.format(table)))


def encoded(records):
    return [tuple(None if part is None else json.dumps(part).encode() for part in record) for record in records]


@pytest.mark.long(except_ids=["disabled"])
@pytest.mark.parametrize("exactly_once", ["enabled", "disabled"])
def test_faults(make_worker, cluster, database, name, exactly_once):
    """A table and its copy end equal after SIGKILL of the worker and of a leader, and a crash of the database."""
    database.sql(f"""CREATE TABLE {name} (id bigserial PRIMARY KEY, changed timestamptz NOT NULL DEFAULT now(),
                         note text);
                     CREATE TABLE {name}_copy (LIKE {name} INCLUDING INDEXES)""")
    connectors = [
        source(
            database,
            name,
            mode="timestamp+incrementing",
            timestamp_column_name="changed",
            batch_max_rows=20,
            incrementing_column_name="id",
            timestamp_granularity="micros_iso_datetime_string",
        ),
        sink(database, name, insert_mode="upsert", pk_mode="record_value", pk_fields="id", batch_size=20),
    ]
    worker = make_worker(
        {
            "exactly.once.source.support": exactly_once,
            "offset.flush.interval.ms": 200,
            "consumer.session.timeout.ms": 3000,
            "consumer.heartbeat.interval.ms": 300,
        }
    )
    worker.start(*connectors)

    def kill_worker():
        worker.kill()
        worker.start(*connectors)

    def crash_database():
        database.crash()
        worker.wait_for_failure(f"{name}-source")
        database.start()

    try:
        for fault in (kill_worker, lambda: cluster.leader(name).kill(), crash_database, kill_worker):
            last = int(
                database.sql(f"""UPDATE {name} SET note = note || '!', changed = now() WHERE id % 50 = 0;
                INSERT INTO {name} (note) SELECT md5(n::text) FROM generate_series(1, 1500) n;
                SELECT max(id) FROM {name}""")
            )
            # The fault comes when the first new row has arrived, and the others are on their way.
            expect_rows(database, f"SELECT max(id) > {last - 1500} FROM {name}_copy", "t")
            fault()
        expect_copy(database, name)
    finally:
        cluster.start(TIMEOUT)
    versions = [record.value() for record in consume(cluster, name, 6000)]
    assert exactly_once == "disabled" or len(set(versions)) == len(versions)


def test_the_sample_files_copy_a_table(make_worker, database):
    def sample(kind):
        lines = (SAMPLES / f"connect-postgres-{kind}.properties").read_text().splitlines()
        return dict(line.split("=", 1) for line in lines if line[0] != "#") | {"connection.url": database.url}

    database.sql("""CREATE TABLE orders (id serial PRIMARY KEY, price numeric(8, 2), updated_at timestamp(3) NOT NULL);
                    INSERT INTO orders (price, updated_at) VALUES (9.90, '2024-01-01'), (NULL, '2024-01-02')""")
    worker = make_worker()
    worker.environment["PGPASSWORD"] = PASSWORD
    worker.start(sample("source"), sample("sink"))
    expect_copy(database, "orders")


@pytest.mark.long
def test_rows_with_one_timestamp_are_read_once(make_worker, cluster, database, name):
    database.sql(f"""CREATE TABLE {name} (id int, changed timestamp);
        INSERT INTO {name} SELECT n, timestamp '2024-01-01' + n / 700 * interval '1 us'
            FROM generate_series(1, 3000) n""")
    worker = make_worker({"exactly.once.source.support": "enabled", **PLAIN_JSON})
    connector = source(database, name, mode="timestamp", timestamp_column_name="changed", batch_max_rows=3)
    worker.start(connector)
    assert "validate.non.null" in worker.wait_for_failure(connector["name"])["trace"]
    connector |= {"table.whitelist": "", "query": f"SELECT * FROM {name};", "topic.prefix": name}
    assert worker.call("PUT", f"/connectors/{connector['name']}/config", connector)[0] == 200
    wait_for("a commit", lambda: worker.task(connector["name"])["records"], TIMEOUT, interval=0.01)
    worker.kill()
    worker.start(connector)
    assert sorted(json.loads(record.value())["id"] for record in consume(cluster, name, 3000)) == [*range(1, 3001)]


def test_upserts_deletes_and_rejections_keep_their_order(make_worker, cluster, database, name):
    odd = 'x"); DROP TABLE t; --'
    write_pairs(
        cluster,
        name,
        encoded(
            [
                (9, None),
                (1, {"n": 1}),
                (2, {"n": 2}),
                (1, None),
                (2, {"n": "two"}),
                (1, {"n": 3, odd: {"deep": "'"}}),
                (3, "text"),
                *[(4, {"n": number}) for number in range(300)],
                (None, {"n": 5}),
                (2, None),
                (5, {"n": 5}),
            ]
        ),
    )
    make_worker(PLAIN_JSON).start(
        sink(
            database,
            name,
            insert_mode="upsert",
            pk_mode="record_key",
            pk_fields="id",
            delete_enabled=True,
            auto_create=True,
            auto_evolve=True,
            errors_tolerance="all",
            errors_deadletterqueue_topic_name=f"{name}-dead",
        )
    )
    expect_rows(database, f"SELECT * FROM {name}_copy ORDER BY id", '1|3|{"deep": "\'"}\n4|299|\n5|5|')
    assert [record.value() for record in consume(cluster, f"{name}-dead", 3)] == [
        b'{"n": "two"}',
        b'"text"',
        b'{"n": 5}',
    ]


def test_a_rejected_row_stops_the_sink_after_the_rows_before_it(make_worker, cluster, database, name):
    rows = [{"id": 1, "tags": ['"a"', None]}, {"id": 1}, {"id": 2}]
    write_pairs(cluster, name, encoded([(None, row) for row in rows]))
    worker = make_worker(PLAIN_JSON).start(sink(database, name))
    assert "auto.create" in worker.wait_for_failure(f"{name}-sink")["trace"]
    database.sql(f"CREATE TABLE {name}_copy (id int PRIMARY KEY, tags text[])")
    wait_for(
        "the rejection",
        lambda: "offset 1: the database answered: duplicate key" in worker.task(f"{name}-sink").get("trace", ""),
        TIMEOUT,
    )
    assert database.sql(f"SELECT id, tags[1], tags[2] IS NULL FROM {name}_copy") == '1|"a"|t'


def test_secrets_and_certificates(make_worker, cluster, database, tmp_path, name):
    database.sql(f"CREATE TABLE {name} AS SELECT 1 AS id")
    secrets = write_properties(tmp_path / "secrets", {"password": "outdated"})
    verified = f"{database.url}?sslmode=verify-full&sslrootcert="
    connector = source(
        database,
        name,
        mode="bulk",
        connection_password=f"${{file:{secrets}:password}}",
        connection_url=f"{verified}{database.certificate}",
    )
    worker = make_worker().start(
        connector,
        source(
            database,
            name,
            mode="bulk",
            name="stranger",
            connection_url=f"{verified}{database.make_certificate('other')}",
        ),
    )
    assert "certificate" in worker.wait_for_failure("stranger")["trace"]
    assert "password authentication failed" in worker.wait_for_failure(connector["name"])["trace"]
    write_properties(secrets, {"password": PASSWORD})
    assert json.loads(consume(cluster, name, 2)[1].value())["payload"] == {"id": 1}

    # A client that edits masked settings does not overwrite the password with its mask.
    config = worker.call("GET", "/connectors/stranger/config")[1]
    assert config["connection.password"] == "[hidden]"
    worker.call("PUT", "/connectors/stranger/config", config | {"connection.url": f"{database.url}?sslmode=disable"})
    wait_for("a login", lambda: worker.task("stranger")["records"], TIMEOUT)
