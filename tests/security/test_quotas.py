"""Quotas delay clients and lose nothing. Times are checked from below only, so a slow machine cannot fail a test."""

import gzip
import itertools
import struct
import time
from contextlib import ExitStack

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from harness import wire
from harness.processes import Cluster, running, wait_for
from harness.quotas import set_quota

FETCH = 1
BURST_SECONDS = 1
NUMBERS = itertools.count()


class NamedConnection(wire.Connection):
    def __init__(self, broker, client_id):
        super().__init__(broker.port, timeout=60, client_id=client_id)

    def produce(self, topic, size):
        """Returns the throttle time in seconds."""
        reader = self.call(wire.PRODUCE, 3, wire.produce_body(topic, 0, wire.record_batch([b"x" * size])))
        assert wire.produce_result(reader)[0] == "NONE"
        reader.int64()
        return reader.int32() / 1000

    def fetch(self, topic, session=(0, -1)):
        self.begin_fetch(topic, session)
        return self.end_fetch()

    def begin_fetch(self, topic, session=(0, -1), wait_ms=0):
        """Fetches from offset 0."""
        body = struct.pack(">iiiibiii", -1, wait_ms, 1, 1 << 20, 0, *session, 1) + wire.string(topic)
        self.send(FETCH, 7, body + struct.pack(">iiqqii", 1, 0, 0, -1, 1 << 20, 0))

    def end_fetch(self):
        """Returns the throttle time in seconds, the session id and the response's size."""
        reader = self.receive()
        throttle, error, session_id = reader.int32(), reader.int16(), reader.int32()
        assert error == 0
        return throttle / 1000, session_id, len(reader.data)

    def metadata(self):
        """Returns the throttle time in seconds."""
        return self.call(wire.METADATA, 4, struct.pack(">ib", -1, 0)).int32() / 1000


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("quotas"), 1, quota_window_num=str(BURST_SECONDS + 1))) as cluster:
        yield cluster


@pytest.fixture
def broker(single):
    return single.brokers[0]


@pytest.fixture
def topic(single):
    name = f"topic-{next(NUMBERS)}"
    single.ask(lambda connection: wire.metadata(connection, [name], create=True))
    single.wait_in_sync(name)
    return name


@pytest.fixture
def limit(broker):
    """Sets a quota for the duration of the test."""
    limits = []

    def set_limit(entity, key, value):
        limits.append((entity, key))
        with broker.connect() as connection:
            set_quota(connection, entity, key, value)

    yield set_limit
    for entity, key in list(limits):
        set_limit(entity, key, None)


def throttled_seconds(broker, quota):
    prefix = f'vltava_quota_throttle_seconds_total{{quota="{quota}"}} '
    [line] = [line for line in broker.get("/metrics")[1].splitlines() if line.startswith(prefix)]
    return float(line.removeprefix(prefix))


def test_a_producer_is_answered_at_once_and_then_not_read(broker, topic, limit):
    limit({"client-id": "fast"}, "producer_byte_rate", 10_000)
    before = throttled_seconds(broker, "producer_byte_rate")
    with NamedConnection(broker, "fast") as limited, NamedConnection(broker, "other") as other:
        begun = time.monotonic()
        assert limited.produce(topic, 30_000) == pytest.approx(3 - BURST_SECONDS, abs=0.05)
        assert other.produce(topic, 30_000) == 0
        assert limited.metadata() == 0
        assert time.monotonic() - begun >= 3 - BURST_SECONDS
    assert throttled_seconds(broker, "producer_byte_rate") - before == pytest.approx(3 - BURST_SECONDS, abs=0.05)


def test_a_user_shares_one_quota_and_default_client_ids_have_one_each(broker, topic, limit):
    limit({"client-id": None}, "producer_byte_rate", 100)
    with NamedConnection(broker, "a") as first, NamedConnection(broker, "b") as second:
        assert first.produce(topic, 10_000) == pytest.approx(second.produce(topic, 10_000), abs=0.05)

    limit({"user": "ANONYMOUS"}, "producer_byte_rate", 100)
    with NamedConnection(broker, "c") as first, NamedConnection(broker, "d") as second:
        assert first.produce(topic, 10_000) * 1.5 < second.produce(topic, 10_000)


def test_a_throttled_fetch_has_no_records_and_keeps_its_session(broker, topic, limit):
    with NamedConnection(broker, "writer") as writer:
        writer.produce(topic, 50_000)
    limit({"client-id": "reader"}, "consumer_byte_rate", 500)
    with NamedConnection(broker, "reader") as first:
        throttle, session, size = first.fetch(topic, (0, 0))
        assert (throttle, session != 0, size > 50_000) == (0, True, True)
        throttle, same_session, size = first.fetch(topic, (session, 1))
        assert (throttle > 50, same_session, size < 100) == (True, session, True)
    with NamedConnection(broker, "reader") as reconnected:
        throttle, no_session, size = reconnected.fetch(topic, (0, 0))
        assert (throttle > 50, no_session, size < 100) == (True, 0, True)

    limit({"client-id": "reader"}, "consumer_byte_rate", None)
    with NamedConnection(broker, "reader") as unlimited:
        throttle, same_session, size = unlimited.fetch(topic, (session, 2))
        assert (throttle, same_session, size > 50_000) == (0, session, True)


