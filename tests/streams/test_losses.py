"""A record that cannot be processed is set aside or stops the instance, and every other loss is reported."""

import json
import random
import shutil
import signal
import time

import pytest
from conftest import SMALL, Topics
from confluent_kafka import TopicPartition
from confluent_kafka.admin import NewTopic

from harness.processes import SHORT_REBALANCE_DELAY, Cluster, wait_for

MINUTE = 60_000


def now_ms():
    return int(time.time() * 1000)


def wait_for_commit(topics, program, group, offsets):
    wait_for(f"{offsets}", lambda: program.assert_running() or topics.committed(group) == offsets, timeout=120)


@pytest.mark.parametrize("guarantee", ["at_least_once", "exactly_once_v2"])
def test_records_that_no_topic_accepts_stop_the_instance_or_become_dead_letters(topics, start, guarantee):
    name = f"poison-{guarantee}"
    topics.create(f"{name}-in", f"{name}-dead", partitions=1)
    output = NewTopic(f"{name}-out", 1, config={"max.message.bytes": "5000"})
    topics.admin.create_topics([output])[output.topic].result(60)
    topics.cluster.wait_in_sync(f"{name}-out")
    first = (now_ms() // MINUTE - 10) * MINUTE
    rng = random.Random(1)
    floats = [rng.uniform(-1, 1) * 10 ** rng.randrange(-20, 20) for _ in range(100)]
    readings = [
        ("nan", f"{first} 1.5"),
        ("nan", f"{first} NaN"),
        ("future", f"{now_ms() + 120 * MINUTE} 1"),
        ("large", f"{first} 1 {'x' * 600_000}"),
        ("large", f"{first} 2 {'x' * 600_000}"),
        ("nan", f"{first} 2.5"),
        ("large", f"{first} 3"),
        *(("floats", f"{first} {number!r}") for number in floats),
        *(("many", f"{first} {number!r}") for number in floats * 3),
        ("end", f"{first + MINUTE} 0"),
        ("late", f"{first} 1"),
    ]
    topics.write(f"{name}-in", [{"key": key, "value": value} for key, value in readings])

    def start_readings(**settings):
        return start("workloads", workload="readings", application_id=name, processing_guarantee=guarantee, **settings)

    failure = start_readings().failure()
    assert f"topic {name}-in, partition 0, offset 1: cannot encode a key or value: JSON cannot represent NaN" in failure
    assert topics.committed(name) == {f"{name}-in": 1}

    program = start_readings(errors_dead_letter_queue_topic_name=f"{name}-dead")
    wait_for_commit(topics, program, name, {f"{name}-in": len(readings)})
    program.stop()
    results = {record.key().decode(): json.loads(record.value()) for record in topics.read(f"{name}-out")}
    assert results == {"nan": [1.5, 2.5], "large": [1, 3], "floats": floats}
    late_offset = str(len(readings) - 1).encode()
    letters = [(record.value(), dict(record.headers())) for record in topics.read(f"{name}-dead")]
    assert [headers.get("__streams.errors.offset") for _, headers in letters] == [b"1", b"2", b"4", None, late_offset]
    assert [value.decode() for value, _ in letters[:3]] == [readings[offset][1] for offset in (1, 2, 4)]
    assert json.loads(letters[3][0]) == [[number, ""] for number in floats * 3]
    causes = [b"NaN", b"message.timestamp.after.max.ms is 3600000", b"max.request.size", b"max.message.bytes is 5000",
              b"is too late for readings"]
    for cause, (_, headers) in zip(causes, letters, strict=True):
        assert cause in headers["__streams.errors.message"]
    assert (f"warning: records that arrived after their grace period: 1; the first is the record of topic {name}-in, "
            f"partition 0, offset {len(readings) - 1}") in program.log.read_text()


def test_input_that_was_deleted_before_it_was_processed_is_reported(topics, start):
    topics.create("gap-in", "gap-out", partitions=1)

    def process(total):
        program = start("workloads", workload="readings", application_id="gap")
        wait_for_commit(topics, program, "gap", {"gap-in": total})
        program.stop()
        return program.log.read_text()

    reading = {"key": "key", "value": f"{now_ms()} 1"}
    topics.write("gap-in", [reading])
    assert process(1) == ""
    topics.write("gap-in", [reading] * 4)
    for deleted in topics.admin.delete_records([TopicPartition("gap-in", 0, 3)]).values():
        deleted.result(60)
    assert "offset 1 of gap-in-0 is out of range; the consumer continues at offset 3" in process(5)


def test_a_wall_clock_timer_survives_the_loss_of_local_state(topics, start, tmp_path):
    topics.create("alarms", "rung", partitions=1)

    def start_alarms():
        return start("workloads", workload="alarms", application_id="alarms", state_dir=tmp_path / "state",
                     processing_guarantee="exactly_once_v2")

    times = {"soon": now_ms() + 2000, "never": now_ms() + 600 * MINUTE}
    topics.write("alarms", [{"key": key, "value": str(at)} for key, at in times.items()])
    program = start_alarms()
    wait_for_commit(topics, program, "alarms", {"alarms": 2})
    program.stop()
    shutil.rmtree(tmp_path / "state")
    program = start_alarms()
    wait_for("the alarm", lambda: program.assert_running() or topics.read("rung"), timeout=120)
    assert now_ms() >= times["soon"]
    program.stop()
    assert [(record.key(), record.timestamp()[1]) for record in topics.read("rung")] == [(b"soon", times["soon"])]


def test_a_consumer_returns_to_where_a_truncated_log_diverges(start, tmp_path):
    """The broker returns to a copy of its directory, and writes other records beyond the consumer's position."""
    cluster = Cluster(tmp_path / "cluster", 1, **SMALL, **SHORT_REBALANCE_DELAY)
    try:
        topics, [broker] = Topics(cluster.start()), cluster.brokers
        topics.create("tail", partitions=1)
        topics.write("tail", [{"value": "kept"}])
        broker.pause()
        shutil.copytree(broker.data, tmp_path / "copy")
        broker.resume()
        topics.write("tail", [{"value": "lost"}] * 2)
        tail = start("workloads", workload="tail", bootstrap_servers=cluster.bootstrap)
        assert [tail.ask("") for _ in range(3)] == ["0 kept\n", "1 lost\n", "2 lost\n"]

        tail.process.send_signal(signal.SIGSTOP)
        broker.kill()
        shutil.rmtree(broker.data)
        shutil.move(tmp_path / "copy", broker.data)
        topics = Topics(cluster.start())
        topics.write("tail", [{"value": "new"}] * 3)
        tail.process.send_signal(signal.SIGCONT)
        for offset in (1, 2, 3):
            assert tail.ask("") == f"{offset} new\n"
        assert "the log of tail-0 was truncated at offset 1, below the consumer's position 3" in tail.log.read_text()
    finally:
        cluster.destroy()
