"""Vltava's change capture beside Debezium's, on the same PostgreSQL server and the same Vltava cluster.

    just bench change-capture

Each worker runs alone, with JsonConverter, with and without schemas. The changes are inserts, updates and deletes of
orders, in transactions of 100. They are written beforehand, and each connector reads them from its own slot, so the
database's writers do not limit the rate. The first changes warm the worker up. The rate counts the rest, from the
topic's end offset. Memory is the worker's peak resident set. `debezium-tuned` has larger batches and queues.

Then a new Vltava worker passes one large transaction.
"""

import argparse
import shutil
import time

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from connect.database import PASSWORD, Database
from harness.connect import TIMEOUT, Worker
from harness.debezium import CONNECTOR, DebeziumWorker
from harness.processes import Cluster, wait_for

from .rig.probes import peak_mb
from .rig.systems import CONNECT_JVM, running

WORKERS = ["debezium", "debezium-tuned", "vltava"]
TUNING = {
    "max.batch.size": 8192,
    "max.queue.size": 32_768,
    "poll.interval.ms": 20,
    "producer.override.batch.size": 262_144,
}
LARGE_ROW_BYTES = 1000

TABLES = """
    CREATE TABLE orders (id bigint PRIMARY KEY, customer int NOT NULL, status text NOT NULL, total numeric(10, 2),
        is_paid bool, note text, created timestamptz NOT NULL);
    CREATE TABLE large (id int PRIMARY KEY, body text);
    CREATE PUBLICATION orders FOR TABLE orders;
    CREATE PUBLICATION large FOR TABLE large;
"""


def write_changes(database: Database, count: int) -> None:
    database.sql(f"""DO $$ BEGIN FOR base IN 0..{count - 100} BY 100 LOOP
        INSERT INTO orders SELECT n, n % 9973, 'new', n % 100000 / 100.0, false, md5(n::text), now()
            FROM generate_series(base, base + 59) n;
        UPDATE orders SET status = 'paid', is_paid = true WHERE id BETWEEN base AND base + 29;
        DELETE FROM orders WHERE id BETWEEN base AND base + 9;
        COMMIT;
    END LOOP; END $$""")


def create_slot(database: Database, name: str) -> None:
    database.sql(f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")


def slot_name(kind: str, schemas: str) -> str:
    return f"{kind}_{schemas}".replace("-", "_")


def measure(kind: str, schemas: str, table: str, counts: tuple[int, int], database: Database,
            cluster: Cluster) -> tuple[float, float]:
    """Changes per second between the two counts, and peak resident memory in MB."""
    name = slot_name(kind, schemas) if table == "orders" else table
    settings = {"key.converter.schemas.enable": schemas, "value.converter.schemas.enable": schemas}
    connector = {
        "name": name,
        "connector.class": CONNECTOR,
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": database.port,
        "database.user": "connect",
        "database.password": PASSWORD,
        "database.dbname": database.name,
        "database.sslmode": "disable",
        "topic.prefix": name,
        "slot.name": name,
        "publication.name": table,
        "table.include.list": f"public.{table}",
        "snapshot.mode": "no_data",
        "tombstones.on.delete": "false",
        **(TUNING if kind == "debezium-tuned" else {}),
    }
    if kind == "vltava":
        worker = Worker(cluster.directory / name, cluster.bootstrap, settings)
    else:
        worker = DebeziumWorker(cluster.directory / name, cluster.bootstrap, settings, CONNECT_JVM)
    topic = f"{name}.public.{table}"
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    admin.create_topics([NewTopic(topic, 1)])[topic].result()
    cluster.leader(topic)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused"})

    def end() -> int:
        return int(consumer.get_watermark_offsets(TopicPartition(topic, 0), TIMEOUT)[1])

    def reached(count: int) -> tuple[float, int]:
        found = wait_for(f"{count} records in {topic}", lambda: (now := end()) >= count and now, TIMEOUT, 0.02)
        return time.monotonic(), found

    try:
        worker.start(connector)
        (started, first), (ended, last) = reached(counts[0]), reached(counts[1])
        assert first < last, "the changes arrived before the measurement began; use more"
        assert last == counts[1], f"{last} records for {counts[1]} changes"
        assert worker.process is not None
        memory = peak_mb(worker.process.pid)
    finally:
        worker.kill()
        consumer.close()
    shutil.rmtree(worker.directory)
    admin.delete_topics([topic])[topic].result()
    return (last - first) / (ended - started), memory


def run(arguments: argparse.Namespace, database: Database, cluster: Cluster) -> None:
    database.sql(TABLES)
    for schemas in arguments.schemas:
        for kind in arguments.workers:
            create_slot(database, slot_name(kind, schemas))
    counts = arguments.warm_up, (arguments.warm_up + arguments.changes) // 100 * 100
    write_changes(database, counts[1])
    print("| worker | schemas.enable | changes/s | peak resident memory, MB |\n|---|---|---|---|")
    comparisons = []
    for schemas in arguments.schemas:
        results = {}
        for kind in arguments.workers:
            results[kind] = rate, memory = measure(kind, schemas, "orders", counts, database, cluster)
            print(f"| {kind} | {schemas} | {rate:,.0f} | {memory:,.0f} |", flush=True)
        if ours := results.pop("vltava", None):
            for kind, (rate, memory) in results.items():
                ratios = f"{ours[0] / rate:.1f} times the rate in {ours[1] / memory:.0%} of the memory"
                comparisons.append(f"beside {kind}, schemas.enable={schemas}: {ratios}")
    print(*comparisons, sep="\n")
    if rows := arguments.transaction_mb * 1_000_000 // LARGE_ROW_BYTES:
        create_slot(database, "large")
        database.sql(f"INSERT INTO large SELECT n, rpad('', {LARGE_ROW_BYTES}, md5(n::text)) \
            FROM generate_series(1, {rows}) n")
        _, memory = measure("vltava", "false", "large", (1, rows), database, cluster)
        print(f"one transaction of {arguments.transaction_mb} MB: peak resident memory {memory:,.0f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--changes", type=int, default=300_000)
    parser.add_argument("--warm-up", type=int, default=300_000, help="changes before the measurement")
    parser.add_argument("--transaction-mb", type=int, default=1000, help="0 leaves the large transaction out")
    parser.add_argument("--schemas", nargs="+", choices=["true", "false"], default=["true", "false"])
    parser.add_argument("--workers", nargs="+", choices=WORKERS, default=WORKERS[1:])
    arguments = parser.parse_args()
    database = Database()
    try:
        database.start()
        with running() as cluster:
            run(arguments, database, cluster)
    finally:
        database.destroy()


if __name__ == "__main__":
    main()
