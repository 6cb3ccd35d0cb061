"""The file sink writes again what a truncation has deleted, also after it has committed those records."""

import gzip
import os
import shutil

import pytest
from records import append, expect_text, file_sink, produce, wait_for_commit
from test_errors import TEXT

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
        produce(self.cluster, self.topic, [(None, line.encode())])
        self.count += 1
        wait_for_commit(self.worker, f"{self.topic}-sink", self.count)

    def copy(self, name):
        shutil.copyfile(self.out, self.out.parent / name)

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
