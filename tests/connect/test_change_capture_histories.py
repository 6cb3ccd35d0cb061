"""A sample of seeded histories on real servers. The state machine's own tests run thousands on a model."""

import random
import threading

import pytest
from changes import PLAIN_JSON, capture, catch_up, reconfigure, wait_for_offset
from copies import expect_copy, gaps

from harness.connect import TIMEOUT
from harness.processes import wait_for

TABLES = ["a", "b", "c"]
LARGE = "repeat(md5(random()::text), 100)"


class Application(threading.Thread):
    """Writes beside the connector, and never waits long for a lock. Holding `pause` keeps it from writing."""

    def __init__(self, server, seed):
        super().__init__()
        self.server, self.generator, self.errors = server, random.Random(seed), []
        self.pause, self.is_done = threading.Lock(), threading.Event()

    def statement(self):
        table, key, other = self.generator.choice(TABLES), self.generator.randrange(40), self.generator.randrange(40)
        return self.generator.choice([
            f"INSERT INTO {table} VALUES ({key}, {other}, {LARGE}) ON CONFLICT DO NOTHING",
            f"INSERT INTO {table} VALUES ({key}, 0, {LARGE}) ON CONFLICT (id) DO UPDATE SET note = excluded.note",
            f"UPDATE {table} SET n = n + 1 WHERE id % 10 = {key % 10}",
            f"UPDATE {table} SET id = {other} WHERE id = {key} AND {other} NOT IN (SELECT id FROM {table})",
            f"DELETE FROM {table} WHERE id = {key}",
        ])  # fmt: skip

    def run(self):
        while not self.is_done.wait(0.1):
            with self.pause:
                statements = "; ".join(self.statement() for _ in range(6))
                done = self.server.psql(f"SET lock_timeout = '20s'; BEGIN; {statements}; COMMIT")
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


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("version", ["debian", "newest"])
def test_a_history_ends_with_equal_tables_or_a_named_gap(make_worker, make_server, cluster, version, seed):
    name, server = f"history_{version}_{seed}", make_server(version)
    generator, exactly_once = random.Random(name), "enabled" if seed % 2 else "disabled"
    worker = make_worker({"exactly.once.source.support": exactly_once, "offset.flush.interval.ms": 100, **PLAIN_JSON})
    for table in TABLES:
        server.sql(f"""CREATE TABLE {table} (id int PRIMARY KEY, n int, note text);
            ALTER TABLE {table} ALTER note SET STORAGE EXTERNAL;
            INSERT INTO {table} SELECT n, 0, {LARGE} FROM generate_series(1, 30) n""")
    settings = {"table.include.list": "public.a", "skipped.operations": "none", "incremental.snapshot.chunk.size": 4}
    worker.start().create(capture(server, name, settings))
    wait_for_offset(worker, name)
    application, may_have_gaps = Application(server, name), False
    events = ["migration"] * 4 + ["public.[ab]", "kill", "kill", "crash", "failover"]
    generator.shuffle(events)
    application.start()
    try:
        for step, event in enumerate([*events, "public.[abc]"]):
            if event == "migration":
                statements, removes_rows = migration(generator, step)
                may_have_gaps |= removes_rows
                with application.pause:
                    server.sql(f"BEGIN; {statements}; COMMIT")
            elif event == "kill":
                worker.kill()
                worker.start().create(capture(server, name, settings))
            elif event in ("crash", "failover"):
                with application.pause:
                    if event == "crash":
                        server.crash()
                        server.start()
                    else:
                        server.shut_down()
                        server.run("cp", "-a", "data", "backup")
                        server.restore(is_promoted=True)
            else:
                settings["table.include.list"] = event
                reconfigure(worker, server, name, settings)
            application.is_done.wait(generator.choice([0, 0.3, 1.5]))
    finally:
        application.is_done.set()
        application.join()
    catch_up(worker, server, name)
    for table in TABLES:
        expect_copy(worker, cluster, server, name, table)
    assert application.errors == [] and (may_have_gaps or not gaps(worker, name))

    # A restore that undoes a delivered change stops the task, however far the WAL grows.
    server.back_up()
    server.sql("INSERT INTO a VALUES (-1)")
    catch_up(worker, server, name)
    worker.kill()
    server.restore(is_promoted=generator.random() < 0.5)
    server.sql("INSERT INTO a SELECT generate_series(100, 20000)")
    worker.start().create(capture(server, name, settings))
    wait_for("the refusal", lambda: "restored or replaced" in worker.task(name).get("trace", ""), TIMEOUT)
