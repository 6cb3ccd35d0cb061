"""The requests that create objects. Each function checks its response and raises `Refused` for an error."""

import struct
from collections.abc import Callable, Iterable
from typing import TypeVar

from harness import wire
from harness.processes import wait_for
from harness.wire import Connection, Reader, compact_string, string, uvarint

FETCH, OFFSET_COMMIT, FIND_COORDINATOR, JOIN_GROUP, SYNC_GROUP, CREATE_TOPICS, DELETE_TOPICS = 1, 8, 10, 11, 14, 19, 20
INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, END_TXN, CREATE_ACLS, DELETE_ACLS, CREATE_PARTITIONS = 22, 24, 26, 30, 31, 37
INCREMENTAL_ALTER_CONFIGS, ALTER_CLIENT_QUOTAS, ALTER_USER_SCRAM_CREDENTIALS = 44, 49, 51
CONSUMER_GROUP_HEARTBEAT, CONSUMER_GROUP_DESCRIBE, SHARE_GROUP_HEARTBEAT, SHARE_FETCH = 68, 69, 76, 78
STREAMS_GROUP_HEARTBEAT, STREAMS_GROUP_DESCRIBE, ALTER_SHARE_GROUP_OFFSETS = 88, 89, 91

TOPIC_RESOURCE, GROUP_RESOURCE, LITERAL, READ, ALLOW = 2, 32, 3, 3, 3
MEMBER_ID_REQUIRED = 79
#: UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, and the coordinator's three.
RETRIABLE = {3, 5, 6, 14, 15, 16}
TIMEOUT_MS = 120_000
#: The longest session that a broker allows by default, so that no classic member expires during a run.
SESSION_TIMEOUT_MS = 1_800_000

T = TypeVar("T")


class Refused(Exception):
    """A response has an error code."""

    def __init__(self, code: int):
        super().__init__(f"the broker answered with error {wire.ERRORS.get(code, code)}")
        self.code = code


def check(code: int) -> None:
    if code:
        raise Refused(code)


def retried(request: Callable[[], T]) -> T:
    """Repeats a request while its leader or coordinator is starting."""
    def attempt() -> list[T]:
        try:
            return [request()]
        except Refused as refusal:
            if refusal.code not in RETRIABLE:
                raise
            return []

    return wait_for("a leader or coordinator", attempt, TIMEOUT_MS / 1000)[0]


def int32(value: int) -> bytes:
    return struct.pack(">i", value)


def array(items: Iterable[bytes]) -> bytes:
    encoded = list(items)
    return int32(len(encoded)) + b"".join(encoded)


def compact_array(items: Iterable[bytes]) -> bytes:
    encoded = list(items)
    return uvarint(len(encoded) + 1) + b"".join(encoded)


def check_named_results(reader: Reader, has_message: bool) -> None:
    """Reads a throttle time and an array of name, error code and perhaps message."""
    reader.int32()
    for _ in range(reader.int32()):
        reader.string()
        check(reader.int16())
        if has_message:
            reader.string()


def create_topics(connection: Connection, names: list[str], partitions: int = 1) -> None:
    configs = array([string("retention.ms") + string("86400000")])
    topics = array(string(name) + struct.pack(">ih", partitions, 1) + array([]) + configs for name in names)
    check_named_results(connection.call(CREATE_TOPICS, 2, topics + int32(TIMEOUT_MS) + b"\0"), has_message=True)


def delete_topic(connection: Connection, name: str) -> None:
    check_named_results(connection.call(DELETE_TOPICS, 1, array([string(name)]) + int32(TIMEOUT_MS)), has_message=False)


def create_partitions(connection: Connection, topic: str, total: int) -> None:
    body = array([string(topic) + int32(total) + int32(-1)]) + int32(TIMEOUT_MS) + b"\0"
    check_named_results(connection.call(CREATE_PARTITIONS, 1, body), has_message=True)


def produce(connection: Connection, topic: str, partition: int = 0, **header: int) -> None:
    reader = connection.call(wire.PRODUCE, 3, wire.produce_body(topic, partition, wire.record_batch([b"x"], **header)))
    reader.int32(), reader.string(), reader.int32(), reader.int32()
    check(reader.int16())


def set_group_config(connection: Connection, group: str) -> None:
    configs = array([string("consumer.session.timeout.ms") + b"\0" + string("50000")])
    resources = array([bytes([GROUP_RESOURCE]) + string(group) + configs])
    check_first_result(connection.call(INCREMENTAL_ALTER_CONFIGS, 0, resources + b"\0"))


def check_first_result(reader: Reader) -> None:
    """Reads a throttle time and the error code that begins an array's first entry."""
    reader.int32()
    assert reader.int32() == 1
    check(reader.int16())


def acl(topic: str, user: str) -> bytes:
    """An ACL, or the filter that matches it."""
    resource = bytes([TOPIC_RESOURCE]) + string(topic) + bytes([LITERAL])
    return resource + string(f"User:{user}") + string("*") + bytes([READ, ALLOW])


def create_acl(connection: Connection, topic: str, user: str) -> None:
    check_first_result(connection.call(CREATE_ACLS, 1, array([acl(topic, user)])))


