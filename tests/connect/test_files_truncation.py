"""The file sink writes again what a truncation has deleted, also after it has committed those records."""

import gzip
import json
import os
import re
import shutil
import subprocess

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from records import append, expect_text, file_sink, wait_for_commit, write_pairs
from test_errors import TEXT

from harness.connect import write_properties
from harness.processes import wait_for

LONG = pytest.mark.long


class Sink:
    """Its transform renames the topic, so a record does not show where it comes from."""

    def __init__(self, make_worker, cluster, directory, topic):
        self.cluster, self.topic, self.out, self.count = cluster, topic, directory / "out", 0
        route = {"type": "RegexRouter", "regex": ".*", "replacement": "other"}
        self.connector = file_sink(topic, self.out) | TEXT | {"transforms": "r", "vltava.rotated.directory": "old"}
        self.connector |= {f"transforms.r.{key}": value for key, value in route.items()}
        self.worker = make_worker({"consumer.session.timeout.ms": 3000, "consumer.heartbeat.interval.ms": 200})
        self.worker.start(self.connector)
        (directory / "old").mkdir()

    def write(self, line):
        """Returns when the record is committed."""
        write_pairs(self.cluster, self.topic, [(None, line.encode())])
        self.count += 1
        wait_for_commit(self.worker, f"{self.topic}-sink", self.count)

    def copy(self, name):
        shutil.copyfile(self.out, self.out.parent / name)

    def skip_to(self, offset):
        """Leaves the connector stopped."""
        path, partition = f"/connectors/{self.topic}-sink", {"kafka_topic": self.topic, "kafka_partition": 0}
        self.worker.call("PUT", f"{path}/stop")
        write_pairs(self.cluster, self.topic, [(None, b"skipped")] * (offset - self.count))
        offsets = [{"partition": partition, "offset": {"kafka_offset": offset}}]
        assert self.worker.call("PATCH", f"{path}/offsets", {"offsets": offsets})[0] == 200
        self.count = offset

    def expect(self, text, gaps):
        """A further record shows that nothing else is repeated."""
        self.write("last")
        expect_text(self.out, text + "last\n")
        assert self.worker.task(f"{self.topic}-sink")["gaps"] == gaps


def test_an_idle_sink_restores_the_lines_after_a_copy(make_worker, cluster, tmp_path, name):
    sink = Sink(make_worker, cluster, tmp_path, name)
    sink.write("copied")
    sink.copy("out.1")
    sink.write("between")
    os.truncate(sink.out, 0)
    wait_for("the line", lambda: sink.out.stat().st_size, 20)
    assert sink.out.read_text() == "between\n"


@LONG
@pytest.mark.parametrize("when", ["down", "restarted", "refilled"])
def test_a_crash_between_a_copy_and_its_truncation_loses_nothing(make_worker, cluster, tmp_path, name, when):
    sink, copy = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{when}"), tmp_path / "old" / "out.1"
    sink.write("backed up")
    sink.copy("out.20260101")
    sink.write("copied")
    sink.copy(copy)
    sink.write("between")
    sink.worker.kill()
    if when == "restarted":
        sink.worker.start(sink.connector)
    copy.with_name("out.1.gz").write_bytes(gzip.compress(copy.read_bytes()))
    os.utime(copy.with_name("out.1.gz"), (copy.stat().st_mtime, copy.stat().st_mtime))
    copy.unlink()
    os.truncate(sink.out, 0)
    foreign = "of another writer\n" * 9 * (when == "refilled")
    append(sink.out, foreign)
    if when != "restarted":
        sink.worker.start(sink.connector)
    sink.expect(foreign + "between\n", gaps=0)
    sink.worker.stop()
    sink.worker.start(sink.connector)
    sink.expect(foreign + "between\nlast\n", gaps=0)


@LONG
def test_a_whole_copy_repeats_nothing(make_worker, cluster, tmp_path, name):
    sink = Sink(make_worker, cluster, tmp_path, name)
    sink.write("copied")
    sink.copy("out.1")
    os.truncate(sink.out, 0)
    sink.expect("", gaps=0)