def test_consumers_that_wait_together_do_not_all_spend_the_same_credit(broker, topic, limit):
    limit({"client-id": "crowd"}, "consumer_byte_rate", 500)
    with ExitStack() as stack, NamedConnection(broker, "writer") as writer:
        crowd = [stack.enter_context(NamedConnection(broker, "crowd")) for _ in range(12)]
        for consumer in crowd:
            consumer.metadata()
            consumer.begin_fetch(topic, wait_ms=50_000)
        writer.produce(topic, 50_000)
        responses = [consumer.end_fetch() for consumer in crowd]
    outcomes = sorted((size > 50_000, 50 < throttle < 110) for throttle, _, size in responses)
    assert outcomes == [(False, True)] * 11 + [(True, False)]


@pytest.mark.long
def test_a_consumer_whose_throttled_fetches_exceed_its_request_quota_still_gets_records(broker, topic, limit):
    with NamedConnection(broker, "writer") as writer:
        writer.produce(topic, 1000)
    limit({"client-id": "starved"}, "request_percentage", 0.00001)
    with NamedConnection(broker, "starved") as limited:
        limited.metadata()
        assert [limited.fetch(topic)[2] > 1000 for _ in range(6)] == [False] * 4 + [True, False]


def test_the_request_quota_counts_decompression_on_another_thread(broker, topic, limit):
    size = 128 << 20
    head = b"\0\0\0" + wire.varint(-1) + wire.varint(size)
    members = [gzip.compress(part) for part in (wire.varint(len(head) + size + 1) + head, bytes(1 << 20), b"\0")]
    after_crc = wire.record_batch([b""], attributes=1)[21:61] + members[0] + members[1] * (size >> 20) + members[2]
    batch = struct.pack(">qiibI", 0, 9 + len(after_crc), -1, 2, wire.crc32c(after_crc)) + after_crc
    # A burst of 5 ms.
    limit({"client-id": "dense"}, "request_percentage", 0.5)
    with NamedConnection(broker, "dense") as limited:
        assert wire.produce(limited, topic, 0, batch)[0] == "NONE"
        assert limited.metadata() > 0


def test_the_request_quota_delays_any_request_by_one_window_at_most(broker, limit):
    limit({"client-id": "busy"}, "request_percentage", 0.00001)
    with NamedConnection(broker, "busy") as limited, NamedConnection(broker, "other") as other:
        begun = time.monotonic()
        assert [limited.metadata() for _ in range(3)] == [0, 1, 1]
        assert time.monotonic() - begun >= 1
        assert [other.metadata() for _ in range(3)] == [0, 0, 0]


def test_a_throttled_connection_does_not_delay_a_shutdown(broker, topic, limit, single):
    limit({"client-id": "tiny"}, "producer_byte_rate", 1)
    with NamedConnection(broker, "tiny") as limited:
        assert limited.produce(topic, 10_000) == 600
        broker.stop()
    broker.start()
    single.wait_ready()
    single.wait_in_sync(topic)
    with NamedConnection(broker, "tiny") as limited:
        assert limited.produce(topic, 10_000) == 600


@pytest.mark.long
def test_librdkafka_gets_every_record_no_faster_than_its_quotas(single, topic, limit):
    rate, values = 100_000, [b"%04d" % number + b"x" * 996 for number in range(400)]
    shortest = len(values) * 1000 / rate - BURST_SECONDS - 0.5
    throttles = []
    settings = {"bootstrap.servers": single.bootstrap, "client.id": "app", "throttle_cb": throttles.append}
    limit({"user": None, "client-id": "app"}, "producer_byte_rate", rate)
    limit({"user": None, "client-id": "app"}, "consumer_byte_rate", rate)

    producer = Producer({**settings, "batch.size": 20_000, "enable.idempotence": True})
    begun = time.monotonic()
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(60) == 0
    assert time.monotonic() - begun >= shortest
    assert any(event.throttle_time > 0 for event in throttles)

    consumer = Consumer({**settings, "group.id": "app", "max.partition.fetch.bytes": 20_000})
    begun, received = time.monotonic(), []
    consumer.assign([TopicPartition(topic, 0, 0)])

    def has_all():
        received.extend(message.value() for message in consumer.consume(len(values), 0.1))
        return len(received) >= len(values)

    wait_for("all records", has_all, timeout=60)
    assert time.monotonic() - begun >= shortest
    assert received == values
    consumer.close()
