"""Records that nothing refuses, and that a task could still leave out without a word."""

import signal
import subprocess

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from records import expect_text, file_sink, file_source, write_pairs
from test_errors import TEXT, wait_for_task
from test_postgres import PLAIN_JSON, encoded, expect_rows, sink, source

from harness.connect import TIMEOUT, write_properties
from harness.processes import wait_for
from harness.topics import consume


@pytest.mark.parametrize("old", [1, 3], ids=["longer", "shorter"])
def test_a_sink_reads_a_recreated_topic_from_its_start(make_worker, cluster, tmp_path, name, old):
    name = f"{name[:30]}-{old}"
    out, admin = tmp_path / "out", AdminClient({"bootstrap.servers": cluster.bootstrap})
    write_pairs(cluster, name, [(None, b"old")] * old)
    worker = make_worker({"consumer.session.timeout.ms": 300_000}).start(file_sink(name, out) | TEXT)
    expect_text(out, "old\n" * old)
    worker.process.send_signal(signal.SIGSTOP)
    admin.delete_topics([name])[name].result(TIMEOUT)
    wait_for("the deletion", lambda: not cluster.topic(name), TIMEOUT)
    admin.create_topics([NewTopic(name, 1, 1)])[name].result(TIMEOUT)
    write_pairs(cluster, name, [(None, b"first"), (None, b"second")])
    worker.process.send_signal(signal.SIGCONT)
    wait_for("all new records", lambda: out.read_text().endswith("first\nsecond\n"), TIMEOUT)


@pytest.mark.parametrize("exactly_once", ["disabled", "enabled"])
def test_the_standard_input_is_committed(make_worker, cluster, name, exactly_once):
    """The lines linger in the producer, so only a commit sends them."""
    name = f"{name[:20]}-{exactly_once}"
    settings = {"exactly.once.source.support": exactly_once, "offset.storage.topic": f"{name}-offsets"}
    worker = make_worker(settings | TEXT | {"producer.linger.ms": 600_000, "producer.delivery.timeout.ms": 900_000})
    parts = {"worker": worker.settings, "source": {"name": name, "connector.class": "FileStreamSource", "topic": name}}
    files = [str(write_properties(worker.directory / f"{part}.properties", each)) for part, each in parts.items()]
    with subprocess.Popen(worker.command(files), stdin=subprocess.PIPE) as process:
        try:
            process.stdin.write(b"1\n2\n3\n\xff\n")
            process.stdin.close()
            assert [record.value() for record in consume(cluster, name, 3)] == [b"1", b"2", b"3"]
            assert "line 4 of the standard input" in worker.wait_for_failure(name)["trace"]
        finally:
            process.terminate()


@pytest.mark.long
def test_a_restarted_task_continues_in_the_standard_input(make_worker, cluster, name):
    """The second line stops the task in the middle of its batch."""
    worker, connector = make_worker(TEXT), f"/connectors/{name}"
    cast = {"transforms": "t", "transforms.t.type": "Cast$Value", "transforms.t.spec": "int8"}
    reading = {"name": name, "connector.class": "FileStreamSource", "topic": name} | cast
    parts = {"worker": worker.settings, "source": reading}
    files = [str(write_properties(worker.directory / f"{part}.properties", each)) for part, each in parts.items()]
    with subprocess.Popen(worker.command(files), stdin=subprocess.PIPE) as process:
        try:
            process.stdin.write(b"1\nword\n3\n4\n")
            process.stdin.close()
            consume(cluster, name, 1)
            assert "line 2 of the standard input" in worker.wait_for_failure(name)["trace"]
            worker.call("PUT", f"{connector}/stop")
            (entry,) = worker.call("GET", f"{connector}/offsets")[1]["offsets"]
            entry["offset"]["position"] += 1
            assert worker.call("PATCH", f"{connector}/offsets", {"offsets": [entry]})[0] == 200
            worker.call("PUT", f"{connector}/resume")
            assert [record.value() for record in consume(cluster, name, 3)] == [b"1", b"3", b"4"]
        finally:
            process.terminate()


@pytest.mark.long
def test_a_busy_source_commits_its_first_offset_at_once(make_worker, tmp_path, name):
    """Without an offset, a restart would not look for rotated files."""
    log, worker = tmp_path / "log", make_worker(TEXT | {"offset.flush.interval.ms": 3_600_000})
    log.write_text("a\n" * 100_000)
    worker.start(file_source(name, log) | {"batch.size": 1})
    route = f"/connectors/{name}-source/offsets"
    offsets = wait_for("an offset", lambda: worker.call("GET", route)[1]["offsets"], TIMEOUT)
    assert offsets[0]["offset"]["position"] <= 2


