"""Kafka's own dump tool reads what a broker has written: segments of every codec, indexes, a compacted log, the groups' offsets and
the producers' snapshots. Our `kafka-dump-log` prints the same."""

import os
import re
import shutil
from pathlib import Path

import pytest
from conftest import KafkaTools
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from harness.commands import run_vltava
from harness.processes import Cluster, wait_for
from harness.topics import produce

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
RECORDS = 3000
KEYS = 50
GROUP = "dumped"
KAFKAS = "org.apache.kafka.tools.DumpLogSegments"

#: What the tool says of indexes that do not fit their log, and of batches that are not whole.
COMPLAINTS = re.compile(r"(?i)mismatch|non-consecutive|out of order|isvalid: false|corrupt|exception|error")


@pytest.fixture(scope="module")
def log_dir(tmp_path_factory) -> Path:
    """The directory of a broker that has written all this and ended in order."""
    cluster = Cluster(tmp_path_factory.mktemp("dumped"), 1, log_segment_bytes=str(1 << 20), log_cleaner_backoff_ms="200",
                      offsets_topic_num_partitions="1", transaction_state_log_num_partitions="1")
    try:
        cluster.start()
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        topics = [NewTopic(name, 1, 1) for name in (*CODECS, "transactional")]
        compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "segment.bytes": str(1 << 20)}
        topics.append(NewTopic("compacted", 1, 1, config=compacted))
        for created in admin.create_topics(topics, operation_timeout=20).values():
            created.result(30)
        for codec in CODECS:
            fill(cluster, codec, codec, lambda number: str(number))
        data = cluster.brokers[0].data
        fill(cluster, "compacted", "none", lambda number: str(number % KEYS))
        wait_for("the log to be compacted", lambda: sum(map(size, logs(data / "compacted-0"))) < RECORDS * 500, 60)
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": GROUP})
        consumer.commit(offsets=[TopicPartition("none", 0, 1234)], asynchronous=False)
        consumer.close()
        transact(cluster)
        cluster.brokers[0].stop()
        yield data
    finally:
        cluster.destroy()


def fill(cluster: Cluster, topic: str, codec: str, key) -> None:
    # Of which half can be compressed away: clients leave alone what cannot be.
    records = ({"key": key(number), "value": os.urandom(500).hex()} for number in range(RECORDS))
    produce(cluster, topic, records, compression_type=codec, batch_size=20_000, linger_ms=5)


def transact(cluster: Cluster) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "dumped", "retry.backoff.ms": 10})
    producer.init_transactions(60)
    for end in (producer.commit_transaction, producer.abort_transaction):
        producer.begin_transaction()
        producer.produce("transactional", "žluť", headers=[("a", "1"), ("b", None)], partition=0)
        producer.produce("transactional", None, key=b"\0\0\0\7", partition=0)
        assert producer.flush(60) == 0
        end(60)


def size(path: Path) -> int:
    return path.stat().st_size


def logs(directory: Path) -> list[Path]:
    return sorted(directory.glob("*.log"))


def compared(tools: KafkaTools, files: list[Path], *options: str) -> tuple[int, str]:
    """The exit code and the output, on which both tools must agree."""
    assert files
    arguments = ["--files", ",".join(map(str, files)), *options]
    code, out = tools.run_class(KAFKAS, arguments)
    ours = run_vltava("kafka-dump-log", *arguments, code=code)
    for our_line, line in zip(ours.stdout.splitlines(), out.splitlines()):
        assert our_line == line
    assert len(ours.stdout) == len(out)
    return code, out


def dump(tools: KafkaTools, files: list[Path], *options: str) -> str:
    code, out = compared(tools, files, *options)
    assert code == 0, out
    complaint = COMPLAINTS.search(re.sub(r"payload: .*", "", out))
    assert not complaint, out[max(0, complaint.start() - 300):complaint.end() + 300]
    return out


