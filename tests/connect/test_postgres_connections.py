"""The PostgreSQL connectors behind PgBouncer, and with the driver's settings for several hosts and for statements."""

import json
import socket
from contextlib import ExitStack

import pytest
from database import PASSWORD, Database
from groups import owner, start_group
from pooler import pooler, waiting_clients
from test_postgres import PLAIN_JSON, encoded, expect_rows, sink, source
from test_postgres_sink import causes, send, with_dead_letters

from harness.connect import TIMEOUT, group_settings
from harness.processes import free_ports, wait_for
from harness.topics import consume, produce

UPSERT = {"insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id"}

SESSION_STATE = """SELECT pg_backend_pid(), current_setting('search_path'), current_setting('IntervalStyle'),
    current_setting('extra_float_digits'), current_setting('jit'), current_setting('TimeZone'),
    current_setting('idle_in_transaction_session_timeout'), pg_my_temp_schema(),
    (SELECT count(*) FROM pg_prepared_statements), (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory');"""


def ask(session, statements):
    """The first line of the answer."""
    print(statements, file=session.stdin, flush=True)
    return session.stdout.readline().strip()


def session_states(pooled, count):
    """Of each of the pool's sessions."""
    with ExitStack() as stack:
        sessions = [stack.enter_context(pooled.session()) for _ in range(count)]
        states = sorted(ask(session, f"BEGIN; {SESSION_STATE}") for session in sessions)
        for session in sessions:
            session.communicate("COMMIT;")
    return states


@pytest.mark.long
def test_a_sink_behind_a_pooler_leaves_other_applications_alone(make_worker, cluster, database, name):
    with pooler(database.create(name), 3) as pooled:
        pooled.sql(f"CREATE SCHEMA own; CREATE TABLE {name}_copy (id int PRIMARY KEY, at timestamp)")
        pooled.sql(f"CREATE TABLE own.{name}_copy (id int PRIMARY KEY, at timestamp)")
        before = session_states(pooled, 3)
        settings = with_dead_letters(pooled, name, connection_currentSchema="own", db_timezone="Asia/Kolkata")
        (worker,) = start_group(make_worker, name, 1)
        worker.create(settings | UPSERT | PLAIN_JSON | {"auto.evolve": True})

        def write(number, **more):
            send(cluster, name, {"id": number, "at": "2026-07-01T12:00:00Z", **more})
            expect_rows(pooled, f"SELECT at FROM own.{name}_copy WHERE id = {number}", "2026-07-01 17:30:00")

        write(1)
        # These hold every session but one, and in turn each that the earlier tasks have used.
        for number in (2, 3):
            with pooled.session() as first, pooled.session() as second:
                assert [ask(session, "BEGIN; SELECT 'open';") for session in (first, second)] == ["open"] * 2
                assert worker.call("POST", f"/connectors/{name}-sink/tasks/0/restart")[0] == 204
                write(number)
                for session in (first, second):
                    assert session.communicate("COMMIT; SELECT 'committed';") == ("committed\n", "")
        send(cluster, name, {"id": 2**40})
        write(4, added="column")
        assert "out of range" in causes(cluster, name, 1)[0]
        assert pooled.sql(f"SELECT count(*) FROM public.{name}_copy") == "0"
        assert f'task_failures_total{{connector="{name}-sink"}} 0\n' in worker.call("GET", "/metrics")[1]
        assert session_states(pooled, 3) == before


