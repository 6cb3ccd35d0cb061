"""Sends each request to Kafka and to Vltava, and records where the responses differ."""

import logging
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from compare import Identifiers, differences, drop_unstable_aborts, errors, outcome, reduce_to_deliveries
from endpoint import CLOSED, Endpoint
from harness.processes import Cluster
from mismatch import Mismatch
from message_schemas import Message

LOG = logging.getLogger(__name__)

HOUR_MS = "3600000"
WEEK_MS = "604800000"

#: Nothing expires or is cleaned up during a test, however slow the machine, and nothing is delayed on purpose.
SETTINGS = {
    # Kafka stores its default as a dynamic config. Vltava stores only a value that is set.
    "min.insync.replicas": "1",
    "offsets.topic.num.partitions": "2",
    "transaction.state.log.num.partitions": "2",
    "transaction.state.log.min.isr": "1",
    "broker.heartbeat.interval.ms": "500",
    "broker.session.timeout.ms": "60000",
    "controller.quorum.append.linger.ms": "0",
    "group.initial.rebalance.delay.ms": "0",
    "group.coordinator.append.linger.ms": "0",
    "group.consumer.assignment.interval.ms": "0",
    "group.consumer.session.timeout.ms": HOUR_MS,
    "group.consumer.max.session.timeout.ms": HOUR_MS,
    "group.share.assignment.interval.ms": "0",
    "group.share.session.timeout.ms": HOUR_MS,
    "group.share.max.session.timeout.ms": HOUR_MS,
    "group.share.record.lock.duration.ms": HOUR_MS,
    "group.share.max.record.lock.duration.ms": HOUR_MS,
    "group.streams.assignment.interval.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.session.timeout.ms": HOUR_MS,
    "group.streams.max.session.timeout.ms": HOUR_MS,
    "share.coordinator.state.topic.num.partitions": "1",
    "share.coordinator.append.linger.ms": "0",
    "log.initial.task.delay.ms": HOUR_MS,
    "log.retention.check.interval.ms": HOUR_MS,
    # With a day or less, Vltava also checks 30 seconds after its start.
    "offsets.retention.check.interval.ms": WEEK_MS,
    "producer.id.expiration.check.interval.ms": HOUR_MS,
}

#: Kafka responds to these before the broker has applied the change. Vltava must not, so only Kafka is waited for.
CHANGES_METADATA = {
    "CreateTopics", "DeleteTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs",
    "AlterPartitionReassignments", "ElectLeaders", "UpdateFeatures", "CreateAcls", "DeleteAcls", "AlterClientQuotas",
    "AlterUserScramCredentials",
}
#: Both respond to these before the transaction's markers are written.
ENDS_TRANSACTIONS = {"EndTxn", "InitProducerId"}

#: Responses that can list what other tests have left: the path to the array, and the field that names an element.
LISTINGS = {
    "Metadata": ("Topics", "Name"),
    "DescribeTopicPartitions": ("Topics", "Name"),
    "DescribeLogDirs": ("Results", "Topics", "Name"),
    "DescribeUserScramCredentials": ("Results", "User"),
    "ElectLeaders": ("ReplicaElectionResults", "Topic"),
    "ListConfigResources": ("ConfigResources", "ResourceName"),
    "ListGroups": ("Groups", "GroupId"),
    "ListTransactions": ("TransactionStates", "TransactionalId"),
}


class Diverged(Exception):
    """The clusters may be in different states, so the rest of the case would only repeat the finding."""


