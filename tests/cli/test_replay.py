"""`produce --input json` writes back what `consume` exports, and `purge` deletes the oldest records."""

import json
import subprocess

import pytest
from harness.commands import run_vltava
from harness.topics import produce

from shell import DEADLINE, Shell

START = 1_700_000_000_000
RECORDS = [
    {"key": "k", "value": "plain", "headers": [("a", "1"), ("a", b"\xff\x00"), ("null", None), ("", "")]},
    {"key": b"\xff\xfe", "value": bytes(range(256))},
    {"key": "0xff", "value": "0x00", "headers": [("0x01", "0x02")]},
    {"key": "", "value": ""},
    {"key": "k", "value": None},
    {"key": None, "value": "\ufeffžluť 🐎\r\n\t\0\u2028\"\\ "},
    {"key": "null", "value": '{"n": 0.10000000000000000001,  "base64": "AA=="}'},
]


@pytest.fixture
def shell(bootstrap):
    return Shell(bootstrap)


@pytest.fixture
def new_topic(shell, request):
    def create(name, options="--partitions 3"):
        topic = f"{request.node.originalname[:40]}-{name}"
        shell.run(f"topics create {topic} -c retention.ms=-1 {options}")
        return topic

    return create


def replay(shell, line, lines, code=0):
    return run_vltava("produce", *line.split(), "--input", "json", *shell.options, input=lines, code=code)


def replay_file(shell, line, lines, file, code=0):
    file.write_text(lines)
    with file.open() as opened:
        return run_vltava("produce", *line.split(), "--input", "json", *shell.options, stdin=opened, code=code)


def json_lines(*records):
    return "".join(json.dumps({"key": "k", "value": "x", **record}) + "\n" for record in records)


def stored(bootstrap, topic, partition):
    """As kcat reads them. A length of -1 is null."""
    return subprocess.check_output(["kcat", "-Cqe", "-b", bootstrap, "-X", "fetch.wait.max.ms=5", "-t", topic,
                                    "-p", str(partition), "-f", r"%o %T %K %k %S %s %h\n"], timeout=DEADLINE)


def exported(shell, topic):
    return [json.loads(line) for line in shell.run(f"consume {topic} --output json").stdout.split("\n")[:-1]]


def test_exported_records_are_written_back_unchanged(shell, bootstrap, new_topic):
    source, copy, single = new_topic("source"), new_topic("copy"), new_topic("single", "--partitions 1")
    produce(bootstrap, source, ({**record, "partition": partition, "timestamp": START - index}
                                for index, record in enumerate(RECORDS) for partition in (0, 2)))
    lines = shell.run(f"consume {source} --output json").stdout
    assert replay(shell, copy, lines).stderr == ""
    for partition in range(3):
        assert stored(bootstrap, copy, partition) == stored(bootstrap, source, partition)
    assert len(exported(shell, copy)) == 2 * len(RECORDS)

    last = json.dumps({"partition": 2, "value": "x"})
    assert "--repartition" in replay(shell, single, last, code=1).stderr
    replay(shell, f"{single} --repartition", lines)
    assert len(exported(shell, single)) == 2 * len(RECORDS)
    assert "add --input json" in run_vltava("produce", single, *shell.options, input=lines).stderr


def test_extreme_timestamps_are_kept_and_replaced_ones_are_reported(shell, new_topic):
    kept = new_topic("kept", "--partitions 1 -c message.timestamp.after.max.ms=9223372036854775807")
    lines = "\n\n".join(json.dumps({"value": None, "timestamp": timestamp}) for timestamp in (0, -1, 2**62 + 1))
    replay(shell, kept, lines)
    assert [record["timestamp"] for record in exported(shell, kept)] == [0, -1, 2**62 + 1]
    stamped = new_topic("stamped", "--partitions 1 -c message.timestamp.type=LogAppendTime")
    assert "replaced the timestamps" in replay(shell, stamped, '{"value": "x", "timestamp": 5}').stderr


def test_records_that_retention_would_delete_are_refused(shell, tmp_path):
    lines = json_lines({"value": "new"}, {"value": "old", "timestamp": START})
    for topic, config in [("replay-compacted", "cleanup.policy=compact"),
                          ("replay-stamped", "message.timestamp.type=LogAppendTime")]:
        shell.run(f"topics create {topic} -c {config}")
        replay(shell, topic, lines)

    shell.run("topics create replay-expired --partitions 1")
    for topic in ("replay-expired", "replay-missing"):
        error = replay_file(shell, topic, lines, tmp_path / "f", code=1).stderr
        assert "line 2" in error and "--allow-destructive" in error and "nothing was written" in error, error
    assert "--allow-destructive" in replay(shell, "replay-missing", json_lines({"timestamp": START}), code=1).stderr
    assert "replay-missing" not in shell.run("topics list").stdout
    assert "earlier lines are written" in replay(shell, "replay-expired", lines, code=1).stderr
    replay(shell, "replay-expired --allow-destructive", lines)
    assert [record["value"] for record in exported(shell, "replay-expired")] == ["new", "new", "old"]


def test_a_file_that_exceeds_the_retention_size_is_refused(shell, tmp_path):
    shell.run("topics create replay-small --partitions 2 -c retention.bytes=1048576 -c segment.bytes=1048576")
    record = {"value": "x" * 500_000}
    for_one_partition = json_lines(*[record | {"partition": 1}] * 5)
    error = replay_file(shell, "replay-small", for_one_partition, tmp_path / "f", code=1).stderr
    assert "retention.bytes" in error and "nothing was written" in error, error
    replay_file(shell, "replay-small", json_lines(*[record] * 5), tmp_path / "f")


