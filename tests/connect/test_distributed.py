"""Groups of Vltava's workers: the REST API, the movement of tasks, fencing and refusals."""

import base64
import http.client
import json
import socket
import subprocess

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from groups import SHORT_SESSIONS, owner, start_group, stored, wait_for_state
from records import append, expect_text, file_sink, file_source, write_pairs

from harness.connect import TIMEOUT, DistributedWorker, group_settings, write_properties
from harness.processes import Cluster, binary, wait_for
from harness.topics import consume

STRINGS = {"value.converter": "org.apache.kafka.connect.storage.StringConverter"}


def lines(cluster, topic, at_least=0):
    return [record.value().decode() for record in consume(cluster, topic, at_least)]


@pytest.mark.long(except_ids=["enabled"])
@pytest.mark.parametrize("exactly_once", ["disabled", "enabled"])
def test_any_worker_takes_any_request(make_worker, cluster, tmp_path, exactly_once):
    name = f"any-{exactly_once}"
    workers = start_group(make_worker, name, 2, {"exactly.once.source.support": exactly_once, **STRINGS})
    leader, other = workers
    source, path = file_source(name, tmp_path / "in"), f"/connectors/{name}-source"
    (tmp_path / "in").write_text("a\nb\n")
    assert other.create(source)["tasks"] == [{"connector": source["name"], "task": 0}]
    assert leader.call("POST", "/connectors", {"name": source["name"], "config": source})[0] == 409
    assert other.call("PUT", f"/connectors/{name}-sink/config", file_sink(name, tmp_path / "out"))[0] == 201
    expect_text(tmp_path / "out", "a\nb\n")
    assert {owner(workers, f"{name}-{kind}") for kind in ("source", "sink")} == set(workers)
    for worker in workers:
        assert worker.call("GET", "/connectors") == (200, [f"{name}-sink", source["name"]])
        wait_for("the counters", lambda worker=worker: worker.task(source["name"])["records"] == 2, TIMEOUT)
        assert worker.call("GET", f"{path}/topics")[1] == {source["name"]: {"topics": [name]}}
        assert worker.call("GET", "/metrics")[1].count('state="running"} 1') == 1

    assert other.call("PUT", f"{path}/pause")[0] == 202
    wait_for_state(other, source["name"], "PAUSED")
    append(tmp_path / "in", "c\n")
    assert other.call("PUT", f"{path}/topics/reset")[0] == 202
    assert leader.call("GET", f"{path}/topics")[1] == {source["name"]: {"topics": []}}
    assert other.call("GET", f"{path}/offsets")[1]["offsets"][0]["offset"]["position"] == 4
    assert other.call("DELETE", f"{path}/offsets")[0] == 400
    assert other.call("PUT", f"{path}/stop")[0] == 204
    offsets = [{"partition": {"filename": source["file"]}, "offset": {"position": 2}}]
    assert other.call("PATCH", f"{path}/offsets", {"offsets": offsets})[0] == 200
    configs = stored(cluster, f"{name}-config")
    assert configs[f"target-state-{name}-source"] == {"state": "PAUSED", "state.v2": "STOPPED"}
    assert (configs[f"commit-{name}-source"], configs[f"commit-{name}-sink"]) == ({"tasks": 0}, {"tasks": 1})
    assert stored(cluster, f"{name}-offset")[f'["{name}-source",{{"filename":"{source["file"]}"}}]'] == {"position": 2}
    assert other.call("PUT", f"{path}/resume")[0] == 202
    expect_text(tmp_path / "out", "a\nb\nb\nc\n")

    assert other.call("PATCH", f"{path}/config", {"batch.size": 0})[0] == 400
    assert other.call("PATCH", f"{path}/config", {"batch.size": 7})[1]["config"]["batch.size"] == "7"
    assert other.call("POST", f"{path}/restart?includeTasks=True")[0] == 202
    assert other.call("POST", f"{path}/tasks/0/restart")[0] == 204
    assert other.call("PUT", "/admin/loggers/org.apache.kafka.connect?scope=cluster", {"level": "WARN"})[0] == 204
    wait_for("the level", lambda: leader.call("GET", "/admin/loggers/org.apache.kafka.connect")[0] == 200, TIMEOUT)

    # Connectors and offsets outlive all workers.
    for worker in workers:
        worker.stop()
    assert stored(cluster, f"{name}-status")[f"status-task-{name}-source-0"]["state"] == "UNASSIGNED"
    append(tmp_path / "in", "d\n")
    other.start()
    expect_text(tmp_path / "out", "a\nb\nb\nc\nd\n")
    for kind in ("source", "sink"):
        assert other.call("DELETE", f"/connectors/{name}-{kind}")[0] == 204
    assert other.call("GET", f"{path}/status")[0] == 404
    wait_for("the statuses to go", lambda: not stored(cluster, f"{name}-status"), TIMEOUT)
    assert len(stored(cluster, f"{name}-offset")) == 1