@LONG
@pytest.mark.parametrize(("seconds", "text", "gaps"), [(0, "recent\n", 0), (61, "", 1)], ids=["soon", "later"])
def test_without_a_copy_only_recent_lines_are_repeated(make_worker, cluster, tmp_path, name, seconds, text, gaps):
    sink = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{seconds}")
    sink.write("recent")
    sink.worker.stop()
    os.truncate(sink.out, 0)
    time = sink.out.stat().st_mtime + seconds
    os.utime(sink.out, (time, time))
    sink.worker.start(sink.connector)
    sink.expect(text, gaps)


@LONG
def test_a_file_that_is_deleted_while_the_worker_is_down_starts_empty(make_worker, cluster, tmp_path, name):
    sink = Sink(make_worker, cluster, tmp_path, name)
    sink.write("discarded")
    sink.worker.stop()
    sink.out.unlink()
    sink.worker.start(sink.connector)
    sink.expect("", gaps=0)


@LONG
@pytest.mark.parametrize("when", ["stopped", "resumed"])
def test_a_repeat_does_not_undo_a_skip(make_worker, cluster, tmp_path, name, when):
    sink = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{when}")
    sink.write("before")
    sink.skip_to(4)
    if when == "stopped":
        os.truncate(sink.out, 0)
    sink.worker.call("PUT", f"/connectors/{sink.topic}-sink/resume")
    sink.write("after")
    if when == "resumed":
        os.truncate(sink.out, 0)
        expect_text(sink.out, "after\n")
    sink.expect("after\n", gaps=1)


@LONG
def test_a_file_that_is_emptied_regularly_gets_each_line_again_once(make_worker, cluster, tmp_path, name):
    sink = Sink(make_worker, cluster, tmp_path, name)
    sink.write("first")
    os.truncate(sink.out, 0)
    sink.write("second")
    expect_text(sink.out, "first\nsecond\n")
    sink.worker.stop()
    os.truncate(sink.out, 0)
    sink.worker.start(sink.connector)
    sink.expect("second\n", gaps=1)


@LONG
def test_a_line_of_a_deleted_topic_is_a_gap(make_worker, cluster, tmp_path, name):
    sink, admin = Sink(make_worker, cluster, tmp_path, name), AdminClient({"bootstrap.servers": cluster.bootstrap})
    sink.write("copied")
    sink.copy("out.1")
    sink.write("between")
    sink.worker.stop()
    (deleted,) = admin.delete_topics([name]).values()
    deleted.result()
    (created,) = admin.create_topics([NewTopic(name, 1, 1)]).values()
    created.result()
    write_pairs(cluster, name, [(None, b"new")] * 2)
    os.truncate(sink.out, 0)
    sink.worker.start(sink.connector)
    sink.expect("new\nnew\n", gaps=1)


@LONG
@pytest.mark.parametrize("reset", ["latest", "none"])
def test_a_repeat_begins_at_the_log_start(make_worker, cluster, tmp_path, name, reset):
    sink = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{reset}")
    sink.write("deleted")
    sink.write("retained")
    sink.worker.stop()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (deleted,) = admin.delete_records([TopicPartition(sink.topic, 0, 1)]).values()
    deleted.result()
    os.truncate(sink.out, 0)
    sink.worker.start(sink.connector | {"consumer.override.auto.offset.reset": reset})
    sink.expect("retained\n", gaps=1)