def test_a_task_behind_a_pooler_commits_nothing_after_its_successor_has_started(make_worker, cluster, database, name):
    """A successor's claim is stored while the task's transaction waits for a row."""
    direct = database.create(name)
    direct.sql(f"""CREATE TABLE {name}_copy (id int PRIMARY KEY, version int); INSERT INTO {name}_copy VALUES (1, 0);
        CREATE TABLE writes (attempt serial);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN INSERT INTO writes DEFAULT VALUES; RETURN new; END $$;
        CREATE TRIGGER t AFTER UPDATE ON {name}_copy FOR EACH ROW EXECUTE FUNCTION note()""")
    with pooler(direct, 2) as pooled, direct.session() as session:
        (worker,) = start_group(make_worker, name, 1)
        assert ask(session, f"BEGIN; SELECT 'locked' FROM {name}_copy FOR UPDATE;") == "locked"
        send(cluster, name, {"id": 1, "version": 1})
        worker.create(sink(pooled, name) | UPSERT | PLAIN_JSON)
        waiting = f"SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = '{name}'"
        wait_for("the sink to wait", lambda: direct.sql(waiting), TIMEOUT)
        configs = group_settings(name)["config.storage.topic"]
        (claim,) = [it for it in consume(cluster, configs) if it.key().startswith(b"tasks-fencing-")]
        produce(cluster, configs, [{"key": claim.key(), "value": claim.value()}])
        session.communicate("COMMIT;")
        # The task fails, and its restart writes the row again.
        expect_rows(direct, "SELECT attempt FROM writes", "2")
        assert "another task of this connector has started" in worker.log_text()


@pytest.mark.long
def test_a_paused_worker_behind_a_pooler_overwrites_nothing(make_worker, cluster, database, name):
    """The worker is paused in a transaction, which the server ends after a while."""
    direct = database.create(name)
    direct.sql(f"CREATE TABLE {name}_copy (id int PRIMARY KEY, version int); INSERT INTO {name}_copy VALUES (1, 0)")
    with pooler(direct, 3) as pooled, direct.session() as session:
        workers = start_group(make_worker, name, 2)
        assert ask(session, f"BEGIN; SELECT 'locked' FROM {name}_copy FOR UPDATE;") == "locked"
        send(cluster, name, {"id": 1, "version": 1})
        workers[0].create(sink(pooled, name) | UPSERT | PLAIN_JSON)
        first = owner(workers, f"{name}-sink")
        waiting = f"SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = '{name}'"
        wait_for("the sink to wait", lambda: direct.sql(waiting), TIMEOUT)
        first.pause()
        session.communicate("COMMIT;")
        send(cluster, name, {"id": 1, "version": 2})
        expect_rows(direct, f"SELECT version FROM {name}_copy", "2")
        first.resume()
        first.stop()
        assert direct.sql(f"SELECT version FROM {name}_copy") == "2"


@pytest.mark.long
@pytest.mark.parametrize("successor", ["pooled", "direct"])
def test_a_worker_that_is_paused_between_transactions_is_fenced(make_worker, cluster, database, successor):
    """It is paused with a record, while it waits for a session. Its user has rights on the target table alone."""
    name = f"fenced_{successor}"
    direct = database.create(name)
    direct.sql(f"""CREATE USER {name} PASSWORD '{PASSWORD}'; REVOKE CREATE ON SCHEMA public FROM public;
        CREATE TABLE {name}_copy (id int PRIMARY KEY, version int); GRANT ALL ON {name}_copy TO {name}""")
    version = f"SELECT version FROM {name}_copy"
    locks = ("SELECT count(*) FROM pg_locks JOIN pg_database d ON d.oid = database "
             f"AND datname = '{name}' AND objsubid = 1")
    with pooler(direct, 2, ("connect", name)) as pooled:
        workers = start_group(make_worker, name, 2)
        send(cluster, name, {"id": 1, "version": 0})
        workers[0].create(sink(pooled, name, connection_user=name) | UPSERT | PLAIN_JSON)
        expect_rows(direct, version, "0")
        first = owner(workers, f"{name}-sink")
        with pooled.session() as one, pooled.session() as other:
            for session in (one, other):
                assert ask(session, f"\\connect - {name}\nBEGIN; SELECT 'open';") == "open"
            send(cluster, name, {"id": 1, "version": 1})
            wait_for("the sink to wait", lambda: waiting_clients(pooled), TIMEOUT)
            first.pause()
            if successor == "direct":
                second = owner([it for it in workers if it is not first], f"{name}-sink")
                settings = sink(direct, name, connection_user=name) | UPSERT | PLAIN_JSON
                assert second.call("PUT", f"/connectors/{name}-sink/config", settings)[0] == 200
                wait_for("the direct task", lambda: direct.sql(locks) == "2", TIMEOUT)
            for session in (one, other):
                session.communicate("COMMIT;")
        send(cluster, name, {"id": 1, "version": 2})
        expect_rows(direct, version, "2")
        first.resume()
        expect_rows(direct, f"SELECT count(*) FROM pg_stat_activity WHERE usename = '{name}' AND state <> 'idle'", "0")
        assert direct.sql(version) == "2"
        assert direct.sql(locks) == {"pooled": "0", "direct": "2"}[successor]


