"""Share groups: each request in each state of a record, a session and a group; then configs and dead letters."""

import itertools
from dataclasses import replace

import pytest

from batches import RECORD_TIME_MS, STARTED_MS, batch, decode_records
from endpoint import GROUP
from harness.processes import wait_for
from intended import assert_all_intended
from resources import TIMEOUT_MS, Member, Producer, Topic
from shares import (
    ACCEPT, BATCH_OPTIMIZED, CLOSE, GAP, OPEN, RECORD_LIMIT, REJECT, RELEASE, RENEW, SHORT_WAIT_MS, WAIT_MS, Worker,
    acquired,
)
from test_groups import REQUESTS as CONSUMER_REQUESTS, STATES as CONSUMER_STATES

TYPES = {"gap": GAP, "accept": ACCEPT, "release": RELEASE, "reject": REJECT, "renew": RENEW}


def filled(scope, *batch_sizes):
    topic = Topic(scope.pair, scope.name()).create()
    for size in batch_sizes:
        scope.pair.require("Produce", **topic.produce(batch(size)))
    return topic


def held_by_other(worker):
    worker.other().holding()
    return worker


#: The state of offsets 2 and 3. The worker begins with offsets 0 and 1.
RECORD_STATES = {
    "undelivered": lambda w: w,
    "undelivered-at-start": lambda w: w.acknowledged((0, 1, ACCEPT)),
    "held": lambda w: w.holding(),
    "held-by-other": held_by_other,
    "half-held": lambda w: w.holding().acknowledged((3, 3, RELEASE)),
    "released": lambda w: w.holding().acknowledged((2, 3, RELEASE)),
    "accepted": lambda w: w.holding().acknowledged((2, 3, ACCEPT)),
    "rejected": lambda w: w.holding().acknowledged((2, 3, REJECT)),
    "below-start": lambda w: w.holding().holding().acknowledged((0, 3, ACCEPT)),
    "all-finished": lambda w: w.holding().acknowledged((0, 3, ACCEPT)),
}


@pytest.mark.long
def test_each_acknowledgement_in_each_record_state(scope):
    topic = filled(scope, 2, 2, 2, 2)
    for state, name in itertools.product(RECORD_STATES, TYPES):
        with scope.case(f"{name} of {state}"):
            worker = RECORD_STATES[state](scope.worker(topic).positioned().holding())
            worker.send("ShareAcknowledge", worker.acknowledge((2, 3, TYPES[name])))
            assert 7 in worker.take()
    assert_all_intended(scope.pair.mismatches)


ACKNOWLEDGEMENTS = {
    "a type for each offset": [(0, 3, ACCEPT, RELEASE, REJECT, GAP)],
    "across batches": [(1, 2, RELEASE)],
    "with a hole": [(0, 0, ACCEPT), (3, 3, RELEASE)],
    "renewing some": [(0, 3, ACCEPT, RENEW, RELEASE, RENEW)],
    "descending": [(2, 3, RELEASE), (0, 1, RELEASE)],
    "overlapping": [(0, 2, RELEASE), (1, 3, RELEASE)],
    "too few types": [(0, 3, RELEASE, RELEASE)],
    "undefined type": [(0, 1, RELEASE), (2, 3, 5)],
    "past the held records": [(0, 1, RELEASE), (2, 4, RELEASE)],
}


def test_the_acknowledgements_of_a_partition_apply_together_or_not_at_all(scope):
    topic = filled(scope, 2, 2, 2)
    for (name, batches), version in itertools.product(ACKNOWLEDGEMENTS.items(), (1, 2)):
        with scope.case(name):
            worker = scope.worker(topic).positioned().holding(4)
            worker.send("ShareAcknowledge", worker.acknowledge(*batches), version)
            assert 5 in worker.take()
    for enabled in ("true", "false"):
        with scope.case(f"renewal enabled={enabled}"):
            configs = {"share.renew.acknowledge.enable": enabled, "share.record.lock.duration.ms": "900000"}
            worker = scope.worker(topic).configured(configs).positioned().holding()
            assert not acquired(worker.send("ShareFetch", worker.fetch((0, 1, RENEW))))
            worker.send("ShareAcknowledge", worker.acknowledge((0, 1, RENEW)))
            worker.send("ShareAcknowledge", worker.acknowledge((0, 1, RENEW)), IsRenewAck=False)
            worker.acknowledged((0, 1, ACCEPT))
    assert_all_intended(scope.pair.mismatches)