def delete_acl(connection: Connection, topic: str, user: str) -> None:
    check_first_result(connection.call(DELETE_ACLS, 1, array([acl(topic, user)])))


def set_quota(connection: Connection, user: str) -> None:
    entity = array([string("user") + string(user)])
    operations = array([string("producer_byte_rate") + struct.pack(">d", 1 << 20) + b"\0"])
    check_first_result(connection.call(ALTER_CLIENT_QUOTAS, 0, array([entity + operations]) + b"\0"))


def create_scram_user(connection: Connection, user: str) -> None:
    salt, salted_password = uvarint(17) + bytes(16), uvarint(33) + bytes(32)
    upsertion = compact_string(user) + b"\1" + int32(4096) + salt + salted_password + b"\0"
    body = compact_array([]) + compact_array([upsertion]) + b"\0"
    reader = connection.call(ALTER_USER_SCRAM_CREDENTIALS, 0, body, flexible=True)
    reader.int32(), reader.uvarint(), reader.compact_string()
    check(reader.int16())


def find_coordinator(connection: Connection, key: str, is_transaction: bool = False) -> None:
    """Creates the internal topic, too."""
    reader = connection.call(FIND_COORDINATOR, 1, string(key) + bytes([is_transaction]))
    reader.int32()
    check(reader.int16())


def commit_offsets(connection: Connection, group: str, topic: str, partitions: range) -> None:
    offsets = array(struct.pack(">iq", partition, 1) + string("") for partition in partitions)
    body = string(group) + int32(-1) + string("") + array([string(topic) + offsets])
    reader = connection.call(OFFSET_COMMIT, 5, body)
    reader.int32(), reader.int32(), reader.string()
    for _ in range(reader.int32()):
        reader.int32()
        check(reader.int16())


def consumer_heartbeat(connection: Connection, group: str, member: str, epoch: int, topics: list[str]) -> int:
    """A KIP-848 heartbeat of a member that owns no partition. Epoch 0 joins and -1 leaves. Returns the new epoch."""
    subscription = compact_array(map(compact_string, topics)) if epoch == 0 else b"\0"
    body = compact_string(group) + compact_string(member) + int32(epoch) + b"\0\0" + int32(SESSION_TIMEOUT_MS)
    body += subscription + b"\0\0" + compact_array([]) + b"\0"
    reader = connection.call(CONSUMER_GROUP_HEARTBEAT, 1, body, flexible=True)
    reader.int32()
    check(reader.int16())
    reader.compact_string(), reader.compact_string()
    return int(reader.int32())


def consumer_group_state(connection: Connection, group: str, api: int = CONSUMER_GROUP_DESCRIBE) -> str:
    """The response of StreamsGroupDescribe begins alike."""
    reader = connection.call(api, 0, compact_array([compact_string(group)]) + b"\0\0", True)
    reader.int32(), reader.uvarint()
    check(reader.int16())
    reader.compact_string(), reader.compact_string()
    return str(reader.compact_string())


def streams_heartbeat(connection: Connection, group: str, member: str, epoch: int, subtopologies: int) -> int:
    """Each subtopology reads `orders`, which is also its changelog. The member is a process that owns no task."""
    empty, orders = compact_array([]), compact_string("orders")
    changelogs = compact_array([orders + bytes(6) + empty + b"\0"])
    rest = compact_array([orders]) + empty + changelogs + 3 * empty + b"\0"
    topology = b"\xff"
    if epoch == 0:
        listed = compact_array(compact_string(str(index)) + rest for index in range(subtopologies))
        topology = b"\1" + int32(0) + listed + b"\0"
    body = compact_string(group) + compact_string(member) + int32(epoch) + bytes(6) + int32(SESSION_TIMEOUT_MS)
    body += topology + 3 * empty + compact_string(member) + b"\xff" + bytes(5)
    reader = connection.call(STREAMS_GROUP_HEARTBEAT, 1, body, flexible=True)
    reader.int32()
    check(reader.int16())
    reader.compact_string(), reader.compact_string()
    return int(reader.int32())


def send_join(connection: Connection, group: str, member: str, topics: list[str]) -> None:
    subscription = b"\0\0" + array(map(string, topics)) + int32(-1)
    protocols = array([string("range") + int32(len(subscription)) + subscription])
    timeouts = int32(SESSION_TIMEOUT_MS) * 2
    connection.send(JOIN_GROUP, 4, string(group) + timeouts + string(member) + string("consumer") + protocols)


def receive_join(connection: Connection, expected: int = 0) -> tuple[int, str, str]:
    """The generation, the leader and the member's own id."""
    reader = connection.receive()
    reader.int32()
    code = reader.int16()
    if code != expected:
        raise Refused(code)
    generation, _protocol = reader.int32(), reader.string()
    return generation, reader.string(), reader.string()


def new_member_id(connection: Connection, group: str) -> str:
    send_join(connection, group, "", [])
    return receive_join(connection, MEMBER_ID_REQUIRED)[2]