@pytest.mark.long
def test_a_pooled_user_who_may_not_create_tables_loses_no_large_value(make_worker, cluster, database, name):
    direct = database.create(name)
    direct.sql(f"""CREATE USER {name} PASSWORD '{PASSWORD}'; REVOKE CREATE ON SCHEMA public FROM public;
        CREATE TABLE {name}_copy (id int PRIMARY KEY, body text); INSERT INTO {name}_copy VALUES (1, 'large');
        GRANT ALL ON {name}_copy TO {name}""")
    moved = [
        ({"id": 1}, None, {"__debezium.newkey": '{"id":2}'}),
        ({"id": 2}, {"id": 2, "body": "__debezium_unavailable_value"}, {"__debezium.oldkey": '{"id":1}'}),
    ]
    pairs = encoded((key, value) for key, value, _ in moved)
    produce(cluster, name, [
        {"key": key, "value": value, "headers": headers, "partition": 0}
        for (key, value), (*_, headers) in zip(pairs, moved, strict=True)
    ])
    with pooler(direct, 2, ("connect", name)) as pooled:
        (worker,) = start_group(make_worker, name, 1)
        settings = sink(pooled, name, connection_user=name, pk_mode="record_key", delete_enabled=True)
        worker.create(settings | PLAIN_JSON | {"insert.mode": "upsert"})
        assert "unchanged large value" in worker.wait_for_failure(f"{name}-sink")["trace"]
    assert direct.sql("SELECT count(*) FROM pg_class WHERE relname LIKE 'vltava%'") == "0"


def test_a_source_behind_a_pooler_reads_with_its_own_settings(make_worker, cluster, database, name):
    direct = database.create(name)
    direct.sql(f"""ALTER DATABASE {name} SET IntervalStyle = iso_8601;
        CREATE TABLE {name} (id serial, span interval); INSERT INTO {name} (span) VALUES ('1 day')""")
    with pooler(direct, 3) as pooled:
        before = session_states(pooled, 3)
        make_worker().start(source(pooled, name, mode="incrementing"))
        consume(cluster, name, 1)
        direct.sql(f"INSERT INTO {name} (span) VALUES ('2 days')")
        spans = [json.loads(record.value())["payload"]["span"] for record in consume(cluster, name, 2)]
        assert spans == ["1 day", "2 days"]
        assert session_states(pooled, 3) == before


def test_a_source_behind_a_pooler_reads_any_type_and_prepares_nothing(make_worker, cluster, database, name):
    """Its records and offsets are those of a direct connection."""
    direct = database.create(name)
    direct.sql(f"""CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE pair AS (a int, b mood);
        CREATE DOMAIN amount AS numeric(10, 2); CREATE DOMAIN price AS amount NOT NULL;
        CREATE TABLE {name} (id serial, s mood, moods mood[], one pair, price price, "Code" varchar(3)[], acl aclitem,
            at timestamp(3));
        INSERT INTO {name} VALUES (1, 'sad', '{{sad}}', '(1,sad)', 1.5, '{{a}}', 'connect=r/connect', '2026-07-01')""")

    def read(server, prefix):
        common = {"mode": "incrementing", "incrementing.column.name": "id"}
        table = source(server, name, name=prefix, topic_prefix=prefix) | common
        query = source(server, name, name=f"{prefix}q", topic_prefix=f"{prefix}q{name}") | common
        query["query"] = f"SELECT *, price::numeric(5, 1) AS rounded FROM {query.pop('table.whitelist')}"
        found = []
        for connector in (table, query):
            worker.create(connector)
            (record,) = consume(cluster, connector["name"] + name, 1)
            path = f"/connectors/{connector['name']}/offsets"
            offsets = wait_for("an offset", lambda path=path: worker.call("GET", path)[1]["offsets"], TIMEOUT)
            found.append((record.value(), offsets[0]["offset"]["table_columns"]))
            assert worker.call("DELETE", f"/connectors/{connector['name']}")[0] == 204
        return found

    with pooler(direct, 3) as pooled:
        before = session_states(pooled, 3)
        worker = make_worker({"offset.flush.interval.ms": 100}).start()
        assert read(pooled, "pooled") == read(direct, "direct")
        # The pooler closes the session of a task that stops in a transaction.
        assert {state.partition("|")[2] for state in session_states(pooled, 3)} == {before[0].partition("|")[2]}


