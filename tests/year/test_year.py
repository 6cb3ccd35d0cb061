"""Three brokers with default timers live through YEAR_WEEKS weeks of faked time.

The weeks take turns: the brokers run around the clock, are stopped each night, or sleep each night. Each week
ends with an inspection and a rolling restart.
One broker runs through the last quarter, so that no restart hides a leak.
"""

import json
import os
import random
import re
import statistics
import time
from contextlib import suppress
from pathlib import Path

import pytest
from applications import EVENTS, HISTORY, ROWS, SCRATCH_DAYS, TABLE, TIERED, TIERED_DAYS, TOPICS, Applications

from harness import damage, doctor, log_files
from harness.certificates import Authority
from harness.commands import run_vltava, vltava
from harness.object_store import FileStore
from harness.processes import REPLICATED, wait_for
from harness.skipping_clock import HOUR, since_success
from harness.topics import consume, create_topic, produce

WEEKS = int(os.environ.get("YEAR_WEEKS", "3"))
ARCHIVE = "archive"

#: A segment is closed after seven days, and the grace period of objects is as long.
WEEK = 7

#: Of the median in the last quarter of the year, above that in the second.
MAX_GROWTH = 1.2

#: The log grows for months between two purges, so its peaks in the two halves of the year are compared.
METADATA = "metadata, KiB"

#: A new process needs weeks to start all its threads, so this is compared within the quarter without a restart.
ANONYMOUS, MAX_ANONYMOUS_GROWTH = "memory without code, KiB", 1.1

SLOW_JOBS = {"backup", "bucket-sweep", "compaction", "metadata-trimming", "offset-expiry", "retention", "scrub",
             "segment-merges", "set-aside", "tiered-retention", "transactional-id-expiry", "uploads"}
INJECTED = r"certificate CN=node|corrupt|has set-aside data"


