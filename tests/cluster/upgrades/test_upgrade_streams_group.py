"""A streams group of an earlier release keeps its members, topology, assignment and offsets."""

import json

import pytest

from harness.startup import rows
from performance.growth.requests import Refused, retried
from upgrade import archives, streams_group
from upgrade.streams_group import CHANGELOG, GROUP, INPUT, REPARTITION, Member, StreamsGroup, describe, wait_stable

INVALID_REQUEST = 42


@pytest.fixture(params=["db78b2b", "8ce3c53", pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
def upgraded(request, tmp_path):
    archives.unpack(f"{request.param}-streams-group", tmp_path)
    installation = StreamsGroup(tmp_path)
    try:
        installation.cluster.start()
        yield installation
    finally:
        installation.cluster.destroy()


def committed_offset(broker):
    described = rows(broker, "groups", "describe", GROUP)
    return next(row["offset"] for row in described if (row["topic"], row["partition"]) == (INPUT, 0))


def test_the_members_continue_without_a_rebalance(upgraded):
    broker, released = upgraded.broker, json.loads(upgraded.description_file.read_text())
    group = retried(lambda: describe(broker))
    assert group == released
    assert (group["state"], group["topology_epoch"]) == ("Stable", streams_group.TOPOLOGY_EPOCH)
    assert group["subtopologies"] == {
        "0": {"sources": [INPUT], "sinks": [REPARTITION], "changelogs": {}, "repartitions": {}},
        "1": {"sources": [], "sinks": [], "changelogs": {CHANGELOG: [2, 1, streams_group.CHANGELOG_CONFIGS]},
              "repartitions": {REPARTITION: [2, 1, {}]}},
    }
    assert committed_offset(broker) == streams_group.COMMITTED_OFFSET

    members = [Member(broker, name, it["epoch"], it["assignment"]) for name, it in released["members"].items()]
    assert [member.id for member in members] == list(streams_group.MEMBERS)
    assert all(member.tasks["active"] and member.tasks["standby"] for member in members)
    for member in members:
        member.heartbeat()
    assert describe(broker) == released
    owner = next(member for member in members if 0 in member.tasks["active"].get("0", []))
    owner.commit(streams_group.COMMITTED_OFFSET + 1)
    assert committed_offset(broker) == streams_group.COMMITTED_OFFSET + 1

    with pytest.raises(Refused) as refusal:
        Member(broker, "other-topology").heartbeat(changelog="totals-other-changelog")
    assert refusal.value.code == INVALID_REQUEST
    newcomer = Member(broker, "third")
    wait_stable([*members, newcomer])
    assert newcomer.tasks["active"] and newcomer.epoch > released["epoch"]
