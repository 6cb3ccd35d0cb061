"""A sample of seeded histories on real servers. The state machine's own tests run thousands on a model."""

import random
import threading
from contextlib import ExitStack

import pytest
from change_tables import debezium_sink
from changes import PLAIN_JSON, capture, catch_up, read, reconfigure, wait_for_offset
from copies import expect_copy, gaps, keyed, replay
from groups import start_group
from pooler import pooler

from harness.connect import TIMEOUT
from harness.processes import wait_for

TABLES = ["a", "b", "c"]
LARGE = "repeat(md5(random()::text), 100)"

#: Fails in a session in which a connector has left a statement, a lock, a temporary table or a setting.
CHECK_SESSION = """DO $$ BEGIN
    ASSERT NOT EXISTS (SELECT FROM pg_prepared_statements) AND pg_my_temp_schema() = 0;
    ASSERT NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid());
    ASSERT current_setting('jit') = 'on' AND current_setting('idle_in_transaction_session_timeout') = '0';
END $$"""


class Application(threading.Thread):
    """Writes beside the connector, and never waits long for a lock. Holding `pause` keeps it from writing."""

    def __init__(self, server, seed):
        super().__init__()
        self.server, self.generator, self.errors = server, random.Random(seed), []
        self.pause, self.is_done = threading.Lock(), threading.Event()

    def statement(self):
        table, part = self.generator.choice(TABLES), self.generator.randrange(2)
        key, other = self.generator.randrange(20), self.generator.randrange(20)
        row, is_free = f"(id, part) = ({key}, {part})", f"NOT IN (SELECT id, part FROM {table})"
        return self.generator.choice([
            f"INSERT INTO {table} VALUES ({key}, {part}, {other}, {LARGE}) ON CONFLICT DO NOTHING",
            f"INSERT INTO {table} VALUES ({key}, {part}, 0, {LARGE}) "
            "ON CONFLICT (id, part) DO UPDATE SET note = excluded.note",
            f"UPDATE {table} SET n = n + 1 WHERE id % 10 = {key % 10}",
            f"UPDATE {table} SET id = {other} WHERE {row} AND ({other}, {part}) {is_free}",
            f"UPDATE {table} SET part = 1 - part WHERE {row} AND ({key}, {1 - part}) {is_free}",
            f"DELETE FROM {table} WHERE {row}",
        ])  # fmt: skip

    def run(self):
        while not self.is_done.wait(0.1):
            with self.pause:
                statements = "; ".join(self.statement() for _ in range(6))
                done = self.server.psql(f"BEGIN; {CHECK_SESSION}; SET LOCAL lock_timeout = '20s'; {statements}; COMMIT")
            if done.returncode:
                self.errors.append(done.stderr)


def migration(generator, step):
    """The statements, and whether they may remove rows without a trace in the WAL."""
    table = generator.choice(TABLES)
    return generator.choice([
        (f"ALTER TABLE {table} ALTER n TYPE bigint USING n + 1000", False),
        (f"ALTER TABLE {table} ADD added_{step} int DEFAULT {step}", False),
        (f"ALTER TABLE {table} ADD old_{step} int; UPDATE {table} SET old_{step} = 1; COMMIT; SELECT pg_sleep(0.5);"
         f"ALTER TABLE {table} RENAME old_{step} TO new_{step}", False),
        (f"TRUNCATE {table}", False),
        (f"CREATE TABLE staged (LIKE {table} INCLUDING ALL); INSERT INTO staged SELECT * FROM {table} WHERE id % 3 = 0;"
         f"DROP TABLE {table}; ALTER TABLE staged RENAME TO {table}", True),
    ])  # fmt: skip


