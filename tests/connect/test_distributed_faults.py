"""Three workers copy one database to another while workers, brokers and the database are killed or paused."""

import os
import random
import signal
import subprocess
import threading
import time

import pytest
from changes import capture, offset, read, wait_for_offset
from database import PASSWORD, Database
from groups import SHORT_SESSIONS, owner

from harness.connect import TIMEOUT, DistributedWorker, group_settings
from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, Cluster, binary, wait_for

#: Longer than the sessions of workers and brokers.
OUTAGE = 6

SMALL_STEPS = {
    "max.batch.size": 20,
    "producer.override.batch.size": 16384,
    "producer.override.buffer.memory": 100_000,
    "producer.override.max.request.size": 100_000,
}

DIGEST = "SELECT count(*), md5(string_agg(t::text, ',' ORDER BY id)) FROM t"


@pytest.fixture
def cluster(tmp_path):
    settings = {"offsets_topic_num_partitions": "2", "transaction_state_log_num_partitions": "2"}
    cluster = Cluster(tmp_path / "cluster", group_min_session_timeout_ms="1000", **settings,
                      **REPLICATED, **SHORT_REBALANCE_DELAY)
    try:
        yield cluster.start(180)
    finally:
        cluster.destroy()


@pytest.fixture
def database():
    database = Database()
    try:
        database.start()
        yield database
    finally:
        database.destroy()


def set_quota(cluster, *change):
    command = ["kafka-configs", "--bootstrap-server", cluster.bootstrap, "--alter", *change]
    subprocess.run([binary(), *command, "--client", "connector-producer-source-0"], check=True, timeout=TIMEOUT)


class Faults:
    """Each fault lasts until the others have had to act on it."""

    ALL = (
        "kill source", "pause source", "kill sink", "pause sink",
        "kill broker", "pause broker", "kill database", "pause database",
    )  # fmt: skip

    def __init__(self, workers, cluster, database, generator):
        self.workers, self.cluster, self.database, self.generator = workers, cluster, database, generator

    def cause(self, fault):
        print(time.strftime("%X"), fault)
        action, victim = fault.split()
        if victim == "database":
            self.interrupt_database(action)
            return
        if victim == "broker":
            process = self.cluster.leader(self.generator.choice(["copy.public.t", "faults-offset", "faults-config"]))
        else:
            process = owner(self.workers, victim)
        process.kill() if action == "kill" else process.pause()
        if victim == "broker":
            time.sleep(OUTAGE)
        else:
            owner([worker for worker in self.workers if worker is not process], victim)
            time.sleep(1)
        process.start() if action == "kill" else process.resume()

    def interrupt_database(self, action):
        if action == "kill":
            self.database.crash()
            self.database.start()
            return
        server = self.database.process.pid
        os.kill(server, signal.SIGSTOP)
        children = [int(pid) for pid in subprocess.check_output(["pgrep", "-P", str(server)]).split()]
        for number, pause in [(signal.SIGSTOP, OUTAGE), (signal.SIGCONT, 0)]:
            for pid in [*children, server]:
                os.kill(pid, number)
            time.sleep(pause)


@pytest.mark.long
@pytest.mark.parametrize(
    ("exactly_once", "in_snapshot", "in_stream"),
    [
        ("enabled", ["pause source"], ["kill sink", "kill database"]),
        *(pytest.param(mode, Faults.ALL, Faults.ALL, marks=pytest.mark.long) for mode in ("enabled", "disabled")),
    ],
)
def test_the_target_equals_the_source(make_worker, cluster, database, exactly_once, in_snapshot, in_stream):
    seed = int(os.environ.get("SEED", "1"))
    generator, size = random.Random(seed), 800 + 500 * len(in_snapshot)
    source, target = database.create("source"), database.create("target")
    source.sql(f"""
        CREATE TABLE t (id int PRIMARY KEY, version int NOT NULL, note text);
        INSERT INTO t SELECT n, 0, repeat(md5(n::text), 8) FROM generate_series(1, {size}) n""")
    # The quota keeps the snapshot from ending before its faults.
    set_quota(cluster, "--add-config", "producer_byte_rate=30000")
    settings = {**group_settings("faults"), **SHORT_SESSIONS, "exactly.once.source.support": exactly_once}
    workers = [make_worker(settings, DistributedWorker).start() for _ in range(3)]
    workers[1].create(capture(source, "copy") | {"name": "source", **SMALL_STEPS})
    workers[2].create(
        {
            "name": "sink",
            "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
            "topics": "copy.public.t",
            "connection.url": target.url,
            "connection.username": "connect",
            "connection.password": PASSWORD,
            "collection.name.format": "t",
            "insert.mode": "upsert",
            "primary.key.mode": "record_key",
            "delete.enabled": "true",
            "schema.evolution": "basic",
        }
    )
    is_done, writer_generator = threading.Event(), random.Random(seed)

    def write():
        while not is_done.wait(0.4):
            some = [f"id % 200 = {writer_generator.randrange(200)} AND id <= {size}" for _ in range(3)]
            source.psql(f"""BEGIN; DELETE FROM t WHERE {some[0]}; UPDATE t SET version = version + 1 WHERE {some[1]};
                INSERT INTO t SELECT id, 0 FROM generate_series(1, {size}) id WHERE {some[2]} ON CONFLICT DO NOTHING;
                COMMIT""")

    writer = threading.Thread(target=write)
    writer.start()
    faults = Faults(workers, cluster, database, generator)
    try:
        wait_for("the snapshot to begin", lambda: offset(workers[0], "source"), TIMEOUT, interval=0.2)
        for fault in generator.sample(in_snapshot, len(in_snapshot)):
            faults.cause(fault)
        assert offset(workers[0], "source")["snapshot_completed"] is False
        set_quota(cluster, "--delete-config", "producer_byte_rate")
        wait_for_offset(workers[0], "source")
        for fault in generator.sample(in_stream, len(in_stream)):
            faults.cause(fault)
    finally:
        is_done.set()
        writer.join()
    wait_for("the target", lambda: target.psql(DIGEST).stdout.strip() == source.sql(DIGEST), TIMEOUT, interval=0.5)
    for worker in workers:
        worker.stop()
    assert target.sql(DIGEST) == source.sql(DIGEST)
    if exactly_once == "enabled":
        versions = {}
        for change in read(cluster, "copy")["public.t"]:
            event = change.value and change.value["payload"]
            # A crash of the database can cause a reread, whose rows are no changes.
            if event and event["source"]["snapshot"] != "incremental":
                old = versions.pop(change.key["payload"]["id"], None)
                assert (old is None) == (event["op"] in "rc"), event
                assert event["op"] != "u" or event["after"]["version"] == old + 1, event
                if event["after"]:
                    versions[event["after"]["id"]] = event["after"]["version"]
