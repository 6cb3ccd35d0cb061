"""Change capture beside Debezium: equal records, and each continuing from the other's offset."""

import json
import random
import re
from itertools import filterfalse

import change_cases
import pytest
from changes import capture, catch_up, offset, read, set_offset, switch, wait_for_offset, wal_end
from records import write_pairs

from harness.connect import JSON_CONVERTER, TIMEOUT
from harness.debezium import DebeziumWorker
from harness.processes import wait_for

FAST_COMMITS = {"offset.flush.interval.ms": 200}

#: Debezium's default, which accepts the values that its format changes.
AS_DEBEZIUM = {"event.converting.failure.handling.mode": "warn", "skipped.operations": "t"}

MODES = {
    "default": {},
    "strings": {
        "decimal.handling.mode": "string",
        "time.precision.mode": "isostring",
        "binary.handling.mode": "hex",
        "interval.handling.mode": "string",
        "hstore.handling.mode": "map",
        "include.unknown.datatypes": "true",
        "skipped.operations": "none",
        "provide.transaction.metadata": "true",
    },
    "connect": {
        "decimal.handling.mode": "double",
        "time.precision.mode": "connect",
        "binary.handling.mode": "base64",
        # In this mode Debezium writes null for an unchanged bytea.
        "column.exclude.list": "public.d_toast.* bytea",
        "tombstones.on.delete": "false",
        "skip.messages.without.change": "true",
        "unavailable.value.placeholder": "same",
        "schema.name.adjustment.mode": "avro",
        "field.name.adjustment.mode": "avro",
        "extended.headers.enabled": "false",
    },
    "nanoseconds": {
        "time.precision.mode": "nanoseconds",
        "binary.handling.mode": "base64-url-safe",
        "column.exclude.list": "public.d_toast.* bytea",
        "money.fraction.digits": "4",
        "schema.name.adjustment.mode": "avro_unicode",
        "field.name.adjustment.mode": "avro_unicode",
        "skipped.operations": "d",
        # In this mode Debezium fails on a delete from a table with a NOT NULL timestamp.
        "table.exclude.list": "public.b_required",
        "header.converter": JSON_CONVERTER,
    },
    "filters": {
        "time.precision.mode": "adaptive_time_microseconds",
        "table.exclude.list": "public.b_.*,public.D_TOAST",
        "column.exclude.list": r".*\.\d+ (text|json).*,public.e_full.id",
        "column.mask.with.4.chars": ".*secret",
        "column.truncate.to.3.chars": ".*note",
        "message.key.columns": "public.g_keyless:b,a;public.e_full:version",
        "message.prefix.exclude.list": "out",
        "snapshot.include.collection.list": "public.[a-g].*",
        "snapshot.select.statement.overrides": "public.a_types",
        "snapshot.select.statement.overrides.public.a_types": "SELECT * FROM a_types WHERE id < 4",
    },
    "types": {
        # Debezium's snapshot gives an unconstrained numeric another length than its stream does.
        "snapshot.mode": "no_data",
        "column.propagate.source.type": "public.a_types.*",
        "datatype.propagate.source.type": r".+\.TEXT",
        "topic.naming.strategy": "io.debezium.schema.DefaultTopicNamingStrategy",
    },
    "microseconds": {"time.precision.mode": "microseconds", "snapshot.mode": "no_data", "heartbeat.interval.ms": 500},
}


@pytest.fixture(scope="module")
def debezium(cluster, tmp_path_factory):
    worker = DebeziumWorker(tmp_path_factory.mktemp("debezium"), cluster.bootstrap, FAST_COMMITS)
    try:
        yield worker.start()
    finally:
        worker.kill()