def test_a_wrong_line_is_named_and_those_before_it_are_written(shell, new_topic):
    topic = new_topic("t", "--partitions 1")
    mistakes = {
        "text": "one JSON object",
        '[{"value": "x"}]': "one JSON object",
        '{"key": "k"}': "for a tombstone, set it to null",
        '{"value": "x", "vaule": "y"}': '"vaule" is not a field',
        '{"value": {"id": 1}}': "expected a string or null",
        '{"value": "0xf", "value_encoding": "hex"}': "pairs of hexadecimal digits",
        '{"value": {"id": 1}, "value_encoding": "avro"}': "--raw",
        '{"value": "x", "timestamp": 1.5}': "whole number",
        '{"value": "x", "headers": {"a": "b"}}': "list of pairs",
    }
    for line, cause in mistakes.items():
        error = replay(shell, topic, f'{{"value": "before"}}\n{line}\n{{"value": "after"}}\n', code=1).stderr
        assert "line 2" in error and cause in error, error
    assert [record["value"] for record in exported(shell, topic)] == ["before"] * len(mistakes)


def test_a_new_topic_gets_the_partitions_of_its_records(shell, tmp_path):
    partitions = [0, 0, 4, 6]
    lines = json_lines(*({"partition": partition} for partition in partitions))
    assert "line 5" in replay_file(shell, "replay-wrong", lines + "text", tmp_path / "f", code=1).stderr
    assert "replay-wrong" not in shell.run("topics list").stdout
    replay(shell, "replay-piped", lines)
    replay_file(shell, "replay-read", lines, tmp_path / "f")
    for topic in ("replay-piped", "replay-read"):
        assert sorted(record["partition"] for record in exported(shell, topic)) == partitions


@pytest.mark.long
def test_a_rejected_record_stops_a_file_before_its_first_line_and_a_pipe_at_its_own(shell, new_topic, tmp_path):
    topic = new_topic("t", "--partitions 1 -c cleanup.policy=compact -c max.message.bytes=2000 "
                           "-c message.timestamp.before.max.ms=3600000")
    rejected = [({"partition": 1}, "--repartition"), ({"value": "x" * 2000}, "max.message.bytes is 2000"),
                ({"key": None}, "has no key"), ({"timestamp": START}, "before.max.ms"),
                ({"timestamp": 2**62}, "after.max.ms")]
    for record, cause in rejected:
        lines = json_lines({"value": "before"}, record, {"value": "after"})
        error = replay_file(shell, topic, lines, tmp_path / "f", code=1).stderr
        assert "line 2" in error and cause in error and "nothing was written" in error, error
        error = replay(shell, topic, lines, code=1).stderr
        assert "line 2" in error and cause in error and "earlier lines are written" in error, error
    assert [record["value"] for record in exported(shell, topic)] == ["before"] * len(rejected)


@pytest.mark.long
def test_only_the_topic_limits_the_size_of_a_record(shell, new_topic):
    topic = new_topic("t", "--partitions 1 -c max.message.bytes=1200000")
    # The batch's header, the record's fields and the key take 75 bytes.
    largest = 1_200_000 - 75
    replay(shell, topic, json_lines({"value": "x" * largest}))
    too_large = json_lines({"value": "x" * (largest + 1)})
    assert "takes 1200001 bytes" in replay(shell, topic, too_large, code=1).stderr
    replay(shell, f"{topic} --set compression.type=zstd", too_large)
    assert shell.run(f"consume {topic} --format %V,").stdout == f"{largest},{largest + 1},"


def test_purge_previews_and_then_deletes_only_what_was_chosen(shell, bootstrap, new_topic):
    topic = new_topic("t", "--partitions 2")
    produce(bootstrap, topic, ({"value": "x", "partition": partition, "timestamp": START + index * 1000}
                               for index in range(10) for partition in (0, 1)))

    def starts():
        lines = shell.run(f"kafka-get-offsets --topic {topic} --time earliest").stdout.split()
        return [int(line.split(":")[-1]) for line in lines]

    preview = shell.rows(f"purge {topic}")
    assert [(row["new_start_offset"], row["deleted"], row["left"]) for row in preview] == [(10, 10, 0)] * 2
    for options, cause in [("--before 11", "between 0 and 10"), ("-p 2", "partitions 0 to 1, not 2"),
                           ("--before +1", "no sign"), ("--before -1", "expected"),
                           ("--before 2099-01-01T00:00Z", "in the future"), ("--before 1,440m", "expected")]:
        done = shell.run(f"purge {topic} {options} --execute", code=None)
        assert done.returncode != 0 and cause in done.stderr, done
    assert starts() == [0, 0]
    shell.run(f"purge {topic} -p 1 --before 4 --execute")
    assert starts() == [0, 4]
    shell.run(f"purge {topic} --before 2023-11-14T22:13:22Z --execute")
    assert starts() == [2, 4]
    shell.run(f"purge {topic} --execute")
    assert starts() == [10, 10]
    assert "no such records" in shell.run(f"purge {topic} --execute").stderr


def test_purge_refuses_compacted_and_missing_topics(shell, new_topic):
    topic = new_topic("t", "--partitions 1 -c cleanup.policy=compact")
    shell.run(f"produce {topic} x --key k")
    assert "cleanup.policy must include delete" in shell.run(f"purge {topic} --execute", code=1).stderr
    assert "cannot purge absent" in shell.run("purge absent --execute", code=1).stderr
