"""Kafka's own standalone worker and Vltava's get the same requests and records, and must give the same results."""

import re

import pytest
from confluent_kafka import Producer
from differential_cases import INVALID, PACKAGE, SINK_CHAINS, SINK_CONVERTERS, SOURCES, VALUES, chain, converter
from records import file_sink, file_source

from harness.connect import TIMEOUT, JavaWorker, Worker
from harness.kafka import QUICK_START_JVM
from harness.processes import wait_for
from harness.topics import consume

TOLERANT = {"errors.tolerance": "all"}


@pytest.fixture(scope="module")
def workers(cluster, tmp_path_factory):
    """By name, which also keeps their topics, groups and files apart."""
    root = tmp_path_factory.mktemp("differential")
    jvm_options = [*QUICK_START_JVM, "-Duser.timezone=UTC", "-Duser.language=en", "-Duser.country=US"]
    both = {
        "java": JavaWorker(root / "java", cluster.bootstrap, "Standalone", jvm_options=jvm_options),
        "ours": Worker(root / "ours", cluster.bootstrap, {"vltava.rest.file.directory": root}),
    }
    try:
        yield {name: worker.start() for name, worker in both.items()}
    finally:
        for worker in both.values():
            worker.kill()


def send(cluster, topic, records):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for value, headers in records:
        producer.produce(topic, value, partition=0, timestamp=1_767_261_015_000, headers=headers)
    assert producer.flush(TIMEOUT) == 0


def start_sinks(workers, topic, settings):
    for side, worker in workers.items():
        errors = {
            "errors.deadletterqueue.topic.name": f"{topic}-{side}-dead",
            "errors.deadletterqueue.topic.replication.factor": 1,
            "errors.deadletterqueue.context.headers.enable": True,
        }
        worker.create(
            file_sink(topic, worker.directory / topic) | TOLERANT | errors | settings | {"name": topic + side}
        )


def sink_results(cluster, workers, side, topic, count, dropped=()):
    """For each record its line, or the stage at which it failed."""

    def results():
        file = workers[side].directory / topic
        lines = file.read_bytes().split(b"\n")[:-1] if file.exists() else []
        letters = [dict(letter.headers()) for letter in consume(cluster, f"{topic}-{side}-dead")]
        failed = {int(each["__connect.errors.offset"]): each["__connect.errors.stage"] for each in letters}
        failed |= dict.fromkeys(dropped, b"dropped")
        return len(lines) + len(failed) == count and [(failed.get(at) or lines.pop(0)).decode() for at in range(count)]

    return wait_for(f"{side} to finish {topic}", results, TIMEOUT)


def unordered(line):
    """Java's maps are in the order of their hashes."""
    return line if "Struct{" in line else sorted(re.split(r", |(?=[{}])|(?<=[{}])", line))


@pytest.mark.long
def test_transforms_in_a_sink(workers, cluster):
    """One connector has all chains, and a header selects the chain for each record."""
    settings, aliases = converter("Json replace.null.with.default=false"), []
    for number, text in enumerate(SINK_CHAINS):
        settings |= chain(text, f"t{number}")
        own = [alias for alias in settings["transforms"].split(",") if alias]
        aliases += own
        settings |= {f"transforms.{alias}.predicate": f"p{number}" for alias in own}
        settings[f"predicates.p{number}.type"] = f"{PACKAGE}.transforms.predicates.HasHeaderKey"
        settings[f"predicates.p{number}.name"] = f"case{number}"
    settings["transforms"] = ",".join(aliases)
    settings["predicates"] = ",".join(f"p{number}" for number in range(len(SINK_CHAINS)))
    cases = [(text, value) for text in SINK_CHAINS for value in VALUES]
    send(cluster, "chains-x", [(value, {f"case{SINK_CHAINS.index(text)}": b""}) for text, value in cases])
    start_sinks(workers, "chains-x", settings)
    dropped = [index for index, (text, _) in enumerate(cases) if text == "Filter"]
    java, ours = (sink_results(cluster, workers, side, "chains-x", len(cases), dropped) for side in workers)
    assert java.count("TRANSFORMATION") < len(cases) / 3
    different = [
        (text, value and value[-250:], expected, found)
        for (text, value), expected, found in zip(cases, java, ours, strict=True)
        if unordered(expected) != unordered(found)
        # Kafka fails some tombstones, which Vltava passes on.
        and (value, expected, found) != (None, "TRANSFORMATION", "null")
    ]
    assert not different, "\n".join(map(str, different))


@pytest.mark.long
def test_converters_in_a_sink(workers, cluster):
    for number, (text, values) in enumerate(SINK_CONVERTERS.items()):
        send(cluster, f"converter{number}", [(value, {}) for value in values])
        start_sinks(workers, f"converter{number}", converter(text))
    java, ours = (
        {
            text: sink_results(cluster, workers, side, f"converter{number}", len(values))
            for number, (text, values) in enumerate(SINK_CONVERTERS.items())
        }
        for side in workers
    )
    assert ours == java


@pytest.mark.long
def test_sources_write_the_same_bytes(workers, cluster):
    """All write to one topic, and a last header names the case."""
    count = sum(not line.startswith("!") for _, _, lines in SOURCES for line in lines)
    results = {}
    for side, worker in workers.items():
        for number, (text, settings, lines) in enumerate(SOURCES):
            file = worker.directory / f"source{number}"
            file.write_text("".join(f"{line.removeprefix('!')}\n" for line in lines))
            last = f"InsertHeader header=case{number} value.literal=x | RegexRouter regex=.* replacement=sources-{side}"
            worker.create(file_source(f"s{number}", file) | TOLERANT | settings | chain(f"{text} | {last}"))
    for side in workers:
        for record in consume(cluster, f"sources-{side}", count):
            *headers, (case, _) = record.headers()
            text = SOURCES[int(case.removeprefix("case"))][0]
            results.setdefault((case, text), {}).setdefault(side, []).append((record.key(), record.value(), headers))
    assert len(results) == len(SOURCES)
    different = [(case, found) for case, found in results.items() if found.get("java") != found.get("ours")]
    assert not different, "\n".join(map(str, different))