class Life:
    def __init__(self, new_cluster, clock, directory):
        self.clock, self.day, self.random = clock, 0, random.Random(1)
        self.authority, self.key_store = Authority(directory / "tls", days=400), directory / "node.pem"
        self.renew_certificate()
        self.store = FileStore(directory / "bucket")
        tls = {**self.authority.settings(), "ssl.keystore.type": "PEM", "ssl.keystore.location": str(self.key_store),
               "ssl.client.auth": "required", "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"}
        self.cluster = new_cluster(**REPLICATED, **tls, **self.store.settings, vltava_backup_enable="true").start()
        self.applications = Applications(self.cluster, clock)
        create_topic(self.cluster, ARCHIVE, retention_ms="-1", segment_bytes="1048576")
        self.archived = [self.random.randbytes(100_000) for _ in range(25)]
        produce(self.cluster, ARCHIVE, [{"value": value} for value in self.archived], batch_num_messages=1)
        #: The corrupt segments, with their contents and the day of the damage.
        self.rotten = {}
        self.logged_lines = 0

    def renew_certificate(self):
        new = self.key_store.with_suffix(".new")
        new.write_bytes(self.authority.issue(f"node-{self.day}", "/CN=node", days=16).key_store().read_bytes())
        new.replace(self.key_store)
        self.certificate_ends = self.day + 16

    def live_a_day(self, night):
        self.applications.work(self.day)
        # Each week's inspection takes the first two hours of the next.
        hours = 8 if self.day and self.day % WEEK == 0 else 10
        # Midnight may part three of the four notes. A later day's upload makes their merge due.
        for _ in range({2: 4, 4: 1}.get(self.day % WEEK, 0)):
            self.applications.note(self.day)
            self.clock.run(self.cluster.brokers, HOUR)
            self.clock.run(self.cluster.brokers, HOUR)
            hours -= 2
        self.clock.run(self.cluster.brokers, hours * HOUR)
        if night == "running":
            self.clock.run(self.cluster.brokers, 14 * HOUR)
        elif night == "stopped":
            self.cluster.stop()
            self.clock.sleep(14 * HOUR)
            self.cluster.start()
        else:
            self.clock.sleep(14 * HOUR)
        self.day += 1

    def rot(self):
        directory = log_files.partition_directory(self.random.choice(self.cluster.brokers), ARCHIVE, 0)
        segment = min(directory.glob("*.log"))
        damage.corrupt(segment)
        self.rotten[segment] = segment.read_bytes(), self.day

    def check_repairs(self):
        """The next round of the scrub is at most a week away."""
        for segment, (contents, day) in list(self.rotten.items()):
            if self.day - day > WEEK:
                wait_for("the repair", lambda: segment.exists() and segment.read_bytes() != contents)  # noqa: B023
                self.cluster.wait_in_sync(ARCHIVE)
                del self.rotten[segment]

    def check_findings(self):
        found = [it for it in doctor.findings(self.cluster.bootstrap) if re.search(doctor.ANY_FAULT, it)]
        warnings = [it for it in found if re.search("certificate CN=node of node . expires", it)]
        assert len(warnings) == (3 if self.certificate_ends - self.day < 16 / 7 else 0), found
        if not all(re.search(INJECTED, it) for it in found):
            doctor.wait_cleared(self.cluster, rf"{doctor.ANY_FAULT}(?!.*({INJECTED}))")
        if warnings:
            self.renew_certificate()
            doctor.wait_cleared(self.cluster, "certificate")

    def check_records(self):
        for topic, kept_days in ((EVENTS, WEEK), (TIERED, TIERED_DAYS), (TABLE, 0)):
            written = self.applications.written[topic]
            found = {record.offset(): (record.key(), record.value()) for record in consume(self.cluster, topic)}
            assert found == {offset: written[offset][1:] for offset in found}, topic
            due = {offset for offset, record in written.items() if self.day - record.day < kept_days}
            assert due <= found.keys(), topic
            if topic == TABLE:
                latest = {key: value for _, key, value in written.values()}
                assert {key: value for key, value in dict(found.values()).items() if value} == {
                    key: value for key, value in latest.items() if value}
                assert len(found) <= (ROWS + 2) * (2 * WEEK + 4), "compaction"
            else:
                assert self.day - written[min(found)].day <= kept_days + WEEK + 2, f"retention of {topic}"

    def check_archive(self):
        """Not while a segment is corrupt, because the scrub must be what finds that."""
        assert [record.value() for record in consume(self.cluster, ARCHIVE)] == self.archived

    def check_expiry(self):
        def days(prefix, *command):
            return [int(day) for day in re.findall(rf"{prefix}-(\d+)", vltava(self.cluster, *command))]

        tool = ("--bootstrap-server", self.cluster.bootstrap)
        recent = set(range(max(0, self.day - WEEK + 1), self.day))
        allowed = recent | {self.day - WEEK, self.day - WEEK - 1}
        assert recent <= set(days("report", "kafka-consumer-groups", "--list")) <= allowed
        listed = re.findall(r"batch-(\d+)", run_vltava("kafka-transactions", *tool, "list").stdout)
        assert recent <= set(map(int, listed)) <= allowed
        assert self.cluster.committed("billing") == {(EVENTS, 0): (self.day - 1, "")}
        producers = run_vltava("kafka-transactions", *tool, "describe-producers", "--topic", EVENTS, "--partition", 0)
        assert len(producers.stdout.splitlines()[1:]) <= 3, producers.stdout
        for broker in self.cluster.brokers:
            assert SLOW_JOBS <= since_success(broker).keys()
            assert len(list(broker.data.glob("scratch-*"))) <= SCRATCH_DAYS + 1

    def check_backup(self):
        points = json.loads(vltava(self.cluster, "restore", "--list-points", "-o", "json"))
        # Each step of the clock takes a point, and the notes add ten steps a week.
        assert WEEK - 1 <= len(points) <= 3 * WEEK + 10, points
        assert {point["state"] for point in points} == {"complete"}, points
        vltava(self.cluster, "restore", "--topics", EVENTS, "--as", "rehearsal", "--allow-destructive")
        restored = {record.offset(): record.value() for record in consume(self.cluster, "rehearsal")}
        assert restored.items() >= {record.offset(): record.value() for record in consume(self.cluster, EVENTS)}.items()
        self.applications.delete("rehearsal")

    def measure(self):
        brokers = self.cluster.brokers
        # A file is closed once it has been unused from one checkpoint to the next.
        for _ in range(2):
            self.clock.skip_jobs(60)
            wait_for("a checkpoint", lambda: all(since_success(it)["checkpoints"] < 60 for it in brokers))
        files = [Path(parent, name) for it in brokers for parent, _, names in os.walk(it.data) for name in names]
        lines = sum(broker.log_text().count("\n") for broker in brokers)
        sample = {
            "memory, MiB": max(broker.resident_bytes() for broker in brokers) >> 20,
            ANONYMOUS: max(map(anonymous_bytes, brokers)) >> 10,
            "open files": max(len(os.listdir(f"/proc/{broker.pid}/fd")) for broker in brokers),
            "files": len(files),
            "logs, KiB": kibibytes(it for it in files if it.suffix == ".log" and "metadata" not in it.parent.name),
            METADATA: kibibytes(it for it in files if "metadata" in it.parent.name and it.name != "vltava-reserve"),
            "objects": len(self.store.objects()),
            "bucket, KiB": kibibytes(self.store.directory / key for key in self.store.objects()),
            "log lines a day": (lines - self.logged_lines) // WEEK,
        }
        self.logged_lines = lines
        return sample

    def check_tiers(self):
        """A local segment is closed after a week, and kept for a day. A day's notes are uploaded apart, and merged."""
        ranges = re.findall(rf"/{HISTORY}-\d+/0/(\d+)\.(\d+)-\S+\.log", " ".join(self.store.objects()))
        assert any(one[0] == other[0] and one[1] < other[1] for one in ranges for other in ranges), ranges
        for broker in self.cluster.brokers:
            first = min(int(it.stem) for it in log_files.partition_directory(broker, TIERED, 0).glob("*.log"))
            written = self.applications.written[TIERED]
            assert all(self.day - record.day <= WEEK + 3 for offset, record in written.items() if offset >= first)

    def restart_in_turn(self, brokers):
        for broker in brokers:
            broker.stop()
            self.cluster.start().wait_in_sync(*TOPICS, "__consumer_offsets", "__transaction_state")