class PooledCopy:
    """A distributed sink that copies the tables to the schema `copy`, through the pooler of the application."""

    def __init__(self, make_worker, pooled, name):
        self.pooled, self.name = pooled, name
        # Plain JSON has no types for new columns, so the copy starts with all that a migration can add.
        added = ", ".join(f"{kind}_{step} int" for kind in ("added", "old", "new") for step in range(10))
        pooled.sql("CREATE SCHEMA copy")
        for table in TABLES:
            pooled.sql(f"CREATE TABLE copy.{table} (LIKE {table} INCLUDING ALL, {added})")
        (self.worker,) = start_group(make_worker, name, 1, PLAIN_JSON | {"consumer.metadata.max.age.ms": 500})
        settings = debezium_sink(pooled, ",".join(f"{name}.public.{table}" for table in TABLES), "copy.${source.table}")
        self.worker.create(settings | {"name": f"{name}-sink"})

    def expect(self, cluster, table):
        """The rows that the topic adds up to. The sink never drops a column, so only the source's columns count."""
        query = f"SELECT attname FROM pg_attribute WHERE attrelid = '{table}'::regclass"
        columns = self.pooled.sql(query).splitlines()

        def differences():
            sides = replay(read(cluster, self.name, True)[f"public.{table}"]), keyed(self.pooled, f"copy.{table}")
            wanted, found = ({(key, *map(row.get, columns)) for key, row in side.items()} for side in sides)
            return [dict(key) for key, *_ in wanted ^ found]

        try:
            wait_for(f"the sink's copy of {table}", lambda: not differences(), TIMEOUT, interval=0.5)
        except AssertionError as error:
            raise AssertionError(f"{error}: {differences()}, {self.worker.task(f'{self.name}-sink')}") from None


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.mark.long
@pytest.mark.parametrize(("seed", "is_pooled"), [(0, False), (1, True), (2, True)])
@pytest.mark.parametrize("version", ["debian", "newest"])
def test_a_history_ends_with_equal_tables_or_a_named_gap(
    make_worker, make_server, stack, cluster, version, seed, is_pooled
):
    name, server = f"history_{version}_{seed}", make_server(version)
    generator, exactly_once = random.Random(name), "enabled" if seed % 2 else "disabled"
    worker = make_worker({"exactly.once.source.support": exactly_once, "offset.flush.interval.ms": 100, **PLAIN_JSON})
    for table in TABLES:
        server.sql(f"""CREATE TABLE {table} (id int, part int DEFAULT 0, n int, note text, PRIMARY KEY (id, part));
            ALTER TABLE {table} ALTER note SET STORAGE EXTERNAL;
            INSERT INTO {table} SELECT n / 2, n % 2, 0, {LARGE} FROM generate_series(1, 30) n""")
    settings = {"table.include.list": "public.a", "skipped.operations": "none", "incremental.snapshot.chunk.size": 4}
    worker.start().create(capture(server, name, settings))
    wait_for_offset(worker, name)
    front = stack.enter_context(pooler(server, 2)) if is_pooled else server
    copy = PooledCopy(make_worker, front, name) if is_pooled else None
    application, removes_any = Application(front, name), False
    events = ["migration"] * 4 + ["public.[ab]", "kill", "kill", "crash", "failover"]
    generator.shuffle(events)
    application.start()
    try:
        for step, event in enumerate([*events, "public.[abc]"]):
            if event == "migration":
                statements, removes_rows = migration(generator, step)
                removes_any |= removes_rows
                with application.pause:
                    server.sql(f"BEGIN; {statements}; COMMIT")
            elif event == "kill":
                worker.kill()
                worker.start().create(capture(server, name, settings))
                if copy:
                    copy.worker.kill()
                    copy.worker.start()
            elif event in ("crash", "failover"):
                with application.pause:
                    if event == "crash":
                        server.crash()
                        server.start()
                    else:
                        server.shut_down()
                        server.run("cp", "-a", "data", "backup")
                        server.restore(is_promoted=True)
                    wait_for("a session", lambda: front.psql("SELECT 1").returncode == 0, TIMEOUT)
            else:
                settings["table.include.list"] = event
                reconfigure(worker, server, name, settings)
            application.is_done.wait(generator.choice([0, 0.3, 1.5]))
    finally:
        application.is_done.set()
        application.join()
    catch_up(worker, server, name)
    for table in TABLES:
        assert expect_copy(worker, cluster, server, name, table) == [] or removes_any
        if copy:
            copy.expect(cluster, table)
    # A restart of the database can hide a loss, so its gap needs no other cause.
    certain = [gap for gap in gaps(worker, name).splitlines() if "if it was restored" not in gap]
    assert application.errors == [] and (removes_any or not certain)

    # A restore that undoes a delivered change stops the task, however far the WAL grows.
    server.back_up()
    server.sql("INSERT INTO a VALUES (-1)")
    catch_up(worker, server, name)
    # An offset is shown before it is on disk, but the next one only after that.
    catch_up(worker, server, name)
    worker.kill()
    server.restore(is_promoted=generator.random() < 0.5)
    server.sql("INSERT INTO a SELECT generate_series(100, 20000)")
    worker.start().create(capture(server, name, settings))
    wait_for("the refusal", lambda: "restored or replaced" in worker.task(name).get("trace", ""), TIMEOUT)