def test_requests_in_kafkas_other_forms_pass_the_guards_and_reach_the_leader(make_worker, tmp_path, name):
    users = write_properties(tmp_path / "users", {"ops": "s3cret"})
    _, worker = start_group(make_worker, name, 2, {"vltava.rest.credentials.file": users})
    login = {"Authorization": f"Basic {base64.b64encode(b'ops:s3cret').decode()}"}

    def call(method, path, body=None, **headers):
        connection = http.client.HTTPConnection(worker.id, timeout=TIMEOUT)
        connection.request(method, path, body, {**login, **headers})
        response = connection.getresponse()
        return response.status, response.getheader("Location"), json.loads(response.read() or "null")

    config = file_sink(name, tmp_path / "out") | {"name": "a/b c", "connection.password": "hush"}
    body = json.dumps({"name": "a/b c", "config": config, "initial_state": "paused", "type": "sink"})
    assert call("POST", "/connectors", body, Authorization="")[0] == 401
    assert call("POST", "/connectors", body, Origin="http://page.test")[0] == 403
    assert [call("POST", "/connectors", body, Host=host)[0] for host in ("page.test", "localhost.")] == [403, 403]
    assert call("POST", "/connectors/", ("\ufeff" + body).encode())[:2] == (201, "/connectors/a%2Fb%20c")
    assert call("GET", "/connectors/a%2Fb%20c/config/")[2]["connection.password"] == "[hidden]"
    assert call("PUT", "/connectors/a%2Fb%20c/resume/?forward=false")[0] == 409
    assert call("POST", "/connectors/a%2Fb%20c/restart?onlyFailed=1&includeTasks=")[0] == 204
    assert call("GET", "/connectors/?expand=nothing")[2] == {"a/b c": {}}
    assert [call(method, "/connectors/none/topics")[0] for method in ("GET", "OPTIONS")] == [200, 200]
    outside = json.dumps(file_sink(name, "/etc/passwd") | {"name": "b"})
    status, _, error = call(
        "PUT", "/connectors/b/config", outside, **{"Content-Type": "application/json; charset=UTF-8"}
    )
    assert status == 400 and "vltava.rest.file.directory" in error["message"]


def test_a_worker_answers_under_a_name_of_its_own_address(make_worker, name):
    (worker,) = start_group(make_worker, name, 1)
    machine = socket.gethostname()
    is_own = "." not in machine and "127.0.0.1" in {found[4][0] for found in socket.getaddrinfo(machine, 0)}
    assert worker.call("GET", "/connectors", Host=f"{machine}:8083")[0] == (200 if is_own else 403)


