"""Windows and joins give the results of Kafka Streams on the same seeded, out-of-order input."""

import random
import shutil
import time
from collections import defaultdict
from pathlib import Path

import pytest

from harness.kafka import QUICK_START_JVM, java_command
from harness.processes import wait_for

RECORDS = 1500
KEYS = [f"key-{index}" for index in range(8)]
WINDOWS = ["tumbling", "hopping", "session"]
JOINS = ["join", "table-join", "left-join"]
INPUTS = ["events", "left", "right", "clicks", "profiles"]
START_MS = (int(time.time()) // 3600 - 1) * 3_600_000


def generate(rng, topic):
    """Times lie on a grid, so that many fall on a window's bounds. A fifth are up to 12 s out of order.

    The inputs of a join never have equal times, because Kafka Streams does not define their order then.
    """
    shift = 250 if topic in ("right", "profiles") else 0
    for index in range(RECORDS):
        delay = rng.randrange(24) if rng.random() < 0.2 else 0
        value = None if topic == "profiles" and rng.random() < 0.2 else f"{topic[0]}{index},"
        yield {"key": rng.choice(KEYS), "value": value, "timestamp": START_MS + (index - delay) * 500 + shift}


def by_key(topics, topic):
    """Each key's values in order, with their timestamps. Tombstones are compared without theirs."""
    results = defaultdict(list)
    for record in topics.read(topic):
        results[record.key().decode()].append(record.value() and (record.value().decode(), record.timestamp()[1]))
    return dict(results)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_windows_and_joins_match_kafka_streams(topics, start, tmp_path, request):
    outputs = JOINS + [f"{kind}-{form}" for kind in WINDOWS for form in ("changes", "final")]
    topics.create(*INPUTS)
    topics.create(*(f"{system}-{name}" for system in ("java", "rust") for name in outputs), partitions=1)
    rng = random.Random(request.config.getoption("seed"))
    inputs = {topic: list(generate(rng, topic)) for topic in INPUTS}
    end_ms = START_MS + RECORDS * 500 + 60_000
    inputs["events"] += [{"key": "end", "value": "end", "timestamp": end_ms, "partition": index} for index in (0, 1)]

    def wait_until_processed(group, program):
        def is_done():
            program.assert_running()
            return topics.committed(group) == {topic: len(records) for topic, records in inputs.items()}

        wait_for(f"the {group} application", is_done, timeout=600, interval=0.3)

    def start_rust():
        # The smallest budget moves the state into the file many times.
        return start("workloads", workload="parity", application_id="rust", state_dir=tmp_path / "rust",
                     memory_budget_bytes=1 << 20)

    # The library loses its local state halfway through the windows' input, and must restore it with its stream time.
    events, inputs["events"] = inputs["events"], inputs["events"][:RECORDS // 2]
    for topic, records in inputs.items():
        topics.write(topic, records)
    rust = start_rust()
    wait_until_processed("rust", rust)
    rust.stop()
    shutil.rmtree(tmp_path / "rust")
    topics.write("events", events[RECORDS // 2:])
    inputs["events"] = events
    rust = start_rust()
    java = start(java_command(str(Path(__file__).with_name("Parity.java")), topics.cluster.bootstrap, str(tmp_path),
                              jvm_options=[*QUICK_START_JVM, f"-Djava.io.tmpdir={tmp_path}"]))
    wait_until_processed("rust", rust)
    rust.stop()
    wait_until_processed("java", java)
    java.kill()

    expected = {name: by_key(topics, f"java-{name}") for name in outputs}
    # For a record inside a session, Kafka Streams deletes the session and writes it again. The library only writes it.
    expected["session-changes"] = {key: [*filter(None, updates[:-1]), updates[-1]]
                                   for key, updates in expected["session-changes"].items()}
    expected["session-final"] = {key: updates[-1:] for key, updates in expected["session-changes"].items()
                                 if updates[-1] and not key.startswith("end@")}
    for name in outputs:
        assert sum(map(len, expected[name].values())) > 100, name
        assert by_key(topics, f"rust-{name}") == expected[name], name
    counted = sum(int(count) for [(count, _)] in expected["tumbling-final"].values())
    assert 0.8 * RECORDS < counted < RECORDS, "some records must come after their grace period"
