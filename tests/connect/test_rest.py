"""The REST API, its guards, and `vltava connect`."""

import base64
import json
import subprocess

from records import append, expect_text, file_sink, file_source

from harness.connect import TIMEOUT, write_properties
from harness.processes import binary, wait_for
from harness.topics import consume


def test_a_connectors_life(make_worker, cluster, tmp_path, name):
    worker = make_worker().start()
    source = file_source(name, tmp_path / "in") | {
        "tasks.max": 1,
        "topic.creation.default.partitions": 1,
        "topic.creation.default.replication.factor": 2,
    }
    connector, path = source["name"], f"/connectors/{source['name']}"
    (tmp_path / "in").write_text("a\nb\n")
    assert worker.call("GET", "/")[1]["kafka_cluster_id"]
    info = worker.create(source)
    assert info == {
        "name": connector,
        "type": "source",
        "tasks": [{"connector": connector, "task": 0}],
        "config": {setting: str(value) for setting, value in source.items()},
    }
    assert worker.call("POST", "/connectors", {"name": connector, "config": source})[0] == 409
    # The sink starts later, because its consumer would create the topic with the broker's defaults.
    consume(cluster, name, at_least=2)
    assert len(cluster.topic(name)[0]["replicas"]) == 2
    assert worker.call("PUT", f"/connectors/{name}-sink/config", file_sink(name, tmp_path / "out"))[0] == 201
    expect_text(tmp_path / "out", "a\nb\n")
    assert worker.call("GET", "/connectors") == (200, [f"{name}-sink", connector])
    listed = worker.call("GET", "/connectors?expand=status&expand=info")[1][connector]
    assert (listed["info"], listed["status"]["connector"]["state"]) == (info, "RUNNING")
    assert worker.call("GET", f"{path}/topics") == (200, {connector: {"topics": [name]}})

    assert worker.call("PUT", f"{path}/pause")[0] == 202
    append(tmp_path / "in", "c\n")
    assert worker.task(connector)["state"] == "PAUSED"
    assert worker.call("PUT", f"{path}/topics/reset")[0] == 202
    assert worker.call("GET", f"{path}/topics")[1] == {connector: {"topics": []}}
    assert len(consume(cluster, name)) == 2
    assert worker.call("GET", f"{path}/offsets")[1]["offsets"][0]["offset"]["position"] == 4
    assert worker.call("DELETE", f"{path}/offsets")[0] == 400

    assert worker.call("PUT", f"{path}/stop")[0] == 204
    assert worker.call("GET", f"{path}/tasks") == (200, [])
    for position, status in [(-1, 400), (2, 200)]:
        offsets = [{"partition": {"filename": source["file"]}, "offset": {"position": position}}]
        assert worker.call("PATCH", f"{path}/offsets", {"offsets": offsets})[0] == status
    assert worker.call("PUT", f"{path}/resume")[0] == 202
    expect_text(tmp_path / "out", "a\nb\nb\nc\n")

    assert worker.call("PATCH", f"{path}/config", {"batch.size": 0})[0] == 400
    assert "tasks.max" not in worker.call("PATCH", f"{path}/config", {"tasks.max": None})[1]["config"]
    assert worker.call("POST", f"{path}/restart?includeTasks=true")[0] == 202
    assert worker.call("POST", f"{path}/tasks/1/restart")[0] == 404
    append(tmp_path / "in", "d\n")
    expect_text(tmp_path / "out", "a\nb\nb\nc\nd\n")
    assert worker.call("DELETE", path)[0] == 204
    assert worker.call("GET", path) == (404, {"error_code": 404, "message": f"Connector {connector} not found"})


def test_plugins_validation_loggers_and_bad_requests(make_worker, tmp_path):
    worker = make_worker().start()
    assert [plugin["type"] for plugin in worker.call("GET", "/connector-plugins")[1]] == ["source", "sink"] * 3
    assert "pk.mode" in [setting["name"] for setting in worker.call("GET", "/connector-plugins/JdbcSink/config")[1]]
    validate = "/connector-plugins/FileStreamSinkConnector/config/validate"
    sink = file_sink("t", tmp_path / "out")
    assert worker.call("PUT", validate, sink)[1]["error_count"] == 0
    configs = worker.call("PUT", validate, sink | {"transform": "t"})[1]["configs"]
    assert [error for each in configs for error in each["value"]["errors"]] == [
        "transform is not a supported setting; did you mean transforms?"
    ]
    assert not (tmp_path / "out").exists()

    for method, path, body, status in [
        ("GET", "/nothing", None, 404),
        ("DELETE", "/connectors", None, 405),
        ("POST", "/connectors", None, 400),
        ("POST", "/connectors", [], 400),
        ("POST", "/connectors", {"name": "a", "config": sink}, 400),
        ("PUT", "/admin/loggers/root", {"level": "LOUD"}, 400),
    ]:
        assert worker.call(method, path, body)[1]["error_code"] == status

    assert worker.call("PUT", "/admin/loggers/root", {"level": "ERROR"}) == (200, ["root"])
    assert worker.call("GET", "/admin/loggers")[1]["root"]["level"] == "ERROR"
    worker.stop()
    assert "listens on" in worker.log_text() and "shutting down" not in worker.log_text()