def missing(expected, found, path=""):
    """The fields of Kafka's answer that ours lacks, or has with another type."""
    # Tasks are not Java classes.
    if expected is None or (found is None and path) or path.endswith("[].config"):
        return []
    if type(expected) is not type(found):
        return [path]
    if isinstance(expected, list):
        return missing(expected[0], found[0], f"{path}[]") if expected and found else []
    if not isinstance(expected, dict):
        return []
    absent = [f"{path}.{name}" for name in expected if name not in found]
    return absent + [each for name in expected for each in missing(expected[name], found.get(name), f"{path}.{name}")]


@pytest.mark.long
def test_rest_routes(workers, cluster):
    send(cluster, "routes", [(None, {})])
    sink = file_sink("routes", workers["ours"].directory / "routes") | {"name": "r"}
    offsets = {
        "offsets": [{"partition": {"kafka_topic": "routes", "kafka_partition": 0}, "offset": {"kafka_offset": 1}}]
    }
    validate = "/connector-plugins/FileStreamSinkConnector/config/validate"
    reads = ["", "/config", "/status", "/tasks", "/tasks/0/status", "/tasks/7/status", "/topics", "/offsets"]
    requests = [
        *(("GET", path, None) for path in ("/", "/health", "/connectors", "/connector-plugins")),
        *(("GET", f"/connectors/absent{path}", None) for path in reads if path != "/topics"),
        # Kafka answers 500 to a stop or a restart of an absent connector.
        *(("PUT", f"/connectors/absent/{action}", None) for action in ("pause", "resume")),
        ("PATCH", "/connectors/absent/config", {}),
        ("DELETE", "/connectors/absent", None),
        ("GET", "/connector-plugins/FileStreamSinkConnector/config", None),
        ("GET", "/connector-plugins/Absent/config", None),
        ("PUT", validate, sink),
        ("PUT", validate, sink | {"tasks.max": "x"}),
        *(("PUT", "/connectors/r/config", sink | settings) for settings in INVALID),
        ("POST", "/connectors", {"name": "other", "config": sink}),
        ("POST", "/connectors", {"name": "r", "config": sink | {"_comment": "x", "topic": "t", "task.max": "1"}}),
        ("POST", "/connectors", {"name": "r", "config": sink}),
        *(("GET", f"/connectors/r{path}", None) for path in reads),
        ("PUT", "/connectors/r/config", sink),
        ("PATCH", "/connectors/r/config", {"tasks.max": "1"}),
        ("POST", "/connectors/r/restart", None),
        ("POST", "/connectors/r/restart?includeTasks=true&onlyFailed=true", None),
        ("POST", "/connectors/r/tasks/0/restart", None),
        ("POST", "/connectors/r/tasks/7/restart", None),
        ("PUT", "/connectors/r/topics/reset", None),
        ("PATCH", "/connectors/r/offsets", offsets),
        ("DELETE", "/connectors/r/offsets", None),
        *(("PUT", f"/connectors/r/{action}", None) for action in ("pause", "resume", "stop")),
        ("DELETE", "/connectors/r", None),
        ("POST", "/connectors", {"name": "s", "config": sink | {"name": "s"}, "initial_state": "STOPPED"}),
        ("PATCH", "/connectors/s/offsets", {"offsets": []}),
        ("PATCH", "/connectors/s/offsets", offsets),
        ("GET", "/connectors/s/offsets", None),
        ("DELETE", "/connectors/s/offsets", None),
        ("PUT", "/admin/loggers/root", {"level": "WARN"}),
        ("GET", "/admin/loggers/root", None),
        ("GET", "/admin/loggers/absent", None),
    ]
    answers = {}
    for side, worker in workers.items():
        for method, path, body in requests:
            if path == "/connectors/r/status":
                wait_for("the task", lambda worker=worker: worker.task("r").get("state") == "RUNNING", TIMEOUT)
            answers.setdefault(side, []).append(worker.call(method, path, body))
    different = [
        (request, java, ours)
        for request, java, ours in zip(requests, *answers.values(), strict=True)
        if java[0] != ours[0] or missing(java[1], ours[1])
    ]
    assert not different, "\n".join(str(each)[:900] for each in different)


@pytest.mark.long
def test_every_bundled_plugin_has_all_its_settings(workers):
    def plugins(worker):
        listed = worker.call("GET", "/connector-plugins?connectorsOnly=false")[1]
        kinds = {"transformation", "predicate", "converter", "header_converter"}
        return {(each["class"], each["type"]) for each in listed if each["type"] in kinds}

    def defaults(worker, plugin):
        settings = worker.call("GET", f"/connector-plugins/{plugin}/config")[1]
        return {each["name"]: each["default_value"] for each in settings if each["name"] != "converter.type"}

    bundled = {plugin for plugin in plugins(workers["ours"]) if plugin[0].startswith("org.apache.")}
    assert bundled == plugins(workers["java"])
    for plugin in {plugin for plugin, _ in plugins(workers["java"])}:
        java, ours = (defaults(worker, plugin) for worker in workers.values())
        assert java.keys() <= ours.keys(), plugin
        assert all(ours[name] in (None, default) for name, default in java.items()), plugin
