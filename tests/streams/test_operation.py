"""Word count with bad input, the checks at the start, and a reset for reprocessing."""

import struct
import subprocess

import pytest

from harness.examples import ROOT
from harness.kafka import java_command
from harness.processes import binary, wait_for

INPUT, OUTPUT = "streams-plaintext-input", "streams-wordcount-output"


def run(*command):
    return subprocess.run(command, capture_output=True, text=True, timeout=180, check=False)


def test_the_manual_shows_word_count_in_twenty_lines():
    source = (ROOT / "crates/streams/examples/word_count.rs").read_text()
    assert source in (ROOT / "docs/develop/streams.md").read_text()
    assert len(source.splitlines()) <= 20


@pytest.mark.long
def test_word_count_stops_at_a_bad_record_sets_it_aside_and_reprocesses_after_a_reset(topics, start):
    assert f"the input topic {INPUT} does not exist" in start("word_count").failure()
    topics.create(INPUT, OUTPUT, "dead", partitions=1)
    lines = (b"All streams lead to Kafka", b"\xff\xfe", b"hello kafka streams")
    topics.write(INPUT, [{"value": line} for line in lines])
    assert f"topic {INPUT}, partition 0, offset 1: invalid value" in start("word_count").failure()
    assert topics.committed("word-count")[INPUT] == 1

    def count(total):
        program = start("word_count", errors_dead_letter_queue_topic_name="dead", repartition_purge_interval_ms=100)
        wait_for("the counts", lambda: program.assert_running() or len(topics.read(OUTPUT)) >= total, timeout=120)
        counts = [(record.key().decode(), *struct.unpack(">q", record.value())) for record in topics.read(OUTPUT)]
        return program, counts[total - 8:]

    expected = [("all", 1), ("streams", 1), ("lead", 1), ("to", 1), ("kafka", 1), ("hello", 1), ("kafka", 2),
                ("streams", 2)]
    program, counts = count(8)
    assert counts == expected
    [dead] = topics.read("dead")
    assert (dead.value(), dict(dead.headers())["__streams.errors.offset"]) == (b"\xff\xfe", b"1")
    bootstrap = topics.cluster.bootstrap
    offsets = [binary(), "kafka-get-offsets", "--bootstrap-server", bootstrap, "--topic",
               "word-count-counts-repartition", "--time"]
    end = run(*offsets, "latest").stdout
    assert int(end.rpartition(":")[2]) > 8, "eight words, and the markers of their transactions"
    wait_for("the purge", lambda: run(*offsets, "earliest").stdout == end, timeout=60)

    reset = [binary(), "streams", "reset", "-b", bootstrap, "--timeout", "60", "word-count"]
    assert "word-count is still active" in run(*reset, "--execute").stderr
    program.stop()
    internal = {"word-count-counts-changelog", "word-count-counts-repartition"}
    options = ["--bootstrap-server", bootstrap, "--application-id", "word-count", "--input-topics", INPUT]
    ours = run(binary(), "kafka-streams-application-reset", *options, "--dry-run")
    theirs = run(*java_command("org.apache.kafka.tools.StreamsResetter", *options, "--dry-run"))

    def words(output):
        """Kafka lists topics in the order of a hash set."""
        return [sorted(line.translate(str.maketrans("[],", "   ")).split()) for line in output.stdout.splitlines()]

    assert (ours.returncode, words(ours)) == (theirs.returncode, words(theirs)), theirs.stderr
    assert "nothing is changed without --execute" in run(*reset).stderr
    assert internal <= topics.names() and topics.committed("word-count")[INPUT] == 3

    # The state file stays, and must not be used with the new changelog.
    for round_, command in enumerate([[*reset, "--execute"], [binary(), "kafka-streams-application-reset", *options]]):
        assert run(*command).returncode == 0
        wait_for("the deletion", lambda: not internal & topics.names())
        program, counts = count(16 + 8 * round_)
        assert counts == expected
        program.stop()