@pytest.mark.long
def test_a_lost_workers_tasks_wait_for_its_return_and_then_move(make_worker, cluster, tmp_path, name):
    settings = {"exactly.once.source.support": "enabled", "scheduled.rebalance.max.delay.ms": 600_000, **STRINGS}
    workers = start_group(make_worker, name, 2, settings)
    (tmp_path / "in").write_text("1\n")
    source = workers[0].create(file_source(name, tmp_path / "in"))["name"]
    lost = owner(workers, source)
    (survivor,) = set(workers) - {lost}
    consume(cluster, name, 1)
    lost.kill()
    append(tmp_path / "in", "2\n")
    # If the lost worker was the leader, this waits for the next one.
    assert survivor.call("POST", f"/connectors/{source}/restart")[0] == 204
    wait_for_state(survivor, source, "UNASSIGNED")
    assert "vltava_connect_unassigned_connectors 1" in survivor.call("GET", "/metrics")[1]
    assert lines(cluster, name) == ["1"]
    assert owner([survivor, lost.start()], source) is lost
    assert lines(cluster, name, 2) == ["1", "2"]

    for worker in workers:
        worker.stop()
        worker.settings["scheduled.rebalance.max.delay.ms"] = 500
    for worker in workers:
        worker.start()
    lost = owner(workers, source)
    lost.kill()
    append(tmp_path / "in", "3\n")
    assert lines(cluster, name, 3) == ["1", "2", "3"]


@pytest.mark.long
@pytest.mark.parametrize("exactly_once", ["disabled", "enabled"])
def test_a_paused_workers_records_do_not_follow_its_successors(make_worker, cluster, tmp_path, exactly_once):
    """The first worker holds a record in its producer when it is paused."""
    name = f"paused-{exactly_once}"
    settings = {"exactly.once.source.support": exactly_once, **STRINGS}
    holding = {"producer.linger.ms": 4000, "offset.flush.interval.ms": 50_000}
    (first,) = start_group(make_worker, name, 1, settings | holding)
    (tmp_path / "in").write_text("1\n")
    source = first.create(file_source(name, tmp_path / "in") | {"transaction.boundary": "interval"})["name"]
    (second,) = start_group(make_worker, name, 1, settings)
    consume(cluster, name, 1)
    assert first.call("PUT", f"/connectors/{source}/topics/reset")[0] == 202
    append(tmp_path / "in", "2\n")
    wait_for("the poll", lambda: first.call("GET", f"/connectors/{source}/topics")[1][source]["topics"], TIMEOUT)
    first.pause()
    append(tmp_path / "in", "3\n")
    wait_for("the successor", lambda: "3" in lines(cluster, name), TIMEOUT)
    first.resume()
    wait_for("its return", lambda: first.task(source)["worker_id"] == second.id, TIMEOUT)
    first.stop()
    written = lines(cluster, name)
    assert written[-2:] == ["2", "3"]
    assert exactly_once == "disabled" or written == ["1", "2", "3"]


@pytest.mark.long
def test_a_task_fences_every_offset_partition_before_it_reads_its_offsets(make_worker, cluster, tmp_path, name):
    """A former owner could otherwise commit past the records that its successor has begun to repeat."""
    (worker,) = start_group(make_worker, name, 1, STRINGS)
    (tmp_path / "in").write_text("1\n")
    source = worker.create(file_source(name, tmp_path / "in"))["name"]
    consume(cluster, name, 1)
    for epoch in (0, 1):
        claim = stored(cluster, f"{name}-config")[f"tasks-fencing-{source}"]["vltava"]
        assert claim["epoch"] == epoch
        for partition in ("0", "1"):
            command = ["kafka-transactions", "--bootstrap-server", cluster.bootstrap, "describe-producers"]
            listed = subprocess.check_output(
                [binary(), *command, "--topic", f"{name}-offset", "--partition", partition]
            )
            assert [line.split()[:2] for line in listed.splitlines()[1:]] == [
                [b"%d" % producer_id, b"%d" % epoch] for producer_id in claim["ids"].values()
            ]
        assert worker.call("POST", f"/connectors/{source}/restart")[0] == 204
        wait_for("the restart", lambda epoch=epoch: worker.log_text().count(" from byte ") == epoch + 2, TIMEOUT)

    # A former owner's late claim would let the next task fence the wrong producer id.
    late = {"task-count": 1, "vltava": {"ids": dict.fromkeys(claim["ids"], 10**9), "epoch": 0}}
    write_pairs(cluster, f"{name}-config", [(f"tasks-fencing-{source}".encode(), json.dumps(late).encode())])
    wait_for("a new claim", lambda: stored(cluster, f"{name}-config")[f"tasks-fencing-{source}"] != late, TIMEOUT)


