"""The console and the command line agree on the lag and the resets of every kind of group."""

import json
import struct

import pytest
from confluent_kafka import Consumer, Producer
from playwright.sync_api import expect

from console.pages import actions, commit, request, visit, watermarks
from harness import wire
from harness.commands import run_vltava
from harness.processes import wait_for
from harness.topics import create_topic, produce

JOIN_GROUP, SYNC_GROUP = 11, 14


def json_of(broker, line):
    done = run_vltava(*line.split(), "--bootstrap-server", broker.address, "--timeout", "60", "--output", "json")
    return json.loads(done.stdout or "[]")


def api(broker, path, body=None):
    status, text = request(broker, f"/api/{path}", body)
    assert status == 200, text
    return json.loads(text)


def wait_for_lag(broker, name, lag, described=None):
    """The group and its topic have the same name. `described` is the command line's lag, where it differs."""
    def lags():
        rows = [*api(broker, f"groups?q={name}&queues=true")["groups"],
                *api(broker, f"topics/lag?names={name}&queues=true")["groups"],
                api(broker, f"group?name={name}"), *json_of(broker, f"groups describe {name}")]
        return [str(row["lag"]) for row in rows]

    wait_for(f"a lag of {lag} in every view", lambda: lags() == [*[str(lag)] * 3, str(described or lag)], 60)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["classic", "share"])
def test_every_view_has_the_same_lag_and_the_same_reset(page, cluster, broker, kind):
    name = f"kind-{kind}"
    create_topic(cluster, name)
    produce(cluster, name, ({"value": "x", "timestamp": 1_700_000_000_000 + index} for index in range(10)))
    if kind == "share":
        json_of(broker, f"queues create {name} --topic {name} --from 4 --no-dead-letters")
    else:
        commit(cluster, name, name, [4])
    wait_for_lag(broker, name, 6)
    for path in (f"groups?q={name}", f"topics/lag?names={name}"):
        assert [group["kind"] for group in api(broker, f"{path}&queues=true")["groups"]] == [kind]
        assert len(api(broker, path)["groups"]) == (0 if kind == "share" else 1)
    for route in (f"groups?q={name}", f"topic?name={name}&tab=consumers"):
        visit(page, broker, route)
        expect(page.get_by_role("cell", name=kind, exact=True)).to_be_visible()
    for to, value, place, new in [("earliest", None, "earliest", 0), ("offset", "99", "99", 10),
                                  ("time", "1700000000007", "@1700000000007", 7),
                                  ("time", "1700000000010", "@1700000000010", 10)]:
        [previewed] = api(broker, "group/preview", {"name": name, "to": to, "value": value})["partitions"]
        [planned] = json_of(broker, f"groups reset {name} --to {place}")
        assert (previewed["old"], previewed["new"]) == ("4", str(new))
        assert (planned["old_offset"], planned["new_offset"]) == (4, new)
    api(broker, "group/reset", {"name": name, "offsets": [[name, 0, "7"]]})
    wait_for_lag(broker, name, 3)
    json_of(broker, f"groups reset {name} --to 2 --execute")
    wait_for_lag(broker, name, 8)
    missing = request(broker, "/api/group/preview", {"name": name, "topic": "kind-absent", "to": "latest"})
    assert missing == (404, "no such topic or partition")


def test_a_reset_without_a_topic_leaves_partitions_without_an_offset_alone(cluster, broker):
    name = "kind-scope"
    create_topic(cluster, name, 3)
    commit(cluster, name, name, [0])
    previewed = api(broker, "group/preview", {"name": name, "to": "latest"})["partitions"]
    planned = json_of(broker, f"groups reset {name} --to latest")
    assert [row["partition"] for row in previewed] == [row["partition"] for row in planned] == [0]


@pytest.mark.parametrize("deleted", ["queues", "topics"])
def test_a_preview_is_not_applied_to_something_else(cluster, broker, deleted):
    name = f"kind-replaced-{deleted}"
    create_topic(cluster, name)
    json_of(broker, f"queues create {name} --topic {name} --no-dead-letters")
    basis = api(broker, "group/preview", {"name": name, "to": "latest"})["basis"]
    confirmed = {"name": name, "basis": basis, "offsets": [[name, 0, "0"]]}
    api(broker, "group/reset", confirmed)
    json_of(broker, f"{deleted} delete {name}")
    if deleted == "topics":
        create_topic(cluster, name)
    assert request(broker, "/api/group/reset", confirmed) == (409, "the group or a topic was deleted after the preview")


def test_a_marker_and_an_offset_past_the_end_are_no_lag(cluster, broker):
    name = "kind-marker"
    create_topic(cluster, name)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(name, "x")
    producer.commit_transaction(60)
    wait_for("the marker", lambda: watermarks(cluster, name, 1) == [(0, 2)], 60)
    for offset, lag, described in [(0, 2, 2), (1, 0, 0), (9, 0, -7)]:
        commit(cluster, name, name, [offset])
        wait_for_lag(broker, name, lag, described)


@pytest.mark.long
def test_the_assignment_of_a_connect_worker_is_not_read_as_partitions(page, cluster, broker):
    name, text, number = "kind-connect", wire.string, struct.Struct(">i").pack
    # Makes sure that the group's coordinator is loaded.
    create_topic(cluster, name)
    json_of(broker, f"groups reset {name} --topic {name} --to earliest")
    with wire.Connection(broker.port, timeout=60) as connection:
        protocols = text("connect") + number(1) + text("sessioned") + number(0)
        joined = connection.call(JOIN_GROUP, 0, text(name) + number(600_000) + text("") + protocols)
        assert joined.int16() == 0
        generation, _, member = joined.int32(), joined.string(), text(joined.string())
        like_a_consumers = bytes(2) + number(1) + text(name) + number(1) + number(0) + number(-1)
        assignments = number(1) + member + number(len(like_a_consumers)) + like_a_consumers
        assert connection.call(SYNC_GROUP, 0, text(name) + number(generation) + member + assignments).int16() == 0
    [listed] = api(broker, f"groups?q={name}")["groups"]
    assert (listed["kind"], listed["has_offsets"], listed["lag"]) == ("connect", False, None)
    assert api(broker, f"group?name={name}")["partitions"] == json_of(broker, f"groups describe {name}") == []
    assert [member["partitions"] for member in json_of(broker, f"groups members {name}")] == [[]]
    visit(page, broker, f"group?name={name}")
    expect(actions(page)).to_have_text(["Delete group"])
    expect(page.locator(".tile .label")).to_have_text(["State", "Members"])


@pytest.mark.long
def test_a_group_shows_who_blocks_its_rebalance(page, cluster, broker):
    def member(client_id):
        consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "blocked", "client.id": client_id})
        consumer.subscribe(["blocked"], on_revoke=lambda *_: None)
        return consumer

    create_topic(cluster, "blocked")
    busy = member("<b>busy</b>")
    wait_for("the assignment", lambda: busy.poll(0.1) or busy.assignment())
    late = member("late")
    wait_for("the rebalance", lambda: api(broker, "group/history?name=blocked")["problems"])
    visit(page, broker, "group?name=blocked")
    expect(page.get_by_text("waits in a rebalance: client <b>busy</b> at 127.0.0.1")).to_be_visible()
    expect(page.get_by_role("cell", name="with 1 member; causes: 1 joined")).to_be_visible()
    page.get_by_role("link", name="All events of this group").click()
    expect(page.get_by_text("group-rebalanced", exact=True)).to_be_visible()
    busy.close()
    late.close()