@LONG
@pytest.mark.parametrize("reset", ["latest", "none"])
def test_a_repeat_skips_nothing_if_the_log_start_is_unknown(make_worker, cluster, tmp_path, name, reset):
    """The topic's other partition has no leader, so the lookup of the log starts fails."""
    topic, admin = f"{name[:30]}-{reset}", AdminClient({"bootstrap.servers": cluster.bootstrap})
    first, second = cluster.brokers[:2]
    (created,) = admin.create_topics([NewTopic(topic, 1, replica_assignment=[[first.node_id]])]).values()
    created.result()
    sink = Sink(make_worker, cluster, tmp_path, topic)
    sink.write("deleted")
    sink.write("retained")
    sink.worker.stop()
    (grown,) = admin.create_partitions([NewPartitions(topic, 2, [[second.node_id]])]).values()
    grown.result()
    committed = ConsumerGroupTopicPartitions(f"connect-{topic}-sink", [TopicPartition(topic, 1, 0)])
    (altered,) = admin.alter_consumer_group_offsets([committed]).values()
    altered.result()
    (deleted,) = admin.delete_records([TopicPartition(topic, 0, 1)]).values()
    deleted.result()
    os.truncate(sink.out, 0)
    second.stop()
    try:
        sink.worker.start(sink.connector | {"consumer.override.auto.offset.reset": reset})
        expect_text(sink.out, "retained\n")
        task = sink.worker.task(f"{topic}-sink")
        assert (task["state"], task["gaps"]) == ("RUNNING", 1)
    finally:
        second.start()
        cluster.wait_ready()


@LONG
@pytest.mark.parametrize(("case", "text"), [("copied", "second\n"), ("emptied", "first\nsecond\n"), ("intact", "")])
def test_a_rename_does_not_hide_a_truncation(make_worker, cluster, tmp_path, name, case, text):
    sink = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{case}")
    sink.write("first")
    if case != "emptied":
        sink.copy("out.1")
    sink.write("second")
    sink.worker.stop()
    if case != "intact":
        os.truncate(sink.out, 0)
    sink.out.rename(tmp_path / "old" / "any name")
    sink.worker.start(sink.connector)
    sink.expect(text, gaps=0)


@LONG
def test_a_truncation_within_a_line_joins_no_lines(make_worker, cluster, tmp_path, name):
    sink = Sink(make_worker, cluster, tmp_path, name)
    sink.write("whole")
    os.truncate(sink.out, 2)
    sink.expect("wh\nwhole\n", gaps=0)


@LONG
@pytest.mark.parametrize("restored", [["out"], ["out", "offsets"]], ids=["file", "both"])
def test_a_restore_from_a_backup_loses_nothing(make_worker, cluster, tmp_path, name, restored):
    sink = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{len(restored)}")
    paths = [{"out": sink.out, "offsets": sink.worker.directory / "offsets"}[kind] for kind in restored]
    sink.write("saved")
    backup = {path: path.read_bytes() for path in paths}
    sink.write("later")
    sink.worker.stop()
    for path, content in backup.items():
        (tmp_path / "restored").write_bytes(content)
        (tmp_path / "restored").rename(path)
    sink.worker.start(sink.connector)
    sink.expect("saved\nlater\n", gaps=0)


@LONG
@pytest.mark.parametrize(("how", "text", "gaps"), [("renamed", "saved\nlater\n", 0), ("copied", "saved\nlater\n", 0),
                                                   ("foreign", "other\n", 1)], ids=["renamed", "copied", "foreign"])
def test_a_restore_under_a_running_sink(make_worker, cluster, tmp_path, name, how, text, gaps):
    sink, backup = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{how}"), tmp_path / "backup"
    sink.write("saved")
    backup.write_text("other\n" if how == "foreign" else "saved\n")
    sink.write("later")
    if how == "copied":
        os.truncate(sink.out, backup.stat().st_size)
    else:
        backup.rename(sink.out)
    sink.expect(text, gaps)


