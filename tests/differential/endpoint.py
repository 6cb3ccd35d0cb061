"""Requests to one cluster, and waits for what it completes after it has responded."""

import itertools
from collections.abc import Callable
from typing import Any

from compare import errors
from harness import wire
from harness.processes import Cluster, wait_for
from message_schemas import Message, api_names, schema, valid_versions

#: What stands in for a response when the broker closes the connection.
CLOSED: Message = {"Connection": "closed"}
TIMEOUT_SECONDS = 60
TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32

BARRIER_TOPIC = "barrier"
BARRIER_VALUES = itertools.count(1)


class Endpoint:
    """Connections to the first broker of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.idle: list[wire.Connection] = []

    def begin(self, api: str, version: int, request: Message) -> Callable[[], Message]:
        """Sends a request on a connection that has no other in flight. The result waits for the response."""
        connection = self.idle.pop() if self.idle else self.cluster.brokers[0].connect(TIMEOUT_SECONDS)
        codec = schema(api + "Request", version)
        body = codec.encode(request)
        client_id = request.get("ClientId", "differential")
        connection.correlation_id += 1
        header = schema("RequestHeader", 1).encode({
            "RequestApiKey": codec.key, "RequestApiVersion": version, "CorrelationId": connection.correlation_id,
            "ClientId": client_id,
        }) + b"\0" * codec.flexible
        connection.socket.sendall((len(header) + len(body)).to_bytes(4, "big") + header + body)

        def receive() -> Message:
            try:
                if api == "Produce" and request["Acks"] == 0:
                    # There is no response. The next request shows whether the connection is still open.
                    wire.api_versions(connection)
                    response = {}
                else:
                    reader = connection.receive(codec.flexible and api != "ApiVersions")
                    assert connection.answered == connection.correlation_id
                    response = schema(api + "Response", version).decode(reader)
            except (wire.ConnectionClosed, ConnectionError):
                connection.socket.close()
                return CLOSED
            except TimeoutError:
                connection.socket.close()
                return {"Connection": "silent"}
            self.idle.append(connection)
            return response

        return receive

    def call(self, api: str, version: int, **request: Any) -> Message:
        return self.begin(api, version, request)()

    def poll(self, is_done: Callable[[Message], object], api: str, version: int, **request: Any) -> None:
        """Repeats a request until its response satisfies `is_done`."""
        what = f"{api} {request} in {self.cluster.directory.name}"
        wait_for(what, lambda: is_done(self.call(api, version, **request)), TIMEOUT_SECONDS, interval=0.002)

    def disconnect(self) -> None:
        while self.idle:
            self.idle.pop().socket.close()

    def advertised(self) -> dict[str, list[int]]:
        """The versions of each advertised API that have a schema."""
        ranges = {api_names()[entry["ApiKey"]]: entry for entry in self.call("ApiVersions", 0)["ApiKeys"]}
        return {
            api: [version for version in valid_versions(api) if entry["MinVersion"] <= version <= entry["MaxVersion"]]
            for api, entry in ranges.items()
        }

    def await_ready(self) -> None:
        """Creates the internal topics if necessary, and waits until leaders are elected and coordinators loaded."""
        def succeeds(response: Message) -> bool:
            return not errors(response)

        self.poll(succeeds, "Metadata", 4, Topics=[{"Name": BARRIER_TOPIC}])
        self.poll(succeeds, "FindCoordinator", 1, Key="any", KeyType=0)
        self.poll(succeeds, "FindCoordinator", 1, Key="any", KeyType=1)
        self.poll(succeeds, "Metadata", 4, Topics=None)
        self.await_metadata()
        # The two keys hash to the two partitions of each internal topic.
        self.poll(succeeds, "DescribeGroups", 0, Groups=["a", "b"])
        self.poll(lambda response: errors(response) == {"TRANSACTIONAL_ID_NOT_FOUND"},
                  "DescribeTransactions", 0, TransactionalIds=["a", "b"])
        self.poll(succeeds, "InitProducerId", 0, TransactionalId=None)

    def await_metadata(self) -> None:
        """Waits until the broker has acted on every committed metadata record.

        A broker shows a metadata image before it has acted on it, but handles one image at a time. So once it shows
        the second of two later changes, it has finished with the image that held the first.
        """
        self._change_barrier()
        self._change_barrier()

    def await_markers(self) -> None:
        """Waits until no transaction is being completed."""
        self.poll(lambda response: not response["TransactionStates"], "ListTransactions", 0,
                  StateFilters=["PrepareCommit", "PrepareAbort", "PrepareEpochFence"])

    def retry_concurrent(self, response: Message, api: str, version: int, request: Message) -> Message:
        """Repeats a request that was refused because a transaction was being completed."""
        if errors(response) != {"CONCURRENT_TRANSACTIONS"}:
            return response
        self.await_markers()
        return self.call(api, version, **request)

    def _change_barrier(self) -> None:
        value = str(next(BARRIER_VALUES))
        resource = {
            "ResourceType": TOPIC, "ResourceName": BARRIER_TOPIC, "ConfigurationKeys": ["retention.bytes"],
            "Configs": [{"Name": "retention.bytes", "Value": value}],
        }
        assert not errors(self.call("IncrementalAlterConfigs", 0, Resources=[resource]))
        self.poll(lambda response: [config["Value"] for config in response["Results"][0]["Configs"]] == [value],
                  "DescribeConfigs", 1, Resources=[resource])
