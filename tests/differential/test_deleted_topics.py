"""Reads that wait while their topic is deleted. `test_misdirected.py` has the writes, which wait for a follower."""

import pytest

from compare import outcome
from intended import assert_all_intended
from resources import TIMEOUT_MS, Topic
from shares import WAIT_MS, Worker


def delete_under(topic, *waiting):
    """Returns Kafka's outcome of each request. The barrier's round trips give the requests time to begin waiting."""
    for side in topic.pair.sides:
        side.await_metadata()
    topic.pair.require("DeleteTopics", **topic.deletion())
    return [outcome(finish()) for finish in waiting]


def test_a_waiting_fetch_learns_of_the_deletion_at_once(scope):
    pair = scope.pair
    with scope.case("deleted during the wait"):
        topic, other = (Topic(pair, scope.name()).create() for _ in range(2))
        # The connection's timeout is shorter than this wait.
        wait = {"MaxWaitMs": 10 * TIMEOUT_MS, "MinBytes": 1}
        alone = [pair.begin("Fetch", version, **topic.fetch(), **wait) for version in (4, 12, None)]
        together = pair.begin("Fetch", Topics=other.fetch()["Topics"] + topic.fetch()["Topics"], **wait)
        assert delete_under(topic, *alone, together) == ["UNKNOWN_TOPIC_OR_PARTITION"] * 4
    assert_all_intended(pair.mismatches)


@pytest.mark.long
def test_a_waiting_share_fetch_ends_without_an_error(scope):
    pair = scope.pair
    with scope.case("deleted during the wait"):
        worker = Worker(pair, scope.name(), Topic(pair, scope.name()).create().fill()).positioned().holding(4)
        # Kafka responds only at the end of the wait.
        waiting = pair.begin("ShareFetch", **worker.fetch() | {"MaxWaitMs": WAIT_MS})
        assert delete_under(worker.topic, waiting) == ["NONE"]
    assert_all_intended(pair.mismatches)
