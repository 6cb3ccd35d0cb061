"""Input saved by editors and spreadsheets gives the intended result, or an error that names the line."""

import json
import subprocess
import uuid

import pytest
from harness.processes import binary

ENCODINGS = [("utf-8-sig", "\r\n"), ("utf-16", "\r\n"), ("utf-8", "\r")]


@pytest.fixture
def run(bootstrap):
    def run_tool(line: str, stdin: bytes = b"", code: int = 0) -> subprocess.CompletedProcess:
        done = subprocess.run([binary(), *line.split(), "--bootstrap-server", bootstrap], input=stdin,
                              capture_output=True, timeout=120)
        assert done.returncode == code, done
        return done

    return run_tool


@pytest.fixture
def topic(run) -> str:
    name = f"input-{uuid.uuid4().hex}"
    run(f"kafka-topics --create --topic {name} --replica-assignment 1")
    return name


def values(run, topic: str, count: int) -> list[bytes]:
    line = f"kafka-console-consumer --topic {topic} --partition 0 --offset 0 --max-messages {count} --timeout-ms 30000"
    return run(line).stdout.split(b"\n")[:-1]


@pytest.mark.parametrize("encoding, newline", ENCODINGS)
def test_offsets_csv(run, topic, encoding, newline):
    run(f"produce {topic} a b c")
    rows = newline.join([f"input-a;{topic};0;1", f"input-b;{topic};0;2", f"other;{topic};0;3"])
    done = run("kafka-consumer-groups --reset-offsets --group input-a --group input-b --dry-run --export "
               "--from-file /dev/stdin", rows.encode(encoding))
    assert done.stdout.decode().split() == [f"input-a,{topic},0,1", f"input-b,{topic},0,2"]
    assert b'line 3: skipping group "other"' in done.stderr


@pytest.mark.parametrize("encoding, newline", ENCODINGS)
def test_json(run, topic, encoding, newline):
    run(f"produce {topic} a b c")
    document = {"partitions": [{"topic": topic, "partition": 0, "offset": 2, "replicas": [1]}]}
    text = json.dumps(document, indent=2).replace("\n", newline)
    for tool, result in (
        ("kafka-delete-records --offset-json-file", b"low_watermark: 2"),
        ("kafka-reassign-partitions --verify --preserve-throttles --reassignment-json-file", b"-0 is completed"),
        ("kafka-leader-election --election-type preferred --path-to-json-file", b"already elected"),
    ):
        assert result in run(f"{tool} /dev/stdin", text.encode(encoding)).stdout
        refused = run(f"{tool} /dev/stdin", text.replace('"topic"', "“topic”").encode(encoding), code=1)
        assert b"at line 4 " in refused.stdout + refused.stderr


def test_a_bad_row_resets_nothing(run, topic, compare):
    file = compare.file("offsets.csv", f"{topic},0,0\n{topic},1,1.2E+06\n")
    line = f"kafka-consumer-groups --reset-offsets --group {topic} --execute --from-file {file}"
    compare(line, hide=r"(?s)due to .*")
    assert b'line 2: offset "1.2E+06"' in run(line).stdout
    assert topic.encode() not in run("kafka-consumer-groups --list").stdout


def test_console_input(run, topic):
    producer = f"kafka-console-producer --topic {topic}"
    assert b"line 1 is UTF-16" in run(producer, "x\n".encode("utf-16"), code=1).stderr
    assert b"line 1 starts with a byte order mark" in run(producer, b"\xef\xbb\xbfa\r\nb\rc").stderr
    assert b"line 2 is not valid UTF-8" in run(producer, b"d\n\xe9\n").stderr
    assert b"(line 2)" in run(producer, b"f\n" + b"x" * 2_000_000).stderr
    assert values(run, topic, 6) == [b"\xef\xbb\xbfa", b"b", b"c", b"d", b"\xe9", b"f"]


def test_produce_delivers_the_lines_before_a_bad_one(run, topic):
    refused = run(f"produce {topic} --key-separator : --set linger.ms=5000", b"\xef\xbb\xbfk:a\nk:b\nc\nk:d", code=1)
    assert b"line 3" in refused.stderr
    records = map(json.loads, run(f"consume {topic} --output json").stdout.splitlines())
    assert [(record["key"], record["value"]) for record in records] == [("k", "a"), ("k", "b")]


def test_produce_skips_blank_lines_between_and_after_pairs(run, topic):
    run(f"produce {topic} --key-separator :", b"ann:1\r\n \r\nbob:\r\n\r\n")
    run(f"produce {topic}", b"\n")
    records = map(json.loads, run(f"consume {topic} --output json").stdout.splitlines())
    assert [(record["key"], record["value"]) for record in records] == [("ann", "1"), ("bob", ""), (None, "")]


def test_payload_file(run, topic):
    done = run(f"kafka-producer-perf-test --topic {topic} --num-records 2 --throughput -1 "
               r"--payload-file /dev/stdin --payload-delimiter \r\n", "a\r\na\r\n".encode("utf-16"))
    assert b"Number of messages read: 2\n" in done.stdout
    assert values(run, topic, 2) == [b"a", b"a"]