class Pair:
    """A Kafka cluster and a Vltava cluster that have received the same requests."""

    def __init__(self, kafka: Cluster, vltava: Cluster) -> None:
        self.kafka, self.vltava = self.sides = Endpoint(kafka), Endpoint(vltava)
        self.ids = Identifiers()
        self.versions = self.vltava.advertised()
        self.mismatches: list[Mismatch] = []
        self.label = ""
        #: The names of the present test's topics, groups and transactions begin with this.
        self.prefix = ""
        self.restarts = 0

    @contextmanager
    def case(self, label: str) -> Iterator[None]:
        """Labels the mismatches of a block. The block ends early if the clusters diverge."""
        self.label = label
        try:
            yield
        except Diverged:
            pass
        finally:
            self.assert_alive()

    def call(self, api: str, version: int | None = None, **request: Any) -> Message:
        """Returns Kafka's response. The default version is the newest."""
        return self.begin(api, version, **request)()

    def require(self, api: str, version: int | None = None, **request: Any) -> Message:
        """As `call`, for a request that must succeed."""
        response = self.call(api, version, **request)
        assert _summary(response) == "NONE", f"{self.label}: {api}: {response}"
        return response

    def begin(self, api: str, version: int | None = None, **request: Any) -> Callable[[], Message]:
        """Sends a request to both. The result waits for the responses and compares them."""
        version = self.versions[api][-1] if version is None else version
        translated = self.ids.translate(request)
        receivers = self.kafka.begin(api, version, request), self.vltava.begin(api, version, translated)

        def finish() -> Message:
            kafka, vltava = (receive() for receive in receivers)
            if api == "InitProducerId":
                # The request aborts an open transaction. Clients repeat it until that is done; Vltava usually waits.
                kafka = self.kafka.retry_concurrent(kafka, api, version, request)
                vltava = self.vltava.retry_concurrent(vltava, api, version, translated)
            if api in CHANGES_METADATA and _has_success(kafka):
                self.kafka.await_metadata()
            if api in ENDS_TRANSACTIONS and request["TransactionalId"]:
                for side in self.sides:
                    side.await_markers()
            if api in LISTINGS and not any(map(request.get, ("Topics", "TopicPartitions", "Users"))):
                for response in (kafka, vltava):
                    self._drop_foreign(response, *LISTINGS[api])
            if api == "Fetch":
                for topic in kafka.get("Responses", []):
                    for partition in topic["Partitions"]:
                        drop_unstable_aborts(partition)
            if api == "ShareFetch":
                for topic in kafka.get("Responses", []) + vltava.get("Responses", []):
                    for partition in topic["Partitions"]:
                        reduce_to_deliveries(partition)
            if api == "ConsumerGroupDescribe":
                # A name of its own lets intended.py cover the epoch of an empty group and no other.
                for group in kafka.get("Groups", []) + vltava.get("Groups", []):
                    if group["GroupState"] == "Empty":
                        group["AssignmentEpochWhileEmpty"] = group.pop("AssignmentEpoch")
            if api == "StreamsGroupHeartbeat":
                for response in (kafka, vltava):
                    (response.get("PartitionsByUserEndpoint") or []).sort(key=lambda each: each["UserEndpoint"]["Port"])
            LOG.debug("%s: %s v%d %.1500s\n  Kafka  %.1500s\n  Vltava %.1500s",
                      self.label, api, version, request, kafka, vltava)
            self._compare(api, version, kafka, vltava)
            return kafka

        return finish

    def poll(self, is_done: Callable[[Message], object], api: str, **request: Any) -> None:
        """Repeats a request on each cluster until its response satisfies `is_done`. Compares nothing."""
        self.kafka.poll(is_done, api, self.versions[api][-1], **request)
        self.vltava.poll(is_done, api, self.versions[api][-1], **self.ids.translate(request))

    def restart(self) -> None:
        self.assert_alive()
        self.restarts += 1
        for side in self.sides:
            side.disconnect()
            side.cluster.stop()
            side.cluster.start()
            side.await_ready()

    def delete_topics(self) -> None:
        """Deletes the present test's topics."""
        for side in self.sides:
            names = [topic["Name"] for topic in side.call("Metadata", 1, Topics=None)["Topics"]]
            own = [name for name in names if name.startswith(self.prefix)]
            assert not errors(side.call("DeleteTopics", 5, TopicNames=own, TimeoutMs=60_000))
            side.await_metadata()

    def assert_alive(self) -> None:
        for side in self.sides:
            for node in side.cluster.nodes:
                assert node.runs(), f"{node.directory} exited at {self.label}:\n{node.log_text()[-3000:]}"

    def assert_no_panic(self) -> None:
        """A panic in a request handler only closes the connection, which may be just what Kafka does."""
        for node in self.vltava.cluster.nodes:
            assert not (panics := re.findall(r"panicked.*\n.*", node.log_text())), panics

    def _compare(self, api: str, version: int, kafka: Message, vltava: Message) -> None:
        if "Connection" in kafka or "Connection" in vltava:
            found = [] if kafka == vltava == CLOSED else [(f"{api}.Connection", _summary(kafka), _summary(vltava))]
        else:
            found = differences(self.ids, api, kafka, vltava)
        case = f"v{version} {self.label}"
        mismatches = [Mismatch(api, case, path.partition(".")[2], left, right) for path, left, right in found]
        self.mismatches += mismatches
        if mismatches and _summary(kafka) != _summary(vltava):
            raise Diverged

    def _drop_foreign(self, value: Message, array: str, *rest: str) -> None:
        if array in value and len(rest) == 1:
            # Digits name a broker.
            value[array] = [each for each in value[array] if re.match(rf"{self.prefix}|\d+$", each[rest[0]])]
        else:
            for element in value.get(array, []):
                self._drop_foreign(element, *rest)


def _summary(response: Message) -> str:
    return response.get("Connection") or outcome(response)


def _has_success(value: Any) -> bool:
    if isinstance(value, dict):
        return value.get("ErrorCode") == 0 or _has_success(list(value.values()))
    return isinstance(value, list) and any(map(_has_success, value))