def test_a_source_takes_its_producer_id_from_the_cluster_that_it_writes_to(make_worker, cluster, tmp_path, name):
    other = Cluster(tmp_path / "other", brokers=1)
    try:
        other.start()
        (worker,) = start_group(make_worker, name, 1, {"producer.bootstrap.servers": other.bootstrap, **STRINGS})
        (tmp_path / "in").write_text("0\n")
        source = worker.create(file_source(name, tmp_path / "in"))["name"]
        consume(other, name, 1)
        for number in "123":
            write_pairs(other, name, [(None, number.encode())])
        assert lines(other, name) == list("0123")
        assert len(stored(cluster, f"{name}-config")[f"tasks-fencing-{source}"]["vltava"]["ids"]) == 2
    finally:
        other.destroy()


@pytest.mark.long
def test_a_long_error_reaches_other_workers_and_a_deleted_topic_ends_them(make_worker, cluster, database, name):
    database.sql(f"CREATE TABLE {name} (id int)")
    workers = start_group(make_worker, name, 2)
    schema = {"type": "struct", "fields": [{"field": "id", "type": "string"}]}
    write_pairs(cluster, name, [(None, json.dumps({"schema": schema, "payload": {"id": "é" * 100_000}}).encode())])
    workers[0].create({"name": name, "connector.class": "JdbcSink", "topics": name, **database.login})
    assert min(len(worker.wait_for_failure(name)["trace"]) for worker in workers) < 5000

    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.delete_topics([f"{name}-offset"])[f"{name}-offset"].result(TIMEOUT)
    for worker in workers:
        assert worker.process.wait(TIMEOUT) == 1
        assert f"offset.storage.topic {name}-offset was deleted" in worker.log_text()


@pytest.mark.long
def test_a_paused_workers_sink_does_not_overwrite_its_successors_rows(make_worker, cluster, database, name):
    """The first worker is paused in a transaction, whose lock would also block its successor."""
    database.sql(f"CREATE TABLE {name} (id int PRIMARY KEY, version int); INSERT INTO {name} VALUES (1, 0)")
    fields = [{"field": field, "type": "int32"} for field in ("id", "version")]

    def write(version):
        value = {"schema": {"type": "struct", "fields": fields}, "payload": {"id": 1, "version": version}}
        write_pairs(cluster, name, [(None, json.dumps(value).encode())])

    workers = start_group(make_worker, name, 2)
    sink = {"name": name, "connector.class": "io.confluent.connect.jdbc.JdbcSinkConnector", "topics": name}
    workers[0].create(sink | database.login | {"insert.mode": "upsert", "pk.mode": "record_value", "pk.fields": "id"})
    first = owner(workers, name)
    waiting = f"SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%{name}%'"
    with database.session() as session:
        print(f"BEGIN; SELECT 'locked' FROM {name} FOR UPDATE;", file=session.stdin, flush=True)
        assert session.stdout.readline().strip() == "locked"
        write(1)
        backend = wait_for("the sink to wait", lambda: database.sql(waiting), TIMEOUT)
        first.pause()
        session.communicate("COMMIT;")
    write(2)
    wait_for("the successor", lambda: database.sql(f"SELECT version FROM {name}") == "2", TIMEOUT)
    assert database.sql(f"SELECT count(*) FROM pg_stat_activity WHERE pid = {backend}") == "0"
    first.resume()
    first.stop()
    assert database.sql(f"SELECT version FROM {name}") == "2"


