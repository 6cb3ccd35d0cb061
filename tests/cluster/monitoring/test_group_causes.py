"""The doctor and the events name the trouble of consumer groups within three minutes, and blame no healthy one."""

import itertools
import json
import re
import shlex
import time
from collections.abc import Callable
from contextlib import ExitStack

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from harness.commands import run_vltava, vltava
from harness.incidents import Site, assigned
from harness.processes import REPLICATED, wait_for

PARTITIONS = 3
#: The trouble of `indexer` begins this much later than that of the others.
COMMITTING_SECONDS = 30
#: By group: the kind of its event, and what the doctor's note says.
CAUSES = {
    "ledger": ("consumer-stuck", r'offset 5 of payments-1 .* member .*client "ledger-0".* again and again'),
    "parser": ("consumer-stuck", r'(offset 0|first record) of payments-2 .*client "parser-0".* serves its other'),
    "crasher": ("consumer-stuck", r'offset 2 of receipts-0 .*client "crasher-0".* again and again'),
    "ranker": ("group-falling-behind", r'on views since [\d:]+ UTC.* client "storefront" .* writes 100 %'),
    "mailer": ("consumer-not-committing", r'client "mailer-0" .* goes on reading payments'),
    "indexer": ("consumer-not-committing", r'member .*client "indexer-0".* goes on reading payments'),
    "invoicing": ("group-skipped-records", r'"biller" .* skipped 30 records .* billing .* orders-0 from 10 to 39'),
}
#: The groups that a new coordinator names again. It cannot know a client that is no member and commits nothing.
INHERITED = CAUSES.keys() - {"mailer", "invoicing"}


def join(site: Site, group: str, topic: str, **settings: object) -> Consumer:
    return site.join(group, topic, f"{group}-0", auto_offset_reset="earliest", **settings)


def write(site: Site) -> None:
    """`receipts` gets three transactions of one record, and ends with an aborted one."""
    books = Producer(site.settings("books", transactional_id="books"))
    books.init_transactions(60)
    for value in ("first", "poison", "third", "aborted"):
        books.begin_transaction()
        books.produce("receipts", value)
        books.flush(30)
        (books.abort_transaction if value == "aborted" else books.commit_transaction)(30)
    shop, turns = Producer(site.settings("storefront")), itertools.count()

    def step() -> None:
        turn, partition = divmod(next(turns), PARTITIONS)
        shop.produce("payments", f"payment-{turn}", partition=partition)
        for _ in range(10):
            shop.produce("views", "x", partition=partition)
        shop.poll(0)

    site.repeat(step, 0.3)


def fail_on(site: Site, consumer: Consumer, bad: TopicPartition, *, retries: bool) -> None:
    def step() -> None:
        for record in consumer.consume(100, 0.5):
            if record.partition() != bad.partition or record.offset() < bad.offset:
                consumer.store_offsets(record)
            elif record.offset() == bad.offset and retries:
                consumer.seek(bad)
            elif record.offset() == bad.offset:
                consumer.pause([bad])

    site.repeat(step, 1)


def run_once(site: Site, group: str, topic: str, client_id: str, has_failed: Callable[[bytes], bool]) -> None:
    """Joins, commits each record until one fails or none comes, and leaves."""
    settings = {"group_id": group, "auto_offset_reset": "earliest", "enable_auto_commit": False}
    consumer = Consumer(site.settings(client_id, **settings))
    joined: list[object] = []
    consumer.subscribe([topic], on_assign=lambda *_: joined.append(True))
    try:
        record = None
        while not joined:
            record = consumer.poll(0.1)
        while (record := record or consumer.poll(5)) and not has_failed(record.value()):
            consumer.commit(record, asynchronous=False)
            record = None
    finally:
        consumer.close()


def rename(site: Site) -> None:
    vltava(site.cluster, "produce", "orders", *range(10))
    run_once(site, "billing", "orders", "biller", lambda _: False)
    vltava(site.cluster, "produce", "orders", *range(30))
    site.read(site.join("invoicing", "orders", "biller"))


def stop_committing(site: Site) -> None:
    partitions = [TopicPartition("payments", index) for index in range(PARTITIONS)]
    mailer = Consumer(site.settings("mailer-0", group_id="mailer", enable_auto_commit=False))
    site.cleanup.callback(mailer.close)
    mailer.commit(offsets=[TopicPartition("payments", it.partition, 0) for it in partitions], asynchronous=False)
    mailer.assign(partitions)
    site.read(mailer)
    indexer = join(site, "indexer", "payments", enable_auto_commit=False, group_protocol="consumer")
    last_commit = time.monotonic() + COMMITTING_SECONDS

    def step() -> None:
        if indexer.consume(100, 0.5) and time.monotonic() < last_commit:
            indexer.commit(asynchronous=False)

    site.repeat(step)


