"""The workload for each kind of object.

A workload is a generator. It prepares, yields, creates its objects one request at a time, yields while all of them
exist, and then may remove them. The measurement starts at the first yield, and memory is read at the second.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

from harness import wire
from harness.processes import Broker, wait_for
from harness.wire import Connection

from . import requests
from .requests import retried

TOPIC = "orders"
#: What each member of a large group subscribes to.
SUBSCRIPTION = [f"orders-{index}" for index in range(100)]
TIMEOUT = requests.TIMEOUT_MS / 1000
STANDBYS = {"group.streams.num.standby.replicas": "1", "group.streams.initial.rebalance.delay.ms": "1000"}

Workload = Callable[[Broker, Connection, int], Iterator[None]]


@dataclass(frozen=True)
class Kind:
    usual: int
    workload: Workload
    settings: dict[str, str] = field(default_factory=dict)


def prepare_topics(connection: Connection, names: list[str], partitions: int = 1) -> None:
    """Creates topics and waits for their logs."""
    requests.create_topics(connection, names, partitions)
    for name in names:
        retried(partial(requests.produce, connection, name, partitions - 1))


def prepare_groups(connection: Connection) -> None:
    """Waits for the coordinator. There is one, so that it holds all groups."""
    retried(lambda: requests.find_coordinator(connection, "probe"))
    retried(lambda: requests.consumer_heartbeat(connection, "probe", "probe", 0, [TOPIC]))


def topics(broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_groups(connection)
    yield
    names = [f"shop.orders-{index}" for index in range(count)]
    for name in names:
        requests.create_topics(connection, [name])
        # The coordinator has to follow each new image.
        requests.consumer_heartbeat(connection, "probe", "probe", 0, [TOPIC])
    retried(lambda: requests.produce(connection, names[-1]))
    yield
    for name in names:
        requests.delete_topic(connection, name)
    wait_for("the logs to be deleted", lambda: not any(broker.data.glob("shop.orders-*-0")), TIMEOUT)


def partitions(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    step = 10
    prepare_topics(connection, [TOPIC])
    yield
    for total in range(step + 1, count + step + 1, step):
        requests.create_partitions(connection, TOPIC, total)
    retried(lambda: requests.produce(connection, TOPIC, count))
    yield


def classic_members(broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    # A classic group is one record, which must fit message.max.bytes.
    subscription = SUBSCRIPTION[:10]
    prepare_groups(connection)
    yield
    with ExitStack() as stack:
        connections = [stack.enter_context(broker.connect(TIMEOUT)) for _ in range(count)]
        # Unlike a group's first rebalance, its second waits for every id that was handed out.
        requests.send_join(connections[0], "group", requests.new_member_id(connections[0], "group"), [TOPIC])
        first = requests.receive_join(connections[0])[2]
        members = [first, *(requests.new_member_id(each, "group") for each in connections[1:])]
        for each, member in reversed(list(zip(connections, members, strict=True))):
            requests.send_join(each, "group", member, subscription)
        ((generation, leader),) = {requests.receive_join(each)[:2] for each in connections}
        requests.sync_group(connections[members.index(leader)], "group", generation, leader, members)
        for each, member in zip(connections, members, strict=True):
            requests.sync_group(each, "group", generation, member, [])
        yield


def consumer_members(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_topics(connection, SUBSCRIPTION)
    prepare_groups(connection)
    yield
    members = [f"member-{index}" for index in range(count)]
    epochs = [requests.consumer_heartbeat(connection, "group", member, 0, SUBSCRIPTION) for member in members]
    for member, epoch in zip(members, epochs, strict=True):
        requests.consumer_heartbeat(connection, "group", member, epoch, [])
    yield
    for member in members:
        requests.consumer_heartbeat(connection, "group", member, -1, [])
    assert requests.consumer_group_state(connection, "group") == "Empty"


def streams_group(connection: Connection, member_count: int, subtopologies: int) -> Iterator[None]:
    """Each subtopology has 100 stateful tasks."""
    prepare_topics(connection, [TOPIC], 100)
    prepare_groups(connection)
    yield
    members = [f"member-{index}" for index in range(member_count)]
    epochs = [0] * member_count
    state = partial(requests.consumer_group_state, connection, "group", requests.STREAMS_GROUP_DESCRIBE)
    for _ in range(4):
        epochs = [requests.streams_heartbeat(connection, "group", member, epoch, subtopologies)
                  for member, epoch in zip(members, epochs, strict=True)]
        # Until the next assignment is allowed.
        time.sleep(1.1)
    assert state() == "Stable"
    yield
    for member in members:
        requests.streams_heartbeat(connection, "group", member, -1, subtopologies)
    assert state() == "Empty"


def groups(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_topics(connection, [TOPIC], 10)
    prepare_groups(connection)
    yield
    for index in range(count):
        requests.commit_offsets(connection, f"group-{index}", TOPIC, range(1))
        requests.consumer_heartbeat(connection, f"group-{index}", "member", 0, [TOPIC])
    yield


def offsets(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    per_group = 50
    prepare_topics(connection, [TOPIC], per_group)
    prepare_groups(connection)
    yield
    for start in range(0, count, per_group):
        requests.commit_offsets(connection, f"group-{start}", TOPIC, range(per_group))
    yield


def acls(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    bindings = [(f"orders-{index // 10}", f"service-{index}") for index in range(count)]
    yield
    for topic, user in bindings:
        requests.create_acl(connection, topic, user)
    yield
    for topic, user in bindings:
        requests.delete_acl(connection, topic, user)


def one_for_each_name(create: Callable[[Connection, str], None]) -> Workload:
    def workload(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
        yield
        for index in range(count):
            create(connection, f"name-{index}")
        yield

    return workload


def configs(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_groups(connection)
    yield
    for index in range(count):
        requests.set_group_config(connection, f"group-{index}")
        requests.consumer_heartbeat(connection, "probe", "probe", 0, [TOPIC])
    yield


def transactional_ids(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_topics(connection, [TOPIC])
    retried(lambda: requests.find_coordinator(connection, "probe", is_transaction=True))
    retried(lambda: requests.init_producer(connection, "probe"))
    yield
    for index in range(count):
        producer = requests.init_producer(connection, f"id-{index}")
        requests.commit_empty_transaction(connection, f"id-{index}", producer, TOPIC)
    yield


def producers(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_topics(connection, [TOPIC])
    retried(lambda: requests.init_producer(connection, None))
    yield
    for _ in range(count):
        producer_id, epoch = requests.init_producer(connection, None)
        requests.produce(connection, TOPIC, producer_id=producer_id, producer_epoch=epoch, base_sequence=0)
    yield


def connections(broker: Broker, _connection: Connection, count: int) -> Iterator[None]:
    yield
    with ExitStack() as stack:
        for _ in range(count):
            wire.metadata(stack.enter_context(broker.connect(TIMEOUT)), [])
        yield


def fetch_sessions(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_topics(connection, [TOPIC], 10)
    yield
    sessions = [requests.fetch(connection, 0, 0, TOPIC, range(10)) for _ in range(count)]
    assert all(sessions), "the broker has refused a session"
    for session in sessions:
        requests.fetch(connection, session, 1, TOPIC, range(0))
    yield


def share_members(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    prepare_topics(connection, SUBSCRIPTION)
    prepare_groups(connection)
    yield
    members = [f"member-{index}" for index in range(count)]
    epochs = [requests.share_heartbeat(connection, "group", member, 0, SUBSCRIPTION) for member in members]
    for member, epoch in zip(members, epochs, strict=True):
        requests.share_heartbeat(connection, "group", member, epoch, [])
    yield
    for member in members:
        requests.share_heartbeat(connection, "group", member, -1, [])


def prepare_queue(connection: Connection, topic: str, partitions: int) -> None:
    """Creates a topic with one record in each partition."""
    requests.create_topics(connection, [topic], partitions)
    for index in range(partitions):
        retried(partial(requests.produce, connection, topic, index))


def share_groups(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    """Each has a member, a session and ten share partitions."""
    prepare_queue(connection, TOPIC, 10)
    prepare_groups(connection)
    yield
    for index in range(count):
        requests.drain_share_partitions(connection, f"group-{index}", TOPIC, 10)
        requests.share_heartbeat(connection, f"group-{index}", "member", 0, [TOPIC])
    yield


def share_partitions(_broker: Broker, connection: Connection, count: int) -> Iterator[None]:
    """All are in one group and one session."""
    prepare_queue(connection, TOPIC, count)
    prepare_groups(connection)
    yield
    requests.drain_share_partitions(connection, "group", TOPIC, count)
    yield


AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}

KINDS = {
    "topics": Kind(1000, topics),
    "partitions": Kind(1000, partitions),
    "classic-members": Kind(200, classic_members),
    "consumer-members": Kind(200, consumer_members),
    "groups": Kind(1000, groups),
    "offsets": Kind(50_000, offsets),
    "acls": Kind(500, acls, AUTHORIZER),
    "scram-users": Kind(500, one_for_each_name(requests.create_scram_user)),
    "quotas": Kind(500, one_for_each_name(requests.set_quota)),
    "configs": Kind(500, configs),
    "transactional-ids": Kind(1000, transactional_ids),
    "producers": Kind(2000, producers),
    "connections": Kind(500, connections),
    "fetch-sessions": Kind(1000, fetch_sessions, {"max.incremental.fetch.session.cache.slots": "1000000"}),
    "share-members": Kind(100, share_members, {"group.share.max.size": "1000"}),
    "share-groups": Kind(200, share_groups, {"group.share.max.share.sessions": "1000000"}),
    "share-partitions": Kind(500, share_partitions),
    "streams-members": Kind(200, lambda _, connection, count: streams_group(connection, count, 2), STANDBYS),
    "streams-tasks": Kind(2000, lambda _, connection, count: streams_group(connection, 10, -(-count // 100)), STANDBYS),
}
