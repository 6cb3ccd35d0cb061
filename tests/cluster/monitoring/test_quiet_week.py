"""A healthy, varied cluster raises no finding in a week, and its history stays small.

Only the wall clock skips. Findings about groups measure real time, so the applications also run for long enough to be
reported. The unit tests of the findings cover every ten seconds of a week.
"""

import json
import time
from contextlib import ExitStack

import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from harness import doctor
from harness.commands import vltava
from harness.incidents import Site, assigned
from harness.processes import REPLICATED, wait_for
from harness.skipping_clock import DAY, has_skew

FINDINGS = {"consumer-stuck", "consumer-not-committing", "group-falling-behind", "group-skipped-records",
            "groups-left-out", "partition-hot", "producer-clock-ahead", "clocks-disagree", "producers-fence-each-other",
            "client-connections-closed"}
#: More than any rule needs after the last restart.
LAST_DAY_SECONDS = 140
#: The broker that restarts on a day.
RESTARTS = {1: 1, 2: 2, 3: 3}


class Applications:
    def __init__(self, site: Site) -> None:
        self.site, self.skipped_seconds, self.written = site, 0, 0
        site.run("topics create orders archive idle --partitions 3 --config retention.ms=-1")
        self.shop = Producer(site.settings("shop"))
        for number in range(20_000):
            self.shop.produce("archive", b"x", key=str(number), timestamp=int(time.time() - 30 * DAY) * 1000)
        assert self.shop.flush(60) == 0
        site.repeat(self.write, 0.5)
        site.read(self.join("steady", "orders", group_protocol="consumer"))
        site.read(self.join("waiting", "idle"))
        site.read(self.join("never-commits", "orders", enable_auto_commit=False))
        site.read(self.join("batch", "orders", auto_commit_interval_ms=60_000))
        backfill = self.join("backfill", "archive")
        site.repeat(lambda: backfill.consume(30, 0.5))
        self.replay = self.join("replay", "orders")
        self.is_replay_due = False
        site.repeat(self.read_again)
        site.repeat(self.run_job, 20)
        paused = assigned(self.join("paused", "orders"))
        wait_for("a record", lambda: paused.consume(100, 0.5))
        paused.pause(paused.assignment())
        site.read(paused)

    def join(self, group: str, topic: str, **settings: object) -> Consumer:
        return self.site.join(group, topic, f"{group}-0", auto_offset_reset="earliest", **settings)

    def write(self) -> None:
        now_ms = int((time.time() + self.skipped_seconds) * 1000)
        for _ in range(10):
            self.written += 1
            self.shop.produce("orders", b"x", key=str(self.written), timestamp=now_ms)
        self.shop.poll(0)

    def read_again(self) -> None:
        if self.replay.consume(100, 0.5) and self.is_replay_due:
            self.is_replay_due = False
            for partition in self.replay.assignment():
                self.replay.seek(TopicPartition("orders", partition.partition, OFFSET_BEGINNING))

    def run_job(self) -> None:
        consumer = Consumer(self.site.settings("job", group_id="job", auto_offset_reset="earliest"))
        try:
            consumer.subscribe(["orders"])
            consumer.consume(10_000, 8)
        finally:
            consumer.close()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_healthy_cluster_stays_quiet_for_a_week(clock, make_cluster):
    cluster = make_cluster(**REPLICATED, offsets_topic_num_partitions="3")
    said: set[str] = set()

    def watch(seconds: int) -> None:
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            time.sleep(min(left, 15))
            said.update(line for line in doctor.findings(cluster.bootstrap) if "reports that" in line)

    with ExitStack() as cleanup:
        applications = Applications(Site(cluster, cleanup))
        for day in range(7):
            watch(11)
            if day in RESTARTS:
                cluster.broker(RESTARTS[day]).stop()
                cluster.start().wait_in_sync("orders", "__consumer_offsets")
            applications.is_replay_due = day in (2, 6)
            clock.sleep(DAY)
            wait_for("the brokers to compare their clocks", lambda: not any(map(has_skew, cluster.brokers)))
            applications.skipped_seconds += DAY
        watch(LAST_DAY_SECONDS)
        for group in ("steady", "batch", "backfill", "replay", "job", "paused"):
            assert cluster.committed(group), group

    assert said == set()
    # The log has the events of all days and restarts.
    lines = [line for broker in cluster.brokers for line in broker.log_text().splitlines()]
    assert any("group-rebalanced" in line for line in lines)
    assert [line for line in lines if any(kind in line for kind in FINDINGS)] == []
    rows = json.loads(vltava(cluster, "history", "--topic", "orders", "--since", "7d", "--output", "json"))
    (writes,) = [row for row in rows if row["metric"] == "topic.records_in"]
    ages_ms = [clock.now_ms() - writes["start_ms"] - index * writes["step_ms"]
               for index, value in enumerate(writes["values"]) if value]
    assert {round(age_ms / 1000 / DAY) for age_ms in ages_ms} >= set(range(7))
    for broker in cluster.brokers:
        assert 0 < (broker.data / "vltava-history").stat().st_size < 1 << 20
    cluster.assert_no_panic()
