"""The doctor and the events name the trouble of nodes and writers within three minutes, and blame no healthy client."""

import itertools
import json
import re
import time
from contextlib import ExitStack

import pytest
from confluent_kafka import KafkaException, Producer

from harness import doctor
from harness.clocks import FAKE_CLOCK
from harness.commands import run_vltava
from harness.incidents import Site
from harness.processes import REPLICATED, wait_for
from harness.slow_disk import SlowDisks

#: The kind of each event, and what it and the doctor's note say.
WRITERS = [
    ("partition-hot", r'partition views-\d takes 9\d % .* 4 partitions.* since [\d:]+ UTC.* writer is client "shop"'),
    ("partition-hot", r'partition clicks-\d takes 9\d % .* 3 partitions.* writer is client "shop"'),
    ("producer-clock-ahead", r'clock of client "gateway-7" .* is 25 min ahead'),
    ("producers-fence-each-other", r'client "books-blue" .* and client "books-green" .* fenced each other'),
]
STALL = ("node-stalled", r"node 2 stalled for about .* between .*: its whole process was paused")
FOLLOWER = ("writes-slow", r"writes to node [13] were slow for .*: .*they waited up to .* for follower 2$")
DISK = ("writes-slow", r"writes to node 2 were slow for .*: .*its disk took")


def write_records(site: Site) -> None:
    """`views` and `clicks` have a hot key. Each partition of `clicks` and `even` is on one broker only."""
    site.run("topics create views --partitions 4")
    site.run("topics create single readings --partitions 1")
    site.run("topics create clicks even sticky --partitions 3 --replication-factor 1")
    shop, gateway = Producer(site.settings("shop")), Producer(site.settings("gateway-7"))
    logger = Producer(site.settings("logger", sticky_partitioning_linger_ms=900_000))
    numbers = itertools.count()

    def step() -> None:
        for index in range(10):
            key = str(next(numbers))
            for topic in ("views", "clicks"):
                shop.produce(topic, b"x", key="anonymous" if index else key)
            for topic in ("even", "single"):
                shop.produce(topic, b"x", key=key)
            logger.produce("sticky", b"x")
        gateway.produce("readings", b"x", timestamp=int((time.time() + 1500) * 1000))
        for producer in (shop, gateway, logger):
            producer.poll(0)

    site.repeat(step, 0.3)


def transact(site: Site, client_id: str, transactional_id: str, *, restarts: bool = False) -> None:
    """An application that starts again when it is fenced. With `restarts`, it also does after each transaction."""
    running: list[Producer] = []

    def step() -> None:
        try:
            if not running:
                running.append(Producer(site.settings(client_id, transactional_id=transactional_id)))
                running[0].init_transactions(30)
            running[0].begin_transaction()
            running[0].produce("readings", b"x")
            running[0].commit_transaction(30)
        except KafkaException:
            running.clear()
        if restarts:
            running.clear()

    site.repeat(step, 3)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_trouble_of_nodes_and_writers_is_named(new_cluster, tmp_path):
    cluster = new_cluster(separate_controller=True, transaction_state_log_num_partitions="1", **REPLICATED)
    stalling, behind = cluster.broker(2), cluster.broker(3)
    disks = SlowDisks(tmp_path, [stalling])
    behind.home = behind.home._replace(enter=(*FAKE_CLOCK, "FAKETIME=-600", "NO_FAKE_STAT=1"))
    cluster.start()
    said: set[str] = set()

    def wait_named(*causes: tuple[str, str], since: float) -> None:
        def are_named() -> bool:
            said.update(doctor.findings(cluster.bootstrap, with_load=True))
            return all(any(re.search(f"^note .*{text}", line) for line in said) for _, text in causes)

        try:
            wait_for("the notes", are_named, since + 180 - time.monotonic(), interval=5)
        finally:
            print(*sorted(said), sep="\n")

    with ExitStack() as cleanup:
        site = Site(cluster, cleanup)
        write_records(site)
        began = time.monotonic()
        transact(site, "books-blue", "books")
        transact(site, "books-green", "books")
        transact(site, "payroll", "payroll", restarts=True)
        wait_named(*WRITERS, since=began)

        began = time.monotonic()
        for _ in range(22):
            stalling.pause()
            time.sleep(1.5)
            stalling.resume()
            time.sleep(0.5)
        wait_named(STALL, FOLLOWER, since=began)

        disks.delay(2, 400)
        wait_named(DISK, since=time.monotonic())
        disks.delay(2, 0)

    events = json.loads(run_vltava("events", "-b", cluster.bootstrap, "-o", "json", "--limit", 10_000).stdout)
    for kind, text in [*WRITERS, STALL, FOLLOWER]:
        assert any(event["kind"] == kind and re.search(text, event["message"]) for event in events), text
    assert {event["transactional_id"] for event in events if event["kind"] == "producers-fence-each-other"} == {"books"}
    blameless = r'partition (even|single|sticky)-|"payroll"|clock of client "(?!gateway-7)|either the clock'
    assert [line for line in said if re.search(blameless, line)] == []


@pytest.mark.long
@pytest.mark.timeout(400)
def test_fencing_is_listed_once_after_its_coordinator_has_moved(make_cluster):
    settings = {"transaction_state_log_num_partitions": "1", "auto_leader_rebalance_enable": "false"}
    cluster = make_cluster(**REPLICATED, **settings)

    def is_listed_only_by_the_coordinator() -> bool:
        lines = [line for line in doctor.findings(cluster.bootstrap) if "fenced each other" in line]
        return len(lines) == 1 and f" {cluster.leader('__transaction_state').node_id} reports" in lines[0]

    with ExitStack() as cleanup:
        site = Site(cluster, cleanup)
        site.run("topics create readings --partitions 1")
        transact(site, "books-blue", "books")
        transact(site, "books-green", "books")
        wait_for("the note", is_listed_only_by_the_coordinator, 180, interval=3)
        old = cluster.leader("__transaction_state")
        old.pause()
        try:
            cluster.wait_replaced(old, "__transaction_state")
        finally:
            old.resume()
        wait_for("the next coordinator's note", is_listed_only_by_the_coordinator, 120, interval=3)
    assert "producers-fence-each-other has ended" not in old.log_text()