def sync_group(connection: Connection, group: str, generation: int, member: str, assignees: list[str]) -> None:
    assignments = array(string(assignee) + int32(0) for assignee in assignees)
    reader = connection.call(SYNC_GROUP, 2, string(group) + int32(generation) + string(member) + assignments)
    reader.int32()
    check(reader.int16())


def init_producer(connection: Connection, transactional_id: str | None) -> tuple[int, int]:
    """The producer id and epoch."""
    name = b"\xff\xff" if transactional_id is None else string(transactional_id)
    reader = connection.call(INIT_PRODUCER_ID, 1, name + int32(TIMEOUT_MS))
    reader.int32()
    check(reader.int16())
    return reader.int64(), reader.int16()


def commit_empty_transaction(connection: Connection, transactional_id: str, producer: tuple[int, int],
                             topic: str) -> None:
    """Adds partition 0 and commits, which writes a marker there."""
    identity = string(transactional_id) + struct.pack(">qh", *producer)
    reader = connection.call(ADD_PARTITIONS_TO_TXN, 1, identity + array([string(topic) + array([int32(0)])]))
    reader.int32(), reader.int32(), reader.string(), reader.int32(), reader.int32()
    check(reader.int16())
    reader = connection.call(END_TXN, 1, identity + b"\1")
    reader.int32()
    check(reader.int16())


def fetch(connection: Connection, session: int, epoch: int, topic: str, partitions: range) -> int:
    """A fetch that does not wait. Returns the session id."""
    positions = array(struct.pack(">iqqi", partition, 0, -1, 1024) for partition in partitions)
    topics = array([string(topic) + positions] if partitions else [])
    body = struct.pack(">iiiibii", -1, 0, 0, 1 << 20, 0, session, epoch) + topics + array([])
    reader = connection.call(FETCH, 7, body)
    reader.int32()
    check(reader.int16())
    return int(reader.int32())


def share_heartbeat(connection: Connection, group: str, member: str, epoch: int, topics: list[str]) -> int:
    """Epoch 0 joins and -1 leaves. Returns the new epoch."""
    subscription = compact_array(map(compact_string, topics)) if epoch == 0 else b"\0"
    body = compact_string(group) + compact_string(member) + int32(epoch) + b"\0" + subscription + b"\0"
    reader = call_share_api(connection, SHARE_GROUP_HEARTBEAT, 1, body)
    reader.compact_string()
    return int(reader.int32())


def create_share_partitions(connection: Connection, group: str, topic: str, partitions: int) -> bytes:
    """Makes the group start at offset 0. Returns the topic's id."""
    offsets = compact_array(struct.pack(">iqx", index, 0) for index in range(partitions))
    body = compact_string(group) + compact_array([compact_string(topic) + offsets + b"\0"]) + b"\0"
    reader = call_share_api(connection, ALTER_SHARE_GROUP_OFFSETS, 0, body)
    reader.uvarint(), reader.compact_string()
    return reader.take(16)


def share_fetch(connection: Connection, group: str, member: str, epoch: int, topic_id: bytes,
                partitions: Iterable[int], accept: bool = False) -> set[int]:
    """Waits for records and returns their partitions, or accepts offset 0 of each partition and does not wait."""
    batches = compact_array([struct.pack(">qq", 0, 0) + compact_array([b"\1"]) + b"\0"] * accept)
    topic = topic_id + compact_array(int32(index) + batches + b"\0" for index in partitions) + b"\0"
    limits = struct.pack(">6i", epoch, 0 if accept else TIMEOUT_MS, 1, 1 << 20, 500, 500)
    body = compact_string(group) + compact_string(member) + limits + compact_array([topic]) + compact_array([]) + b"\0"
    reader, delivered = call_share_api(connection, SHARE_FETCH, 1, body), set()
    reader.int32()
    for _ in range(reader.uvarint() - 1):
        reader.take(16)
        for _ in range(reader.uvarint() - 1):
            index = reader.int32()
            for _error in ("fetch", "acknowledgement"):
                check(reader.int16())
                reader.compact_string()
            _leader, _records = reader.take(9), reader.take(reader.uvarint() - 1)
            if reader.compact_array(lambda: reader.take(19)):
                delivered.add(index)
            reader.tags()
        reader.tags()
    return delivered


def drain_share_partitions(connection: Connection, group: str, topic: str, partitions: int) -> None:
    """A new group accepts the only record of each partition. Its session stays open, so the partitions stay loaded."""
    topic_id = retried(lambda: create_share_partitions(connection, group, topic, partitions))
    waiting, epoch = set(range(partitions)), 0
    while waiting:
        delivered = share_fetch(connection, group, "member", epoch, topic_id, waiting)
        waiting, epoch = waiting - delivered, epoch + 1
        assert epoch <= 2 * partitions, f"{group} gets no records of partitions {waiting}"
    share_fetch(connection, group, "member", epoch, topic_id, range(partitions), accept=True)


def call_share_api(connection: Connection, key: int, version: int, body: bytes) -> Reader:
    """Reads the throttle time, error code and message that begin the response."""
    reader = connection.call(key, version, body, flexible=True)
    reader.int32()
    check(reader.int16())
    reader.compact_string()
    return reader