def anonymous_bytes(broker):
    return int(re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[1]) << 10


def kibibytes(files):
    total = 0
    for file in files:
        with suppress(FileNotFoundError):
            total += file.stat().st_size
    return total >> 10


@pytest.mark.timeout(120 * WEEKS)
def test_every_job_does_its_work_and_nothing_grows(new_cluster, clock, tmp_path, report, monkeypatch):
    # Each thread's cache of free memory fills slowly, and no thread is idle for the ten real seconds that would end it.
    monkeypatch.setenv("GLIBC_TUNABLES", "glibc.malloc.tcache_count=0")
    life, samples, started = Life(new_cluster, clock, tmp_path), [], time.monotonic()
    for week in range(WEEKS):
        is_last_quarter = week >= WEEKS - WEEKS // 4
        night = ("running", "running" if is_last_quarter else "stopped", "asleep")[week % 3]
        for weekday in range(WEEK):
            life.live_a_day(night)
            if weekday == 1 and week % 2 == 0 and week + 1 < WEEKS:
                life.rot()
        clock.run(life.cluster.brokers, 2 * HOUR)
        life.check_repairs()
        life.check_findings()
        if not life.rotten:
            life.check_archive()
        life.check_records()
        life.check_tiers()
        life.check_expiry()
        life.check_backup()
        samples.append(life.measure())
        report(f"week {week + 1}, {night} at night, after {time.monotonic() - started:.0f} s: {samples[-1]}")
        life.restart_in_turn(life.cluster.brokers[is_last_quarter:])
    assert not life.rotten
    life.cluster.assert_no_panic()
    if (quarter := WEEKS // 4) >= 3:
        logs = "".join(broker.log_text() for broker in life.cluster.brokers)
        assert logs.count("deleted set-aside data") >= WEEKS // 2 - 2
        first, second = (max(it[METADATA] for it in half) for half in (samples[:WEEKS // 2], samples[WEEKS // 2:]))
        assert second <= MAX_GROWTH * first, f"the metadata's peak grew from {first} to {second} KiB"
        third = quarter // 3
        middle, last = (statistics.median(it[ANONYMOUS] for it in part)
                        for part in (samples[-2 * third:-third], samples[-third:]))
        assert last <= MAX_ANONYMOUS_GROWTH * middle, f"{ANONYMOUS} grew from {middle} to {last}"
        parts = samples[quarter:2 * quarter], samples[-quarter:]
        for name in samples[0].keys() - {METADATA, ANONYMOUS}:
            second, last = (statistics.median(it[name] for it in part) for part in parts)
            assert last <= MAX_GROWTH * second, f"{name} grew from {second} to {last}"
