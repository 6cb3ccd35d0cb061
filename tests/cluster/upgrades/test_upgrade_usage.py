"""The configs, commands and requests of each release still give its results. See `upgrade/usage/README.md`."""

import json
import os
import shlex
import subprocess
import tomllib
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from harness.connect import Worker
from harness.history import read_all
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, binary, wait_for
from harness.startup import command, rows
from harness.topics import produce
from schemas.rest import SETTINGS

FILES = sorted((Path(__file__).parents[2] / "upgrade/usage").glob("*.toml"))
RELEASES = {file.stem: tomllib.loads(file.read_text()) for file in FILES}


def releases_with(part):
    return pytest.mark.parametrize("release", [name for name, stored in RELEASES.items() if part in stored])


def sends_to(server, release):
    return any(step.get("request", "").startswith(server) for step in RELEASES[release].get("step", []))


@pytest.fixture
def broker(release, tmp_path_factory):
    """It has only settings that the release knows, so that the tests also run on that release's binary."""
    settings = SHORT_REBALANCE_DELAY | (SETTINGS if sends_to("registry", release) else {})
    cluster = Cluster(tmp_path_factory.mktemp("usage"), 1, **settings)
    try:
        yield cluster.start().brokers[0]
    finally:
        cluster.destroy()


def includes(actual, expected):
    """Equality, except that an object may have gained members."""
    if isinstance(expected, dict):
        return isinstance(actual, dict) and all(k in actual and includes(actual[k], v) for k, v in expected.items())
    if isinstance(expected, list):
        return isinstance(actual, list) and len(actual) == len(expected) and all(map(includes, actual, expected))
    return actual == expected


def run(step, urls, directory, broker):
    """The exit code and output of a command, or the status and body of a request."""
    if "command" in step:
        words = shlex.split(step["command"].replace("$BROKER", broker.address))
        addresses = {"VLTAVA_BOOTSTRAP_SERVER": broker.address, "VLTAVA_CONNECT_URL": urls.get("connect", "")}
        done = subprocess.run([binary(), *words], input=step.get("input", ""), env=os.environ | addresses,
                              cwd=directory, capture_output=True, text=True, timeout=90, check=False)
        return done.returncode, done.stdout if done.returncode == 0 else done.stdout + done.stderr
    server, method, path = step["request"].split()
    body = json.dumps(step["body"]).encode() if "body" in step else None
    request = urllib.request.Request(urls[server] + path, body, {"Content-Type": "application/json"}, method=method)
    try:
        response = urllib.request.urlopen(request, timeout=90)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


@releases_with("config")
def test_a_config_is_accepted(release, tmp_path):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    for config in RELEASES[release]["config"]:
        (tmp_path / "server.properties").write_text(config["text"])
        done = subprocess.run([binary(), "serve", "server.properties", "--check", "--override", "log.dirs=data"],
                              cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=90, check=False)
        assert done.returncode == 0 and "no effect" not in done.stdout + done.stderr, (config["from"], done)


@releases_with("topic_defaults")
def test_topic_configs_keep_their_defaults(release, broker):
    command(broker, "topics", "create", f"defaults-{release}")
    described = rows(broker, "configs", "describe", "topic", f"defaults-{release}", "--all")
    actual, expected = {row["config"]: row["value"] for row in described}, RELEASES[release]["topic_defaults"]
    assert {name: actual.get(name) for name in expected} == expected


@releases_with("step")
def test_commands_and_requests_give_the_same_results(release, broker, tmp_path):
    steps, worker = RELEASES[release]["step"], Worker(tmp_path, broker.address, {"vltava.rest.file.directory": "."})
    urls = {"node": f"http://{broker.home.host}:{broker.http_port}"}
    if sends_to("registry", release):
        urls["registry"] = broker.registry_url
    try:
        if sends_to("connect", release):
            urls["connect"] = worker.start().url
        for step in steps:
            code, output = run(step, urls, tmp_path, broker)
            assert code == step.get("code", 0 if "command" in step else 200), (step, output)
            assert output == step.get("output", output), step
            assert [text for text in step.get("contains", []) if text not in output] == [], (step, output)
            assert "json" not in step or includes(json.loads(output), step["json"]), (step, output)
    finally:
        worker.kill()


@releases_with("worker")
def test_connectors_copy_the_same_records(release, broker, tmp_path):
    for number, stored in enumerate(RELEASES[release]["worker"]):
        worker = Worker(tmp_path / str(number), broker.address, stored["settings"])
        cases = {f"{release}-{number}-{index}": case for index, case in enumerate(stored["connector"])}
        command(broker, "topics", "create", *cases)
        connectors = []
        for name, case in cases.items():
            if "sink" in case:
                produce(broker.address, name, [{"value": value} for value in case["input"]])
                connectors.append({"connector.class": "FileStreamSink", "topics": name, **case["sink"]})
            else:
                (worker.directory / name).write_text("".join(f"{line}\n" for line in case["input"]))
                connectors.append({"connector.class": "FileStreamSource", "topic": name, **case["source"]})
            connectors[-1] |= {"name": name, "file": name}
        try:
            worker.start(*connectors)
            for name, case in cases.items():
                def is_done(worker=worker, name=name, case=case):
                    task = worker.task(name)
                    # 0.1.1 does not count the records that it skips.
                    handled = task["records"] + task.get("skipped_records", len(case["input"]) - len(case["output"]))
                    return task["state"] == "FAILED" or handled >= len(case["input"])

                wait_for(name, is_done, 60)
                if "sink" in case:
                    copied = (worker.directory / name).read_text().splitlines()
                else:
                    copied = [value.decode() for value in read_all(broker.address, name, 1).values()]
                assert copied == case["output"], (case, worker.task(name))
        finally:
            worker.kill()