def test_web_pages_and_strangers_are_turned_away(make_worker, tmp_path):
    users = write_properties(tmp_path / "users", {"ops": "s3cret"})
    worker = make_worker({"vltava.rest.credentials.file": users, "vltava.rest.allowed.hosts": "connect.test"}).start()

    def status(login="ops:s3cret", **headers):
        body = {"name": "t-sink", "config": file_sink("t", tmp_path / "out"), "initial_state": "STOPPED"}
        return worker.call(
            "POST", "/connectors", body, Authorization=f"Basic {base64.b64encode(login.encode()).decode()}", **headers
        )[0]

    assert [worker.call("GET", path)[0] for path in ("/connectors", "/metrics", "/health")] == [401, 401, 200]
    assert [status("ops:wrong"), status("ops:"), status("other:s3cret")] == [401] * 3
    assert [status(Origin="http://page.test"), status(Origin="null"), status(Host="page.test:8083")] == [403] * 3
    assert status(**{"Content-Type": "text/plain"}) == 415
    assert status(Host="connect.test:8083") == 201


def test_requests_reach_only_allowed_files_and_see_no_secrets(make_worker, tmp_path, name):
    inside = tmp_path / "inside"
    inside.mkdir()
    outside = write_properties(tmp_path / "outside", {"key": "value"})
    (inside / "link.log").symlink_to(outside)
    worker = make_worker({"vltava.rest.file.directory": inside}).start()

    def refusal(settings):
        status, body = worker.call("PUT", f"/connectors/{settings['name']}/config", settings)
        assert status == 400, body
        return body["message"]

    for file in (outside, inside / "../outside", inside / "link.log", tmp_path / "*"):
        assert "vltava.rest.file.directory" in refusal(file_source(name, file))
        assert "vltava.rest.file.directory" in refusal(file_sink(name, file))
    sink = file_sink(name, inside / "out")
    assert "vltava.rest.file.directory" in refusal(sink | {"consumer.override.ssl.truststore.location": str(outside)})
    assert "allowed.paths" in refusal(sink | {"topics": f"${{file:{outside}:key}}"})
    assert "allowlist.pattern" in refusal(sink | {"topics": "${env:HOME}"})
    worker.create(file_source(name, inside / "*.log"))
    assert "vltava.rest.file.directory" in worker.wait_for_failure(f"{name}-source")["trace"]

    config = {
        "connector.class": "JdbcSink",
        "topics": "t",
        "connection.password": "hunter2",
        "connection.url": "jdbc:postgresql://localhost/db?password=hunter2",
    }
    responses = [
        worker.call("POST", "/connectors", {"name": "db", "config": config, "initial_state": "PAUSED"}),
        worker.call("GET", "/connectors?expand=info"),
        worker.call("GET", "/connectors/db/tasks"),
        worker.call("PATCH", "/connectors/db/config", {"connection.url": config["connection.url"] + "&x=1"}),
        worker.call("PUT", "/connector-plugins/JdbcSink/config/validate", config),
    ]
    for response in map(str, responses):
        assert "hunter2" not in response and "[hidden]" in response
    assert "hunter2" not in worker.log_text()


def test_the_command_line_manages_connectors(make_worker, tmp_path, name):
    worker = make_worker({"vltava.rest.credentials.file": write_properties(tmp_path / "users", {"ops": "pw"})}).start()

    def connect(*words, user="ops:pw", code=0):
        done = subprocess.run(
            [binary(), "connect", *words, "--url", worker.url, "-o", "json"],
            capture_output=True,
            env={"VLTAVA_CONNECT_USER": user},
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        assert done.returncode == code, done
        return json.loads(done.stdout) if done.stdout else done.stderr

    (tmp_path / "in").write_text("a\n")
    odd = "my source/1+ž"
    source = tmp_path / "source.json"
    source.write_text(json.dumps(file_source(name, tmp_path / "in") | {"name": odd}), encoding="utf-16")
    assert connect("create", source) == f"created {odd}\n"
    assert "already exists" in connect("create", source, code=1)
    assert "401" in connect("list", user="ops:no", code=1)
    connect("update", write_properties(tmp_path / "sink.properties", file_sink(name, tmp_path / "out")))
    expect_text(tmp_path / "out", "a\n")
    assert {"name": odd, "type": "source", "state": "RUNNING", "tasks": ["RUNNING"]} in connect("list")
    wait_for("progress", lambda: connect("status", odd)[0]["records"] == 1, TIMEOUT)
    assert {"name": "topic", "value": name} in connect("config", odd)
    assert len(connect("plugins")) == 6
    for connector, text in [(odd, "a\na\n"), (f"{name}-sink", "a\na\na\na\n")]:
        for action in ("restart", "pause", "stop"):
            connect(action, connector)
        assert connect("status", connector)[0]["state"] == "STOPPED"
        assert len(connect("offsets", connector)) == 1
        connect("reset-offsets", connector)
        assert connect("offsets", connector) == []
        connect("resume", connector)
        expect_text(tmp_path / "out", text)
    connect("delete", odd)
    assert "not found" in connect("status", odd, code=1)
    worker.stop()
    assert "no Connect worker answered" in connect("list", code=1)
