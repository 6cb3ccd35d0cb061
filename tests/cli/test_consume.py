"""`vltava consume` shows the records that kcat shows, on plain, compacted and transactional topics."""

import json
import subprocess
from datetime import UTC, datetime

import pytest
import yaml
from confluent_kafka import Producer
from harness.processes import SHORT_REBALANCE_DELAY, Cluster, running, wait_for

from shell import DEADLINE, Shell

#: 2100-01-01T00:00:00Z. Transaction markers carry the present time, so no search by time finds one.
START = 4_102_444_800_000
PLACES = r"%p %o\n"
TOPICS = ["plain", "compacted", "transactional"]
CASES = [*((topic, "read_uncommitted") for topic in TOPICS), ("transactional", "read_committed")]


class Readers:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self.shell = Shell(bootstrap, "--timeout", "50")

    def ours(self, line, *more, code=0):
        done = subprocess.run([*self.shell.command(f"consume {line}"), *more], capture_output=True, timeout=DEADLINE)
        assert done.returncode == code, done
        return done.stderr.decode() if code else done.stdout

    def kcat(self, line, *more, isolation="read_uncommitted"):
        command = ["kcat", "-Cqe", "-b", self.bootstrap, "-X", "fetch.wait.max.ms=5", "-X",
                   f"isolation.level={isolation}", "-t", *line.split(), *more]
        return subprocess.check_output(command, timeout=DEADLINE)

    def our_places(self, line, isolation="read_uncommitted"):
        return places(self.ours(f"{line} --set isolation.level={isolation}", "--format", PLACES))

    def kcat_places(self, line, isolation="read_uncommitted"):
        return places(self.kcat(line, "-f", PLACES, isolation=isolation))

    def producer(self, **settings):
        return Producer({"bootstrap.servers": self.bootstrap, **settings})


def places(output):
    """The offsets of both partitions, in the order of their output."""
    pairs = [tuple(map(int, line.split())) for line in output.splitlines()]
    return [[offset for partition, offset in pairs if partition == index] for index in (0, 1)]


def write(producer, topic, numbers, key=str):
    """Every seventh record is older than its neighbors."""
    for number in numbers:
        timestamp = START + 1000 * (number - 20 if number % 7 == 6 else number)
        producer.produce(topic, f"value {number}", key(number), partition=number % 2, timestamp=timestamp)
    assert producer.flush(DEADLINE) == 0


@pytest.fixture(scope="module")
def readers(tmp_path_factory):
    settings = {"log_cleaner_backoff_ms": "100", "log_message_timestamp_after_max_ms": str(START)}
    with running(Cluster(tmp_path_factory.mktemp("consume"), 1, **settings, **SHORT_REBALANCE_DELAY)) as cluster:
        readers = Readers(cluster.bootstrap)
        readers.shell.run("topics create plain transactional odd growing trimmed --partitions 2")
        readers.shell.run("topics create compacted --partitions 2 --config cleanup.policy=compact "
                          "--config segment.ms=1 --config min.cleanable.dirty.ratio=0")
        producer = readers.producer()
        write(producer, "plain", range(100))
        write(producer, "compacted", range(1200), key=lambda number: str(number if number < 40 else number % 6))
        # These start new segments, so that the others are compacted.
        write(producer, "compacted", range(5000, 5002))
        wait_for("compaction", lambda: list(map(len, readers.kcat_places("compacted"))) == [21, 21], DEADLINE)

        transactional = readers.producer(**{"transactional.id": "consume", "transaction.timeout.ms": 900_000})
        transactional.init_transactions(DEADLINE)
        commit, abort = transactional.commit_transaction, transactional.abort_transaction
        for numbers, end in ((range(20), commit), (range(20, 40), abort), (range(40, 44), commit),
                             (range(44, 2044), abort), (range(2044, 2048), lambda _: None)):
            transactional.begin_transaction()
            write(transactional, "transactional", numbers)
            end(DEADLINE)

        every_control_character = "".join(map(chr, range(0xa1))) + "\u2028\ufffe"
        for key, value, headers in [(b"\xff", b"\x00\xfe\n", [("binary", b"\x80"), ("null", None), ("text", "ž")]),
                                    (None, None, []), (b"", b"", []), ("0xff", every_control_character, [])]:
            producer.produce("odd", value, key, partition=0, headers=headers, timestamp=START + 5)
        assert producer.flush(DEADLINE) == 0
        yield readers