SESSION_STATES = {
    "missing": lambda w: w,
    "open": lambda w: w.holding().acknowledged((0, 1, ACCEPT)),
    "replaced": lambda w: replace(w.holding(), session_epoch=OPEN).holding().acknowledged((0, 3, ACCEPT)),
    "closed": lambda w: w.holding().acknowledged((0, 1, ACCEPT), ShareSessionEpoch=CLOSE),
}


@pytest.mark.long
def test_each_epoch_in_each_session_state(scope):
    topic = filled(scope, *[2] * 4)
    for state, api, epoch in itertools.product(SESSION_STATES, ("ShareFetch", "ShareAcknowledge"), range(-1, 4)):
        with scope.case(f"{api} with epoch {epoch} in {state} session"):
            worker = SESSION_STATES[state](scope.worker(topic).positioned())
            worker.send(api, worker.fetch(), ShareSessionEpoch=epoch, MaxRecords=2, MaxWaitMs=WAIT_MS)
            worker.holding()
    assert_all_intended(scope.pair.mismatches)


@pytest.mark.long
def test_sessions(scope):
    for api in ("ShareFetch", "ShareAcknowledge"):
        with scope.case(f"closed by {api}"):
            worker = scope.worker().positioned().holding(4)
            worker.send(api, worker.fetch((0, 1, ACCEPT)), ShareSessionEpoch=CLOSE)
            assert worker.other().take() == {2: 2, 3: 2}
    with scope.case("disconnected"):
        for side in scope.pair.sides:
            side.disconnect()
        worker = scope.worker().positioned().holding(4)
        for side in scope.pair.sides:
            side.disconnect()
        assert worker.other().take() == dict.fromkeys(range(4), 2)
        worker.send("ShareAcknowledge", worker.acknowledge((0, 3, ACCEPT)))
    with scope.case("remembered and forgotten"):
        worker = scope.worker(filled(scope, 2, 2, 2)).positioned().holding()
        assert worker.take(2, Topics=[]) == {2: 1, 3: 1}
        assert not worker.take(Topics=[], ForgottenTopicsData=worker.topic.entry(Partitions=[0]), MaxWaitMs=0)
        assert acquired(worker.send("ShareFetch", worker.fetch((0, 3, ACCEPT)), MaxWaitMs=WAIT_MS)) == {4: 1, 5: 1}
    with scope.case("woken by a record"):
        worker = scope.worker(filled(scope)).positioned()
        request = worker.fetch() | {"MaxWaitMs": WAIT_MS}
        waiting = scope.pair.vltava.begin("ShareFetch", 2, scope.pair.ids.translate(request))
        scope.pair.require("Produce", **worker.topic.produce(batch()))
        # Kafka is asked afterwards, because it may answer with nothing if a record arrives as the fetch begins.
        assert acquired(waiting()) == acquired(scope.pair.kafka.call("ShareFetch", 2, **request)) == {0: 1, 1: 1}
    with scope.case("topic deleted"):
        worker = Worker(scope.pair, scope.name(), filled(scope, 2)).positioned().holding()
        scope.pair.require("DeleteTopics", **worker.topic.deletion())
        worker.send("ShareAcknowledge", worker.acknowledge((0, 1, ACCEPT)))
        worker.take(ShareSessionEpoch=OPEN)
    with scope.case("unknown group"):
        scope.worker().take()
    assert_all_intended(scope.pair.mismatches)