def test_a_source_of_all_tables_leaves_out_the_table_of_a_sink(make_worker, cluster, database, name):
    direct = database.create(name)
    direct.sql("CREATE TABLE vltava_moved_rows (id int); CREATE TABLE zones (id serial); INSERT INTO zones VALUES (1)")
    settings = source(direct, name, mode="incrementing", topic_prefix=f"{name}-")
    del settings["table.whitelist"]
    worker = make_worker().start(settings)
    # Tables are read in the order of their names.
    consume(cluster, f"{name}-zones", 1)
    assert "vltava_moved_rows" not in worker.log_text()


@pytest.mark.long
def test_a_sink_passes_over_a_host_that_does_not_answer(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name}_copy (id int)")
    send(cluster, name, {"id": 1})
    (silent,) = free_ports(1)
    url = f"jdbc:postgresql://127.0.0.1:{silent},127.0.0.1:{database.port}/postgres?connectTimeout=3"
    with socket.create_server(("127.0.0.1", silent)):
        make_worker().start(sink(database, name, connection_url=url) | PLAIN_JSON)
        expect_rows(database, f"SELECT id FROM {name}_copy", "1")


def test_a_sink_prepares_statements_unless_the_threshold_is_zero(make_worker, cluster, database, name):
    prepares = "prepares bool DEFAULT prepares()"
    database.sql(f"""CREATE FUNCTION prepares() RETURNS bool RETURN EXISTS (SELECT FROM pg_prepared_statements);
        CREATE TABLE {name}_copy (id int, {prepares}); CREATE TABLE {name}_plain (id int, {prepares})""")
    send(cluster, name, {"id": 1})
    plain = sink(database, name, table_name_format=f"{name}_plain", connection_url=f"{database.url}?prepareThreshold=0")
    worker = make_worker().start(sink(database, name) | PLAIN_JSON, plain | PLAIN_JSON | {"name": "plain"})
    expect_rows(database, f"SELECT a.prepares, b.prepares FROM {name}_copy a, {name}_plain b", "t|f")
    assert "prepareThreshold" not in worker.log_text()


@pytest.mark.long
def test_a_sink_follows_the_writable_one_of_several_hosts(make_worker, cluster, name):
    servers = [Database(), Database()]

    def make_writable(chosen):
        for server in servers:
            value = "off" if server is chosen else "on"
            server.sql(f"ALTER SYSTEM SET default_transaction_read_only = {value}; SELECT pg_reload_conf()")
            expect_rows(server, "SHOW default_transaction_read_only", value)

    try:
        for server in servers:
            server.start()
            server.sql(f"CREATE TABLE {name}_copy (id int PRIMARY KEY)")
        hosts = ",".join(f"127.0.0.1:{port}" for port in [*free_ports(1), *(server.port for server in servers)])
        make_writable(servers[1])
        settings = sink(servers[0], name, connection_url=f"jdbc:postgresql://{hosts}/postgres")
        make_worker().start(settings | UPSERT | PLAIN_JSON)
        for number, server in enumerate(reversed(servers)):
            make_writable(server)
            send(cluster, name, {"id": number})
            expect_rows(server, f"SELECT max(id) FROM {name}_copy", str(number))
    finally:
        for server in servers:
            server.destroy()