@pytest.mark.parametrize(("topic", "isolation"), CASES)
def test_the_last_records_are_counted_without_gaps_markers_and_aborted_records(readers, topic, isolation):
    everything = readers.kcat_places(topic, isolation)
    assert min(map(len, everything)) >= 12 and readers.our_places(topic, isolation) == everything
    for count in (1, 3, 8, 5000):
        assert readers.our_places(f"{topic} --last {count}", isolation) == [shown[-count:] for shown in everything]
    assert readers.our_places(f"{topic} --last 0", isolation) == [[], []]
    before = [[offset for offset in shown if offset < 23] for shown in everything]
    assert readers.our_places(f"{topic} --last 4 --until 23", isolation) == [shown[-4:] for shown in before]
    assert readers.our_places(f"{topic} --from 5 --until 23 -p 1", isolation) == [[], [n for n in before[1] if n >= 5]]


@pytest.mark.parametrize(("topic", "isolation"), CASES)
def test_times_select_what_they_select_in_kcat(readers, topic, isolation):
    for first, last in ((0, 3600), (9, 32), (40, 44)):
        start, end = (datetime.fromtimestamp(START // 1000 + second, UTC) for second in (first, last))
        expected = readers.kcat_places(f"{topic} -o s@{START + first * 1000} -o e@{START + last * 1000}", isolation)
        # Compaction has removed the records of the last range.
        assert any(expected) != ((topic, first) == ("compacted", 40))
        assert readers.our_places(f"{topic} --from {start:%FT%T}Z --until {end.isoformat()}", isolation) == expected
    assert readers.our_places(f"{topic} --from 2200-01-01T00:00Z", isolation) == [[], []]


def test_an_aborted_record_does_not_start_the_range(readers):
    """The broker finds aborted record 31. kcat goes on with record 41 at offset 22, which is older than the time."""
    assert readers.our_places(f"transactional -p 1 --from @{START + 31_000}", "read_committed") == [[], [23]]


HIDDEN = "note: an open transaction hides the newest records of transactional-0, transactional-1;"


def test_committed_records_are_the_default_and_an_open_transaction_is_named(readers):
    assert places(readers.ours("transactional", "--format", PLACES)) == readers.kcat_places("transactional",
                                                                                            "read_committed")
    for options in ("", "--last 1", "--where a=b", "--from 1026", f"--from @{START + 2_046_000}", "--until 1027"):
        assert HIDDEN in readers.shell.run(f"consume transactional {options}").stderr, options
    for options in ("--max 1", "--until 1026", f"--until @{START + 40_000}", "--from end", f"--from @{START * 2}",
                    "--set isolation.level=read_uncommitted"):
        assert readers.shell.run(f"consume transactional {options}").stderr == "", options


@pytest.mark.long(except_ids=["--follow"])
@pytest.mark.parametrize("option", ["--follow", "--group waiting"])
def test_a_reader_without_an_end_says_that_it_waits_for_a_transaction(readers, option):
    with readers.shell.background(f"consume transactional {option}") as reader:
        assert reader.stderr.readline().startswith("note: an open transaction hides the newest records of ")


def queue(readers, name, topic):
    """A queue as an application makes it, with Kafka's default level."""
    readers.shell.run(f"configs set group {name} share.auto.offset.reset=earliest")
    return f"{topic} --queue {name}"


@pytest.mark.parametrize(("level", "option"),
                         [("read_committed", ""), ("read_uncommitted", "--set isolation.level=read_uncommitted")])
def test_a_queue_with_the_default_level_shows_what_kcat_shows(readers, level, option):
    expected = readers.kcat_places("transactional", level)
    line = f"{queue(readers, level, 'transactional')} {option} --max {sum(map(len, expected))}"
    assert places(readers.ours(line, "--format", PLACES)) == expected


def test_an_open_transaction_neither_blocks_a_queue_nor_uses_up_its_attempts(readers):
    readers.shell.run("topics create open --partitions 2")
    line = f"{queue(readers, 'open', 'open')} --values --max"
    readers.shell.run("configs set group open share.delivery.count.limit=2")
    producer = readers.producer(**{"transactional.id": "open"})
    producer.init_transactions(DEADLINE)
    producer.begin_transaction()
    write(producer, "open", range(0, 2000, 2))
    producer.abort_transaction(DEADLINE)
    producer.begin_transaction()
    write(producer, "open", [2000])
    for number in (1, 3, 5):
        write(readers.producer(), "open", [number])
        assert readers.ours(f"{line} 1") == f"value {number}\n".encode()
    producer.commit_transaction(DEADLINE)
    assert readers.ours(f"{line} 1") == b"value 2000\n"


def test_formats_and_values_are_kcats_bytes(readers):
    every_placeholder = r"%t|%p|%o|%T|%k|%K|%s|%S|%R|%h|%%\t\x41\r\n"
    assert readers.ours("odd", "--format", every_placeholder) == readers.kcat("odd", "-f", every_placeholder)
    assert readers.ours("odd --values") == readers.kcat("odd")
    assert readers.ours("plain --values -p 1 --last 2") == readers.kcat("plain -p 1 -o -2") == b"value 97\nvalue 99\n"


def test_json_and_yaml_give_back_every_byte(readers):
    def decode(text, encoding):
        return b"" if encoding is None else bytes.fromhex(text[2:]) if encoding == "hex" else text.encode()

    records = [json.loads(line) for line in readers.ours("odd --output json").splitlines()]
    assert yaml.safe_load(readers.ours("odd --output yaml")) == records
    decoded = [decode(record[field], record[f"{field}_encoding"]) for record in records for field in ("key", "value")]
    assert b"|".join([*decoded, b""]) == readers.kcat("odd", "-f", "%k|%s|")
    assert records[0]["header_encodings"] == [["utf8", "hex"], ["utf8", None], ["utf8", "utf8"]]
    assert (records[0]["topic"], records[0]["time"]) == ("odd", "2100-01-01T00:00:00.005Z")


def test_several_topics(readers):
    named = r"%t %p %o\n"
    expected = sorted(line for topic in TOPICS
                      for line in readers.kcat(topic, "-f", named, isolation="read_committed").splitlines())
    for options in ("plain", f"--group several --max {len(expected)}"):
        assert sorted(readers.ours(f"{' '.join(TOPICS)} {options}", "--format", named).splitlines()) == expected
    assert {line.split()[0] for line in readers.ours("plain odd --last 1").splitlines()} == {b"plain", b"odd"}
    assert readers.ours("a plain b", code=1) == "vltava: topic a does not exist\nvltava: topic b does not exist\n"


def test_following_from_the_last_records_and_from_the_future(readers):
    producer = readers.producer()
    write(producer, "growing", [0, 2])
    with (readers.shell.background("consume growing --values --follow --last 1") as last,
          readers.shell.background(f"consume growing --values --follow --from @{START + 8000}") as future):
        assert last.stdout.readline() == "value 2\n"
        write(producer, "growing", [4, 8])
        assert (last.stdout.readline(), future.stdout.readline()) == ("value 4\n", "value 8\n")


def test_an_offset_that_was_deleted_starts_at_the_first_record(readers, tmp_path):
    write(readers.producer(), "trimmed", range(0, 10, 2))
    file = tmp_path / "offsets.json"
    file.write_text(json.dumps({"version": 1, "partitions": [{"topic": "trimmed", "partition": 0, "offset": 3}]}))
    Shell(readers.bootstrap).run(f"kafka-delete-records --offset-json-file {file}")
    assert readers.our_places("trimmed --from 1") == readers.our_places("trimmed --last 4") == [[3, 4], []]


def test_every_command_takes_a_time_without_milliseconds(readers):
    shell, time = Shell(readers.bootstrap), "2100-01-01T00:00:10"
    assert shell.run(f"kafka-get-offsets --topic plain --time {time}").stdout == "plain:0:5\nplain:1:5\n"
    assert [row["new_offset"] for row in shell.rows(f"groups reset g --topic plain --to {time}Z")] == [5, 5]
    assert [row["offset"] for row in shell.rows(f"streams reset g --input-topic plain --to {time}Z")] == [5, 5]
    for group, line in {
        "a": "kafka-consumer-groups --reset-offsets --group a --topic plain --execute",
        "b": "kafka-streams-application-reset --application-id b --input-topics plain",
    }.items():
        shell.run(f"{line} --to-datetime {time}")
        assert [row["offset"] for row in shell.rows(f"groups describe {group}")] == [5, 5]


@pytest.mark.parametrize(("line", "code", "advice"), [
    ("-f %s", 1, "--format"), ("--from -5", 2, "--last 5"), ("--format json", 2, "--output json"),
    ("--group g --from 5", 1, "vltava groups reset"), ("--from 1h --until 2h", 1, "--until is before --from"),
])
def test_mistakes_get_advice(readers, line, code, advice):
    assert advice in readers.ours(f"plain {line}", code=code)


@pytest.mark.parametrize(("line", "code"), [
    ("consume plain --from", 0), ("consume plain --until", 0), ("groups reset placed --topic plain --to", 1),
    ("streams reset placed --input-topic plain --to", 1),
])
def test_a_timestamp_in_the_place_of_an_offset_gets_advice(readers, line, code):
    shell = Shell(readers.bootstrap)
    shell.run("groups reset placed --topic plain --to 50 --execute")
    assert "a Unix time is written @1738315800000" in shell.run(f"{line} 1738315800000", code).stderr
    assert "warning" not in shell.run(f"{line} 50").stderr