def behave(site: Site) -> None:
    site.read(join(site, "archiver", "views"))
    site.read(join(site, "never-commits", "payments", enable_auto_commit=False))
    site.read(join(site, "batch", "payments", auto_commit_interval_ms=80_000))
    # It fetches the aborted record at the end of `receipts` each time.
    site.repeat(lambda: run_once(site, "cron", "receipts", "cron-0", lambda _: False), 10)
    paused = assigned(join(site, "paused", "payments"))
    wait_for("a record", lambda: paused.consume(100, 0.5))
    paused.pause(paused.assignment())
    site.read(paused)


@pytest.mark.long
@pytest.mark.timeout(800)
def test_the_trouble_of_groups_is_named_also_by_the_next_coordinator(make_cluster):
    cluster = make_cluster(**REPLICATED, offsets_topic_num_partitions="1", auto_leader_rebalance_enable="false")
    notes: dict[str, dict[str, str]] = {}

    def are_named(groups: set[str]) -> bool:
        coordinator = cluster.leader("__consumer_offsets").node_id
        for row in json.loads(vltava(cluster, "doctor", "-o", "json", code=None)):
            if group := re.search(rf"\b{coordinator} reports that .*?group (\S+)", row["problem"]):
                notes[group[1]] = row
        return notes.keys() >= groups

    with ExitStack() as cleanup:
        site = Site(cluster, cleanup)
        site.run(f"topics create payments views --partitions {PARTITIONS}")
        site.run("topics create receipts orders --partitions 1")
        site.run("queues create workers --topic payments")
        write(site)
        behave(site)
        rename(site)
        stop_committing(site)
        manual = {"enable_auto_offset_store": False}
        fail_on(site, join(site, "ledger", "payments", **manual), TopicPartition("payments", 1, 5), retries=True)
        parser = join(site, "parser", "payments", group_protocol="consumer", **manual)
        fail_on(site, parser, TopicPartition("payments", 2, 0), retries=False)
        site.repeat(lambda: run_once(site, "crasher", "receipts", "crasher-0", lambda value: value == b"poison"), 10)
        ranker = site.join("ranker", "views", "ranker-0")
        site.repeat(lambda: ranker.consume(4, 0.1), 0.3)
        deadline = time.monotonic() + 180
        try:
            wait_for("the notes", lambda: are_named(CAUSES.keys() - {"indexer"}), 180, interval=5)
            left = deadline + COMMITTING_SECONDS - time.monotonic()
            wait_for("the last note", lambda: are_named({"indexer"}), left, interval=5)
            first_notes = dict(notes)
            old = cluster.leader("__consumer_offsets")
            old.pause()
            try:
                cluster.wait_replaced(old, "__consumer_offsets")
            finally:
                old.resume()
            for group in INHERITED:
                del notes[group]
            wait_for("the notes of the next coordinator", lambda: are_named(INHERITED), 180, interval=5)
            assert f"{old.node_id} reports that group" not in vltava(cluster, "doctor", "-o", "json", code=None)
            events = json.loads(vltava(cluster, "events", "--kind", "group", "-o", "json", "--limit", 10_000))
        finally:
            print(*(f"{row['problem']}\n{row['command']}" for row in notes.values()), sep="\n")

    kinds = {kind for kind, _ in CAUSES.values()}
    found = [(event["group"], event["kind"]) for event in events if event["kind"] in kinds]
    assert sorted(found) == sorted((group, CAUSES[group][0]) for group in [*CAUSES, *INHERITED])
    assert [event for event in events if event["kind"] == "finding-ended" and event.get("group")] == []
    printed = {}
    for group, (_, text) in CAUSES.items():
        for note in (first_notes[group], notes[group]):
            assert note["severity"] == "note" and re.search(text, note["problem"]), note
        commands = first_notes[group]["command"].splitlines()
        printed[group] = [run_vltava(*shlex.split(line)[1:]).stdout for line in commands]
    assert "payment-5" in printed["ledger"][0] and "poison" in printed["crasher"][0]
    assert cluster.committed("ledger")["payments", 1][0] == 5
    for group in ("ledger", "parser", "crasher"):
        run_vltava(*shlex.split(first_notes[group]["command"].splitlines()[1])[1:], "--execute")
    assert cluster.committed("ledger")["payments", 1][0] == 6
    assert cluster.committed("parser")["payments", 2][0] == 1
    assert cluster.committed("crasher")["receipts", 0][0] == 3

    for group in ("ranker", "workers"):
        rows = json.loads(vltava(cluster, "history", "--group", group, "--since", "10m", "-o", "json"))
        highest = {row["metric"]: max(value or 0 for value in row["values"]) for row in rows}
        assert highest["group.lag"] > 200 and 30_000 < highest["group.lag_ms"] < 600_000, (group, highest)