def test_a_source_names_the_rows_that_it_can_miss(make_worker, database, name):
    database.sql(f"CREATE TABLE {name} (at timestamp(0)); INSERT INTO {name} VALUES ('2020-01-01'), (NULL)")
    query = {"table_whitelist": "", "query": f"SELECT * FROM {name}", "topic_prefix": name}
    worker = make_worker().start(source(database, name, mode="timestamp", timestamp_column_name="at", **query))
    assert "column is null" in wait_for_task(worker, f"{name}-source", records=1, gaps=1)["last_gap"]["message"]


def test_any_error_code_of_a_value_is_tolerated(make_worker, cluster, database, name):
    database.sql(f"""CREATE TABLE {name}_copy (id int, relation regclass);
        CREATE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE SQLSTATE '45000'; END $$;
        CREATE TRIGGER t BEFORE INSERT ON {name}_copy FOR EACH ROW WHEN (new.id < 0) EXECUTE FUNCTION {name}()""")
    values = [{"id": 1}, {"id": 2, "relation": "absent"}, {"id": -3}, {"id": 4}]
    write_pairs(cluster, name, encoded((None, value) for value in values))
    worker = make_worker(PLAIN_JSON).start(sink(database, name, errors_tolerance="all"))
    expect_rows(database, f"SELECT id FROM {name}_copy ORDER BY id", "1\n4")
    wait_for_task(worker, f"{name}-sink", skipped_records=2)


def test_a_file_sink_follows_rotations(make_worker, cluster, tmp_path, name):
    out = tmp_path / "out"
    worker = make_worker().start(file_sink(name, out) | TEXT | {"vltava.truncation.repeat.ms": 0})

    def rename_and_create():
        out.rename(tmp_path / "out.1")
        out.touch()

    for number, rotate in enumerate([lambda: None, rename_and_create, out.unlink, lambda: out.write_text("")]):
        rotate()
        write_pairs(cluster, name, [(None, b"%d" % number)])
        expect_text(out, f"{number}\n")
        # A rotation during the write would repeat the line.
        wait_for_task(worker, f"{name}-sink", records=number + 1)
    assert (tmp_path / "out.1").read_text() == "0\n"
    assert "was truncated" in wait_for_task(worker, f"{name}-sink", gaps=1)["last_gap"]["message"]


@pytest.mark.long
def test_a_misspelt_field_is_reported(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name}_copy (id int, email text, note text)")
    write_pairs(cluster, name, encoded([(None, {"id": number, "email": "a", "card": "1"}) for number in (1, 2)]))
    mask = {"transforms": "t", "transforms.t.type": "MaskField$Value", "transforms.t.fields": "crad"}
    worker = make_worker(PLAIN_JSON).start(sink(database, name, fields_whitelist="id,emial,note") | mask)
    gap = wait_for_task(worker, f"{name}-sink", records=2, gaps=1)["last_gap"]["message"]
    assert 'fields.whitelist names "emial"' in gap and 'did you mean "email"?' in gap
    wait_for("the warning", lambda: 'did you mean "card"?' in worker.log_text(), TIMEOUT)


@pytest.mark.long
def test_a_field_that_its_envelope_does_not_declare_stops_the_sink(make_worker, cluster, tmp_path, name):
    schema = {"type": "struct", "fields": [{"field": "a", "type": "int8"}]}
    write_pairs(cluster, name, encoded((None, {"schema": schema, "payload": {"a": a, "b": 2}}) for a in (1, 2)))
    writer = file_sink(name, tmp_path / "out")
    worker = make_worker().start(writer | {"value.converter.decimal.format": "NUMERIC"})
    assert 'the schema lacks the field "b"' in worker.wait_for_failure(f"{name}-sink")["trace"]
    (warning,) = worker.task(f"{name}-sink")["warnings"]
    assert "decimal.format has no effect" in warning
    lossy = {"value.converter": "JsonConverter", "value.converter.vltava.allow.lossy.conversion": "true"}
    assert worker.call("PUT", f"/connectors/{name}-sink/config", writer | lossy)[0] == 200
    expect_text(tmp_path / "out", "Struct{a=1}\nStruct{a=2}\n")