@pytest.mark.long
@pytest.mark.parametrize("codec", CODECS)
def test_segments_of_every_codec(kafka_tools, log_dir, codec):
    files = logs(log_dir / f"{codec}-0")
    assert len(files) > 1
    out = dump(kafka_tools, files, "--print-data-log", "--skip-record-metadata")
    assert out.count("payload: ") == RECORDS
    assert f"compresscodec: {codec}" in out
    assert "isvalid: true" in out


@pytest.mark.parametrize("topic", [*CODECS, "compacted"])
def test_indexes_agree_with_their_logs(kafka_tools, log_dir, topic):
    directory = log_dir / f"{topic}-0"
    for suffix in ("index", "timeindex"):
        files = sorted(directory.glob(f"*.{suffix}"))
        assert max(map(size, files)) > 0
        dump(kafka_tools, files, "--verify-index-only")
    dump(kafka_tools, sorted(directory.glob("*.index")), "--index-sanity-check")


def test_a_compacted_log_keeps_the_last_record_of_each_key(kafka_tools, log_dir):
    out = dump(kafka_tools, logs(log_dir / "compacted-0"), "--print-data-log")
    offsets = [int(offset) for offset in re.findall(r"^\| offset: (\d+)", out, re.MULTILINE)]
    assert offsets == sorted(set(offsets))
    assert set(range(RECORDS - KEYS, RECORDS)) <= set(offsets)
    assert len(offsets) < RECORDS


def test_committed_offsets(kafka_tools, log_dir):
    out = dump(kafka_tools, logs(log_dir / "__consumer_offsets-0"), "--offsets-decoder")
    commit = next(line for line in out.splitlines() if GROUP in line and "1234" in line)
    assert '"topic":"none"' in commit.replace(" ", "")


def test_snapshots_of_producers(kafka_tools, log_dir):
    out = dump(kafka_tools, sorted((log_dir / "none-0").glob("*.snapshot")))
    assert re.search(r"producerId: \d+ producerEpoch: 0 .*lastSequence: \d+", out), out


@pytest.mark.parametrize("options", [
    "", "--deep-iteration", "--print-data-log", "--print-data-log --skip-record-metadata", "--max-bytes 200",
    "--deep-iteration --skip-record-metadata", "--key-decoder-class org.apache.kafka.tools.api.IntegerDecoder",
])
def test_every_file_of_a_transactional_log(kafka_tools, log_dir, options):
    files = sorted((log_dir / "transactional-0").glob("0*"))
    assert "isTransactional: true" in dump(kafka_tools, files, *options.split())


def test_entries_of_indexes_and_states_of_transactions(kafka_tools, log_dir):
    assert "timestamp: " in dump(kafka_tools, sorted((log_dir / "zstd-0").glob("*index")))
    assert "firstOffset: 3" in dump(kafka_tools, sorted((log_dir / "transactional-0").glob("*.txnindex")))
    states = dump(kafka_tools, logs(log_dir / "__transaction_state-0"), "--transaction-log-decoder")
    assert '"transactionalId":"dumped"' in states


def test_damaged_and_missing_files(kafka_tools, log_dir, tmp_path):
    segment = Path(shutil.copy(logs(log_dir / "transactional-0")[0], tmp_path))
    content = bytearray(segment.read_bytes())
    content[70] ^= 1
    segment.write_bytes(content[:-5])
    code, out = compared(kafka_tools, [segment])
    assert code == 0 and "isvalid: false" in out and "invalid bytes at the end" in out
    # Every file of a partition, as a shell lists them.
    (tmp_path / "leader-epoch-checkpoint").write_text("0\n0\n")
    assert compared(kafka_tools, [tmp_path / "leader-epoch-checkpoint", segment])[0] == 0
    missing = run_vltava("kafka-dump-log", "--files", tmp_path / "1.log", code=1)
    assert "cannot read" in missing.stderr
    assert "is not supported" in run_vltava("kafka-dump-log", "--files", segment, "--cluster-metadata-decoder", code=1).stderr