def test_acquire_modes(scope):
    topic = filled(scope, *[5] * 6)
    for mode, count in itertools.product((BATCH_OPTIMIZED, RECORD_LIMIT), (1, 5, 7)):
        with scope.case(f"mode {mode}, {count} records"):
            worker = scope.worker(topic).positioned()
            first = worker.take(count, ShareAcquireMode=mode)
            assert len(first) == (count if mode == RECORD_LIMIT else -(-count // 5) * 5)
            assert min(worker.other().take(count, ShareAcquireMode=mode)) == len(first)
            again = worker.acknowledged((0, max(first), RELEASE)).take(count, ShareAcquireMode=mode)
            assert again == dict.fromkeys(first, 2)
    for mode in (BATCH_OPTIMIZED, RECORD_LIMIT):
        with scope.case(f"mode {mode}, from within a batch"):
            assert min(scope.worker(topic).positioned(3).take(2, ShareAcquireMode=mode)) == 3
        with scope.case(f"mode {mode}, one byte"):
            assert len(scope.worker(topic).positioned().take(MaxBytes=1, ShareAcquireMode=mode)) == 5
    assert_all_intended(scope.pair.mismatches)


def test_limits_of_deliveries_and_locks(scope):
    for limit, size in [(2, 1), (3, 4), (5, 1), (5, 8)]:
        with scope.case(f"{size} records at delivery limit {limit}"):
            worker = scope.worker(filled(scope, size)).configured({"share.delivery.count.limit": str(limit)})
            worker.positioned()
            for count in range(1, limit + 1):
                held = worker.take()
                assert held[0] == count
                worker.acknowledged((0, max(held), RELEASE))
            assert list(held) == [0] and worker.progress()["Lag"] == size - 1
    for mode, size, expected in [(BATCH_OPTIMIZED, 60, 120), (RECORD_LIMIT, 50, 100)]:
        topic = filled(scope, size, size, size)
        with scope.case(f"lock limit in mode {mode}"):
            worker = scope.worker(topic).configured({"share.partition.max.record.locks": "100"}).positioned()
            assert len(worker.take(ShareAcquireMode=mode)) == expected
            assert not worker.take(ShareAcquireMode=mode, MaxWaitMs=SHORT_WAIT_MS)
            freeing = worker.fetch((0, expected - 1, ACCEPT)) | {"ShareAcquireMode": mode, "MaxWaitMs": WAIT_MS}
            assert min(acquired(worker.send("ShareFetch", freeing))) == expected
    assert_all_intended(scope.pair.mismatches)


def test_which_empty_partitions_a_response_has(scope):
    topic = filled(scope)
    both = topic.entry(Partitions=[{"PartitionIndex": index} for index in range(2)])

    def loaded_worker():
        """Kafka loads a share partition in the background, and leaves it out of responses until then."""
        worker = scope.worker(topic).positioned()
        scope.pair.poll(lambda response: sum(len(each["Partitions"]) for each in response["Responses"]) == 2,
                        "ShareFetch", **worker.other().fetch() | {"Topics": both})
        return worker

    with scope.case("a new session"):
        worker = loaded_worker()
        worker.take(Topics=both, MaxWaitMs=SHORT_WAIT_MS)
        worker.take(Topics=both, MaxWaitMs=SHORT_WAIT_MS)
        worker.take(Topics=[], MaxWaitMs=SHORT_WAIT_MS)
        worker.take(Topics=both, MaxWaitMs=SHORT_WAIT_MS, ShareSessionEpoch=OPEN)
    with scope.case("a partition that joins or returns"):
        worker = loaded_worker()
        worker.take(MaxWaitMs=SHORT_WAIT_MS)
        worker.take(Topics=both, MaxWaitMs=SHORT_WAIT_MS)
        worker.take(Topics=[], ForgottenTopicsData=topic.entry(Partitions=[1]), MaxWaitMs=SHORT_WAIT_MS)
        worker.take(Topics=both, MaxWaitMs=SHORT_WAIT_MS)
        worker.take(Topics=both, MaxWaitMs=SHORT_WAIT_MS, ShareSessionEpoch=CLOSE)
    assert_all_intended(scope.pair.mismatches)


@pytest.mark.long
@pytest.mark.parametrize("mode", [BATCH_OPTIMIZED, RECORD_LIMIT])
def test_deliveries_shrink_near_the_limit(scope, mode):
    for limit, sizes in itertools.product((2, 3, 4, 5, 10), ([16], [5, 5, 5], [1, 1, 1, 1])):
        with scope.case(f"batches of {sizes} at delivery limit {limit}"):
            worker = scope.worker(filled(scope, *sizes)).configured({"share.delivery.count.limit": str(limit)})
            worker.positioned()
            for _ in range(limit + 3):
                held = worker.take(ShareAcquireMode=mode)
                differing = [it.case for it in scope.pair.mismatches if it.subject == "ShareFetch"]
                if any(case.endswith(scope.pair.label) for case in differing):
                    break
                worker.acknowledged((min(held), max(held), RELEASE))
    assert_all_intended(scope.pair.mismatches)


def test_isolation_levels(scope):
    topic = filled(scope)
    producer = Producer(scope.pair, scope.name(), topic).initialized()
    producer.written().ended(commit=False).written().ended(commit=True).written()
    markers = {2, 5, 8}
    with scope.case("read_uncommitted"):
        assert set(scope.worker(topic).positioned().take()) - markers == {0, 1, 3, 4, 6, 7}
    with scope.case("read_committed"):
        worker = Worker(scope.pair, scope.name(), topic).configured({"share.isolation.level": "read_committed"})
        assert set(worker.positioned().take()) - markers == {3, 4}
        worker.acknowledged((3, 4, ACCEPT))
        assert not worker.take(MaxWaitMs=SHORT_WAIT_MS)
        producer.ended(commit=True)
        assert set(worker.take()) - markers == {6, 7}
    assert_all_intended(scope.pair.mismatches)


def test_offsets_and_lag(scope):
    pair, topic = scope.pair, filled(scope, 4, 4)
    with scope.case("lag"):
        worker = scope.worker(topic).positioned().holding(4)
        for batches, start, lag in [((1, 1, ACCEPT), 0, 7), ((2, 3, REJECT, RELEASE), 0, 6), ((0, 0, ACCEPT), 3, 5)]:
            assert worker.acknowledged(batches).progress()["Lag"] == lag
            (group,) = pair.vltava.call("DescribeShareGroupOffsets", 1, **worker.describe_offsets())["Groups"]
            assert group["Topics"][0]["Partitions"][0]["StartOffset"] == start
    with scope.case("reset"):
        worker = scope.worker(topic).positioned().holding(4).acknowledged((0, 2, ACCEPT), (3, 3, RELEASE)).closed()
        assert worker.positioned(2).progress()["Lag"] == 6
        # Kafka's leader would deliver from its cached state. tests/queues checks that Vltava's does not.
    with scope.case("records deleted"):
        worker = scope.worker(topic).positioned()
        pair.require("DeleteRecords", Topics=topic.partition(Offset=4), TimeoutMs=TIMEOUT_MS)
        # Kafka's first fetch only moves the start offset.
        pair.poll(lambda response: list(acquired(response)) == [4, 5, 6, 7], "ShareFetch", **worker.fetch())
        assert replace(worker, session_epoch=1).acknowledged((4, 7, ACCEPT)).progress()["Lag"] == 0
    topic = filled(scope)
    for timestamp in (RECORD_TIME_MS - 86_400_000, STARTED_MS):
        pair.require("Produce", **topic.produce(batch(2, timestamp)))
    for reset, first in [("earliest", 0), ("by_duration:PT12H", 2)]:
        with scope.case(f"start at {reset}"):
            worker = scope.worker(topic).configured({"share.auto.offset.reset": reset}).positioned(-1)
            assert min(worker.take()) == first
            worker.acknowledged((first, 3, ACCEPT))
    assert_all_intended(pair.mismatches)


def with_second_member(worker):
    """The second member has no topic in common with the first, so the assignors have no choice."""
    replace(worker.other(), topic=replace(worker.topic, name="absent")).joined()
    return worker.joined()


GROUP_STATES = {
    "share-offsets-only": lambda s: s.worker().positioned(),
    "share-stable": lambda s: s.worker().positioned().joined(),
    "share-bumped": lambda s: with_second_member(s.worker().positioned().joined()),
    "share-empty": lambda s: s.worker().positioned().joined().left(),
}

REQUESTS = {
    "ShareGroupHeartbeat": lambda w: replace(w, epoch=w.epoch or 1).heartbeat(),
    "ShareGroupHeartbeat/older": lambda w: replace(w, epoch=max(1, w.epoch - 1)).heartbeat(),
    "ShareGroupHeartbeat/newer": lambda w: replace(w, epoch=w.epoch + 1).heartbeat(),
    "ShareGroupHeartbeat/stranger": lambda w: replace(w, id="stranger", epoch=1).heartbeat(),
    "ShareGroupHeartbeat/join": lambda w: replace(w, epoch=0).heartbeat(),
    "ShareGroupHeartbeat/leave": lambda w: replace(w, epoch=-1).heartbeat(),
    "DescribeShareGroupOffsets": Worker.describe_offsets,
    "AlterShareGroupOffsets": lambda w: w.alter_offsets(1),
    "DeleteShareGroupOffsets": Worker.delete_offsets,
}


@pytest.mark.long
@pytest.mark.parametrize("state", GROUP_STATES)
def test_requests_in_each_share_group_state(scope, choose_versions, state):
    pair = scope.pair
    for name, build in REQUESTS.items():
        with scope.case(f"{name} in {state}"):
            pair.call(name.partition("/")[0], **build(GROUP_STATES[state](scope)))
    for kind, states in itertools.product(("share", "consumer"), ([], ["empty"], ["stable"])):
        with scope.case(f"{states} groups of type {kind}"):
            pair.call("ListGroups", TypesFilter=[kind], StatesFilter=states)
    for (name, (build, _)), sender in itertools.product(CONSUMER_REQUESTS.items(), ("admin", "member")):
        api, label = name.partition("/")[0], f"{name} from {sender} in {state}"
        for version in choose_versions(label, pair.versions[api]):
            with scope.case(label):
                worker = GROUP_STATES[state](scope)
                member = Member(pair, worker.group, worker.topic)
                request = build(member if sender == "admin" else replace(member, id=worker.id, epoch=worker.epoch))
                if api == "TxnOffsetCommit":
                    request |= scope.producer().initialized().identity()
                    pair.require("AddOffsetsToTxn", **request)
                pair.call(api, version, **request)
                member.compare()
    assert_all_intended(pair.mismatches)


def test_share_requests_for_groups_of_other_types(scope):
    states = ["classic-offsets-only", "classic-stable", "classic-empty", "consumer-stable", "consumer-empty"]
    for state, (name, build) in itertools.product(states, REQUESTS.items()):
        with scope.case(f"{name} in {state}"):
            worker = Worker(scope.pair, CONSUMER_STATES[state](scope).group, scope.topic())
            scope.pair.call(name.partition("/")[0], **build(worker))
            worker.compare()
    assert_all_intended(scope.pair.mismatches)


CONFIGS = {
    "share.record.lock.duration.ms": ["14999", "15000", "3600000", "3600001", "soon"],
    "share.delivery.count.limit": ["1", "2", "10", "11"],
    "share.partition.max.record.locks": ["99", "100", "4000", "4001"],
    "share.session.timeout.ms": ["44999", "45000", "3600001"],
    "share.heartbeat.interval.ms": ["4999", "15000", "15001"],
    "share.auto.offset.reset": [
        "earliest", "EARLIEST", "none", "", "by_duration", "by_duration:", "by_duration:P1DT1.5S", "by_duration:-PT1H",
        "by_duration:P1M", "by_duration:pt0s",
    ],
    "share.isolation.level": ["read_committed", "READ_COMMITTED", ""],
    "share.renew.acknowledge.enable": ["FALSE", "no"],
    "errors.deadletterqueue.topic.name": ["dlq.absent", "other", "__internal", "", "dlq.a b"],
    "errors.deadletterqueue.copy.record.enable": ["true", "1"],
}


def test_group_configs(scope):
    pair = scope.pair
    for name, values in CONFIGS.items():
        for value in values:
            with scope.case(f"{name}={value}"):
                configs = [{"Name": name, "Value": value}]
                resource = {"ResourceType": GROUP, "ResourceName": "group", "Configs": configs}
                pair.call("IncrementalAlterConfigs", Resources=[resource], ValidateOnly=True)
    with scope.case("described"):
        worker = scope.worker().configured({"share.heartbeat.interval.ms": "6000"}).positioned().joined()
        resource = {"ResourceType": GROUP, "ResourceName": worker.group, "ConfigurationKeys": list(CONFIGS)}
        pair.require("DescribeConfigs", Resources=[resource], IncludeSynonyms=True)
    assert_all_intended(pair.mismatches)


@pytest.mark.parametrize("copies", ["false", "true"])
def test_dead_letters(scope, copies):
    pair, target = scope.pair, Topic(scope.pair, f"dlq.{scope.name()}")
    enabled = [{"Name": "errors.deadletterqueue.group.enable", "Value": "true"}]
    pair.require("CreateTopics", **target.creation(NumPartitions=2, Configs=enabled))
    worker = Worker(pair, scope.name(), Topic(pair, scope.name()).create(4), partition=3).configured({
        "errors.deadletterqueue.topic.name": target.name, "errors.deadletterqueue.copy.record.enable": copies,
        "share.delivery.count.limit": "2",
    })
    pair.require("Produce", **worker.topic.produce(batch(3), 3))
    worker.positioned(partitions=4).holding(3).acknowledged((0, 2, ACCEPT, REJECT, RELEASE))
    worker.holding(1).acknowledged((2, 2, RELEASE))

    def letters(side):
        (partition,) = side.call("Fetch", 12, **target.fetch(index=1))["Responses"][0]["Partitions"]
        found = [record for each in partition["Records"] for record in decode_records(each)]
        return len(found) == 2 and sorted(found, key=lambda record: record.headers["__dlq.errors.offset"])

    kafka, vltava = (wait_for("two dead letters", lambda side=side: letters(side)) for side in pair.sides)
    for letter in vltava:
        assert letter.headers.pop("__dlq.errors.vltava.copied", "false") == copies
        assert letter.headers.pop("__dlq.errors.vltava.topic.id")
    assert kafka == vltava
    assert_all_intended(pair.mismatches)