def comparable(change, prefix):
    """Without the prefix, the times of processing, and what depends on when the snapshot was taken."""
    headers = {name: None if name.endswith("runId") else value.decode() for name, value in change.headers}
    # The manual lists this header among the differences from Debezium.
    headers.pop("__vltava.textFields", None)
    headers.pop("__vltava.marker", None)
    text = json.dumps({"key": change.key, "value": change.value, "headers": headers, "header order": list(headers)})
    record = json.loads(text.replace(prefix, "prefix"))
    payload = (record["value"] or {}).get("payload", {})
    blanked = [(payload, name) for name in ("ts_ms", "ts_us", "ts_ns") if "status" not in payload]
    if source := payload.get("source"):
        if payload["op"] == "r" or source["txId"] is None:
            blanked += [(source, name) for name in ("ts_ms", "ts_us", "ts_ns")]
        if payload["op"] == "r":
            blanked += [(source, name) for name in ("txId", "lsn", "sequence")]
        if payload["op"] == "d" and source["table"] == "b_required":
            # The path that Debezium makes up for an old row does not say whether it is closed.
            for value in payload["before"].values():
                if isinstance(value, dict) and "extensions" in value:
                    value["extensions"].pop("closed", None)
    for holder, name in blanked:
        holder[name] = type(holder.get(name)).__name__
    if payload.get("data_collections"):
        for collection in payload["data_collections"]:
            # For logical messages, Debezium writes the address of a Java object.
            collection["data_collection"] = re.sub(".*@.*", "LOGICAL_DECODING_MESSAGE", collection["data_collection"])
        payload["data_collections"].sort(key=str)
    return record


def is_incremental(change):
    return bool(change.value) and change.value["payload"].get("source", {}).get("snapshot") == "incremental"


def in_key_order(changes):
    """Debezium's snapshot has the order of the table's pages. The markers of the first and last rows stay in place."""
    count = sum(bool(change.value) and change.value["payload"].get("op") == "r" for change in changes)
    markers = [change.value["payload"]["source"]["snapshot"] for change in changes[:count]]
    rows = sorted(changes[:count], key=lambda change: str(change.key))
    for row, marker in zip(rows, markers, strict=True):
        row.value["payload"]["source"]["snapshot"] = marker
    return rows + changes[count:]


def differences(ours, theirs, path=""):
    if isinstance(ours, dict) and isinstance(theirs, dict) and list(ours) == list(theirs):
        for name in ours:
            yield from differences(ours[name], theirs[name], f"{path}/{name}")
    elif path.endswith("/fields"):
        mine, other = ({field["field"]: field for field in fields} for fields in (ours, theirs))
        yield from differences(mine, other, f"{path}/")
    elif isinstance(ours, dict) and isinstance(theirs, dict) and len(ours) > 8:
        yield f"{path}: other fields or another order: {set(ours) ^ set(theirs)}"
        for name in set(ours) & set(theirs):
            yield from differences(ours[name], theirs[name], f"{path}/{name}")
    elif json.dumps(ours) != json.dumps(theirs):
        yield f"{path}: {json.dumps(ours):.200} is not Debezium's {json.dumps(theirs):.200}"


@pytest.mark.long
@pytest.mark.parametrize("mode", MODES)
def test_records_equal_debeziums(debezium, make_worker, cluster, database, mode):
    source, generator = database.create(f"equal_{mode}"), random.Random(mode)
    source.sql(change_cases.tables(generator) + "; CREATE TABLE seed (id int PRIMARY KEY)")
    workers = {f"ours{mode}": make_worker(FAST_COMMITS).start(), f"theirs{mode}": debezium}
    for name, worker in workers.items():
        # A topic with data keeps Debezium's format.
        write_pairs(cluster, f"{name}.{'' if mode == 'types' else 'public.'}seed", [(None, None)])
        worker.create(capture(source, name, AS_DEBEZIUM | MODES[mode]))
    active = f"SELECT count(*) FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid \
        WHERE database = '{source.name}' AND state IN ('catchup', 'streaming')"
    wait_for("both to stream", lambda: source.sql(active) == "2", TIMEOUT, interval=0.3)
    for step, statements in enumerate([change_cases.changes(generator), *change_cases.ALTERATIONS]):
        source.sql(statements)
        end = wal_end(source)
        source.sql(f"INSERT INTO g_keyless VALUES ({step}, 'end')")
        for name, worker in workers.items():
            wait_for_offset(worker, name, end)
    for name, worker in workers.items():
        switch(worker, name, "stop")

    def records(name):
        # After the alterations, only Vltava's connector reads the table again.
        topics = [(topic, list(filterfalse(is_incremental, its))) for topic, its in read(cluster, name).items()]
        return {topic: [comparable(change, name) for change in in_key_order(changes)] for topic, changes in topics}

    ours, theirs = map(records, workers)
    if "heartbeat.interval.ms" in MODES[mode]:
        for name, topics in zip(workers, (ours, theirs), strict=True):
            topics["heartbeat"] = [comparable(read(cluster, "__debezium-heartbeat")[name][0], name)]
    found = {
        difference: None
        for topic in sorted(ours.keys() & theirs.keys())
        for pair in zip(ours[topic], theirs[topic], strict=False)
        for difference in differences(*pair, topic)
    }
    assert {topic: len(ours[topic]) for topic in ours} == {topic: len(theirs[topic]) for topic in theirs}
    assert not found, "\n".join(found)
    assert len(ours["a_types" if mode == "types" else "public.a_types"]) > 15