@LONG
@pytest.mark.parametrize("first", ["renamed", "copied", "identical"])
def test_an_idle_sink_completes_each_of_two_restores(make_worker, cluster, tmp_path, name, first):
    sink, backup = Sink(make_worker, cluster, tmp_path, f"{name[:30]}-{first}"), tmp_path / "backup"
    for line in "abc":
        sink.write(line)
    if first == "copied":
        os.truncate(sink.out, len("a\nb\n"))
    else:
        backup.write_text("a\nb\n" if first == "renamed" else "a\nb\nc\n")
        backup.rename(sink.out)
    expect_text(sink.out, "a\nb\nc\n")
    sink.write("d")
    os.truncate(sink.out, len("a\n"))
    sink.expect("a\nb\nc\nd\n", gaps=0)


@LONG
def test_a_header_from_the_rotation_is_neither_a_gap_nor_a_backup(make_worker, cluster, tmp_path, name):
    sink, new = Sink(make_worker, cluster, tmp_path, name), tmp_path / "new"
    sink.write("a")
    sink.out.rename(tmp_path / "out.1")
    new.write_text("header\n")
    new.rename(sink.out)
    sink.write("b")
    os.truncate(sink.out, 0)
    sink.expect("b\n", gaps=0)


@LONG
def test_a_restored_state_that_lacks_a_partition_is_a_gap(make_worker, cluster, tmp_path, name):
    sink, other = Sink(make_worker, cluster, tmp_path, name), f"{name}-other"
    sink.write("saved")
    sink.worker.stop()
    backup = {path: path.read_bytes() for path in (sink.out, sink.worker.directory / "offsets")}
    write_pairs(cluster, other, [(None, b"other")])
    both = sink.connector | {"topics": f"{name},{other}"}
    sink.worker.start(both)
    expect_text(sink.out, "saved\nother\n")
    sink.worker.stop()
    for path, content in backup.items():
        path.write_bytes(content)
    sink.worker.start(both)
    wait_for("the gap", lambda: sink.worker.task(f"{name}-sink")["gaps"] == 1)


@LONG
def test_a_redirected_standard_output_gets_each_record_once(make_worker, cluster, tmp_path, name):
    """The worker's log goes to the same file."""
    worker, connector = make_worker(), {"name": name, "connector.class": "FileStreamSink", "topics": name} | TEXT
    files = [str(write_properties(tmp_path / str(i), it)) for i, it in enumerate([worker.settings, connector])]
    (worker.directory / "worker.log").touch()
    for count in (1, 2):
        write_pairs(cluster, name, [(None, f"record {count}".encode())])
        with open(tmp_path / "out", "wb") as out:
            worker.process = subprocess.Popen(worker.command(files), env=worker.environment, stdout=out, stderr=out)
        wait_for("the worker", lambda: worker.call("GET", "/health")[0] == 200, 60)
        wait_for_commit(worker, name, count)
        worker.stop()
        assert re.findall(r"^record \d$", (tmp_path / "out").read_text(), re.MULTILINE) == [f"record {count}"]


@LONG
def test_a_deleted_sink_leaves_no_state(make_worker, cluster, tmp_path, name):
    sink = Sink(make_worker, cluster, tmp_path, name)
    sink.write("line")
    offsets = sink.worker.directory / "offsets"
    assert name in offsets.read_text()
    sink.worker.call("DELETE", f"/connectors/{name}-sink")
    assert name not in offsets.read_text()


@pytest.mark.parametrize("part", ["lost", pytest.param("sink", marks=LONG)])
def test_malformed_state_stops_the_sink_until_it_is_created_again(make_worker, cluster, tmp_path, part):
    sink, name = Sink(make_worker, cluster, tmp_path, f"malformed_{part}"), f"malformed_{part}-sink"
    sink.write("first")
    sink.worker.stop()
    file = sink.worker.directory / "offsets"
    stored = json.loads(file.read_text())
    stored[f"sink\t{name}"][0]["offset"][part] = "malformed"
    file.write_text(json.dumps(stored))
    sink.worker.start(sink.connector)
    assert "stored state is malformed" in sink.worker.wait_for_failure(name)["trace"]
    assert sink.worker.call("DELETE", f"/connectors/{name}")[0] == 204
    sink.worker.create(sink.connector)
    sink.expect("first\n", 0)
