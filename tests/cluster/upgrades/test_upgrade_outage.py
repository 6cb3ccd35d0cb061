"""The events and the uncommitted records that an earlier release kept from an outage are still there."""

import json

import pytest
from test_upgrade_replicas import SET_ASIDE_TAIL, exported

from harness.processes import running, wait_for
from upgrade import archives, outage
from upgrade.replicas import items


@pytest.fixture(scope="module", params=[pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
def upgraded(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("outage")
    archives.unpack(f"{request.param}-outage", directory)
    with running(outage.three_brokers(directory)) as cluster:
        yield cluster


def test_the_events_of_every_node_are_listed(upgraded):
    released = json.loads((upgraded.directory / outage.EVENTS).read_text())
    assert {event["node"] for event in released} == {node.node_id for node in upgraded.nodes}
    assert {"configs-changed", "offsets-reset", "leader-elected"} <= {event["kind"] for event in released}
    listed = outage.events(upgraded)
    # An event may have gained members.
    assert [event for event in released if not any(event.items() <= it.items() for it in listed)] == []


def test_an_uncommitted_item_is_listed_and_exported_and_raises_no_alarm(upgraded):
    [keeper] = [broker for broker in upgraded.brokers if items(broker)]
    wait_for("the sweep", lambda: 'reason="uncommitted"' in keeper.get("/metrics")[1])
    assert keeper.metric("vltava_set_aside_last_copies") == 0
    [item] = items(keeper).values()
    assert (item["reason"], item["replaced"]) == ("uncommitted", True)
    assert exported(item, "orders-0") == SET_ASIDE_TAIL