@pytest.mark.long
def test_an_epoch_that_was_claimed_before_loses_no_record(make_worker, cluster, tmp_path, name):
    """The second config topic lacks the last claim, as after a restore, so the next one has the same epoch."""
    (worker,) = start_group(make_worker, name, 1, STRINGS)
    (tmp_path / "in").write_text("1\n")
    source = worker.create(file_source(name, tmp_path / "in"))["name"]
    consume(cluster, name, 1)
    history = consume(cluster, f"{name}-config")
    assert worker.call("POST", f"/connectors/{source}/restart")[0] == 204
    append(tmp_path / "in", "2\n")
    consume(cluster, name, 2)
    worker.stop()

    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    restored = NewTopic(f"{name}-restored", 1, config={"cleanup.policy": "compact"})
    admin.create_topics([restored])[restored.topic].result(TIMEOUT)
    write_pairs(cluster, restored.topic, [(record.key(), record.value()) for record in history])
    worker.settings["config.storage.topic"] = restored.topic
    append(tmp_path / "in", "3\n")
    worker.start()
    assert lines(cluster, name, 3) == ["1", "2", "3"]
    assert "the task failed" in worker.log_text()


@pytest.mark.long
def test_connectors_that_this_worker_cannot_run_fail_alone_and_own_offset_topics_count(
    make_worker, cluster, tmp_path, name
):
    (worker,) = start_group(make_worker, name, 1, STRINGS)
    foreign = {"properties": {"connector.class": "io.confluent.connect.s3.S3SinkConnector", "aws.secret": "hush"}}
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for key, value in [("junk", "?"), ("connector-s3", json.dumps(foreign))]:
        producer.produce(f"{name}-config", value, key)
    assert producer.flush(TIMEOUT) == 0
    wait_for("s3", lambda: "Unknown connector.class" in worker.task("s3").get("trace", ""), TIMEOUT)
    info = worker.call("GET", "/connectors/s3")[1]
    assert (info["type"], info["config"]["aws.secret"]) == ("unknown", "[hidden]")

    (tmp_path / "in").write_text("1\n")
    source = worker.create(file_source(name, tmp_path / "in") | {"offsets.storage.topic": f"{name}-own"})["name"]
    consume(cluster, name, 1)
    assert worker.call("PUT", f"/connectors/{source}/stop")[0] == 204
    wait_for_state(worker, source, "STOPPED")
    assert stored(cluster, f"{name}-own") == stored(cluster, f"{name}-offset") != {}
    assert worker.call("DELETE", f"/connectors/{source}/offsets")[0] == 200
    assert stored(cluster, f"{name}-own") == stored(cluster, f"{name}-offset") == {}


def test_unsafe_topics_and_settings_are_refused(make_worker, cluster, name):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    topics = [NewTopic(f"{name}-two", 2, config={"cleanup.policy": "compact"}), NewTopic(f"{name}-deleting", 1)]
    for created in admin.create_topics(topics).values():
        created.result(TIMEOUT)
    cluster.wait_in_sync(*(topic.topic for topic in topics))
    start_group(make_worker, name, 1)
    for settings, message in [
        ({"config.storage.topic": f"{name}-two"}, "has 2 partitions, but must have one"),
        ({"offset.storage.topic": f"{name}-deleting"}, "--add-config cleanup.policy=compact"),
        ({"status.storage.topic": f"{name}-offset"}, "offset.storage.topic names the same topic"),
        ({"group.id": ""}, 'Missing required configuration "group.id"'),
        ({"session.timeout.ms": 500}, "cannot join group"),
        ({"config.storage.topic": f"{name}-other"}, f"have config.storage.topic={name}-config"),
    ]:
        worker = make_worker({**group_settings(name), **SHORT_SESSIONS, **settings}, DistributedWorker)
        worker.launch()
        assert worker.process.wait(TIMEOUT) == 1
        assert message in worker.log_text()