@pytest.mark.long
def test_each_continues_from_the_others_offset(debezium, make_worker, cluster, database):
    """Each stops within a transaction, at a record that is too large, whose rows share WAL positions. That transaction
    began before others that committed earlier."""
    name, source = "handover", database.create("handover")
    source.sql("CREATE TABLE t (id int PRIMARY KEY, note text); INSERT INTO t VALUES (0)")
    ours, expected = make_worker(FAST_COMMITS).start(), [0]
    connector = capture(source, name, {"max.batch.size": 1})

    def write(start, large):
        with source.session() as session:
            notes = {start + 5: "x" * large}
            lines = "".join(f"{key}\t{notes.get(key, '')}\n" for key in range(start, start + 10))
            session.stdin.write(f"BEGIN; COPY t FROM STDIN;\n{lines}\\.\nSELECT 1;\n")
            session.stdin.flush()
            assert session.stdout.readline() == "1\n"
            source.sql(f"INSERT INTO t VALUES ({start + 10}); INSERT INTO t VALUES ({start + 11})")
            session.communicate(f"INSERT INTO t VALUES ({start + 12}); COMMIT; INSERT INTO t VALUES ({start + 13});")
        expected.extend([start + 10, start + 11, *range(start, start + 10), start + 12, start + 13])

    def hand_over(giver, taker, limit):
        switch(giver, name, "stop")
        stored = offset(giver, name)
        taker.call("DELETE", f"/connectors/{name}")
        settings = connector | {"producer.override.max.request.size": limit}
        status, body = taker.call("POST", "/connectors", {"name": name, "config": settings, "initial_state": "STOPPED"})
        assert status == 201, body
        set_offset(taker, name, stored)
        switch(taker, name, "resume")
        return stored

    def keys():
        return [change.key["payload"]["id"] for change in read(cluster, name)["public.t"]]

    debezium.create(connector | {"producer.override.max.request.size": 10_000})
    wait_for_offset(debezium, name)
    write(100, 10_000)
    debezium.wait_for_failure(name)
    switch(debezium, name, "stop")
    before = len(keys())
    stored = hand_over(debezium, ours, 20_000)
    assert stored["lsn_proc"] < stored["lsn_commit"] and stored["lsn_events_processed"] == 5, stored
    catch_up(ours, source, name)
    # Kafka's worker may have sent records after the refused one.
    assert keys()[: expected.index(105)] + keys()[before:] == expected

    write(200, 20_000)
    assert "max.request.size" in ours.wait_for_failure(name)["trace"]
    stored = hand_over(ours, debezium, 100_000)
    assert stored["lsn_proc"] < stored["lsn_commit"] and stored["lsn_events_processed"] == 5, stored
    wait_for("Debezium to continue", lambda: keys()[-1] == 213, TIMEOUT)
    assert list(dict.fromkeys(keys()[before:])) == expected[expected.index(105) :]

    # Between transactions, nothing repeats in either direction.
    for giver, taker, start in [(debezium, ours, 300), (ours, debezium, 400)]:
        wait_for_offset(giver, name, read(cluster, name)["public.t"][-1].value["payload"]["source"]["lsn"])
        if giver is ours:
            catch_up(ours, source, name)
        before = len(keys())
        hand_over(giver, taker, 100_000)
        write(start, 0)
        wait_for("the changes", lambda last=start + 13: keys()[-1] == last, TIMEOUT)
        assert keys()[before:] == expected[-14:]
    switch(debezium, name, "stop")
