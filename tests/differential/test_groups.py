"""Every group request in every state of a group, from the right member and from wrong ones."""

import re
from dataclasses import replace

import pytest

from intended import assert_all_intended
from resources import Member


def await_rebalance(member):
    member.pair.poll(lambda response: response["Groups"][0]["GroupState"] == "PreparingRebalance",
                     "DescribeGroups", Groups=[member.group])


def rebalanced(leader):
    """Adds a second member to a stable group, and returns it when both have joined."""
    follower = Member(leader.pair, leader.group, leader.topic).pending()
    joining = leader.pair.begin("JoinGroup", **follower.join())
    await_rebalance(leader)
    leader.pair.call("Heartbeat", **leader.identity())
    leader.joined()
    return follower.on_join(joining())


def preparing(scope):
    member = scope.member().stable().committed()
    scope.pair.require("LeaveGroup", **rebalanced(member).leave())
    return member


def empty(scope):
    member = scope.member().stable().committed()
    scope.pair.require("LeaveGroup", **member.leave())
    return member


def replaced(scope):
    member = scope.member("instance").stable()
    replace(member, id="").joined()
    return member


def left(member, epoch):
    member.pair.require("ConsumerGroupHeartbeat", **member.heartbeat() | {"MemberEpoch": epoch})
    return member


def resubscribed(scope, topics):
    member = scope.member().consuming()
    return member.on_heartbeat(
        scope.pair.require("ConsumerGroupHeartbeat", **member.heartbeat(), SubscribedTopicNames=topics)
    )


def upgraded(scope):
    """A classic member of a group that a member with the consumer protocol has converted."""
    member = scope.member().stable()
    other = Member(scope.pair, member.group, replace(member.topic, name=scope.name()), id="other").consuming()
    return member, other


def downgraded(scope):
    member, other = upgraded(scope)
    member.stable()
    left(other, -1)
    return member


STATES = {
    "classic-missing": lambda s: s.member(),
    "classic-offsets-only": lambda s: s.member().committed(),
    "classic-pending": lambda s: s.member().pending(),
    "classic-completing": lambda s: s.member().joined(),
    "classic-stable": lambda s: s.member().stable().committed(),
    "classic-static": lambda s: s.member("instance").stable(),
    "classic-replaced": replaced,
    "classic-preparing": preparing,
    "classic-empty": empty,
    "consumer-stable": lambda s: s.member().consuming().committed(),
    "consumer-static": lambda s: s.member("instance").consuming(),
    "consumer-static-away": lambda s: left(s.member("instance").consuming(), -2),
    "consumer-revoking": lambda s: resubscribed(s, [s.name()]),
    "consumer-bumped": lambda s: resubscribed(s, [s.topic().name, s.name()]),
    "consumer-empty": lambda s: left(s.member().consuming().committed(), -1),
    "consumer-upgraded": lambda s: upgraded(s)[0],
    "consumer-downgraded": downgraded,
}

SENDERS = {
    "member": lambda m: m,
    "older-epoch": lambda m: replace(m, epoch=m.epoch - 1),
    "newer-epoch": lambda m: replace(m, epoch=m.epoch + 1),
    "stranger": lambda m: replace(m, id="stranger"),
    "other-instance": lambda m: replace(m, id=m.id or "stranger", instance="other"),
    "admin": lambda m: replace(m, id="", epoch=-1, instance=None),
}
EPOCHLESS = ["member", "stranger", "other-instance"]

#: The request, and the senders that it tells apart.
REQUESTS = {
    "JoinGroup": (Member.join, EPOCHLESS),
    "SyncGroup": (Member.sync, SENDERS),
    "Heartbeat": (Member.identity, SENDERS),
    "LeaveGroup": (Member.leave, EPOCHLESS),
    "OffsetCommit": (Member.commit, SENDERS),
    "OffsetFetch": (Member.fetch_offsets, SENDERS),
    "OffsetDelete": (Member.delete_offset, ["admin"]),
    "DeleteGroups": (lambda m: {"GroupsNames": [m.group]}, ["admin"]),
    "DescribeGroups": (lambda m: {"Groups": [m.group]}, ["admin"]),
    "ConsumerGroupHeartbeat": (Member.heartbeat, SENDERS),
    "ConsumerGroupHeartbeat/join": (Member.first_heartbeat, EPOCHLESS),
    "ConsumerGroupHeartbeat/leave": (lambda m: m.identity() | {"MemberEpoch": -1}, EPOCHLESS),
    "ConsumerGroupHeartbeat/away": (lambda m: m.identity() | {"MemberEpoch": -2}, EPOCHLESS),
    "TxnOffsetCommit": (Member.commit, SENDERS),
}

OMITTED = re.compile("|".join([
    # A client that changes its protocol restarts, and so has a new member id.
    r"ConsumerGroupHeartbeat/join from (member|other-instance) in (classic-(?!missing|offsets).*|consumer-\w+graded)",
    r"JoinGroup from member in consumer-(stable|static|static-away|revoking|bumped)",
    # Which of two members gets which unowned partition depends on their random ids.
    r"ConsumerGroupHeartbeat/join from stranger in classic-(completing|preparing)",
]))


@pytest.mark.long(except_ids=["classic-stable", "consumer-stable"])
@pytest.mark.parametrize("state", STATES)
def test_requests_in_each_group_state(scope, choose_versions, state):
    pair = scope.pair
    for name, (build, senders) in REQUESTS.items():
        api = name.partition("/")[0]
        for sender in senders:
            label = f"{name} from {sender} in {state}"
            if OMITTED.fullmatch(label):
                continue
            versions = pair.versions[api]
            if (api, sender) == ("JoinGroup", "other-instance"):
                # Older versions have no instance id, so that this sender would be the member itself.
                versions = [version for version in versions if version >= 5]
            for version in choose_versions(label, versions):
                with scope.case(label):
                    request = build(SENDERS[sender](STATES[state](scope)))
                    if api == "TxnOffsetCommit":
                        request |= scope.producer().initialized().identity()
                        pair.require("AddOffsetsToTxn", **request)
                    pair.call(api, version, **request)
    assert_all_intended(pair.mismatches)


def test_classic_follower_waits_for_the_assignment(scope):
    pair = scope.pair
    for version in pair.versions["SyncGroup"]:
        with scope.case("two members"):
            leader = scope.member().stable()
            follower = rebalanced(leader)
            syncing = pair.begin("SyncGroup", version, **follower.sync() | {"Assignments": []})
            pair.require("SyncGroup", version, **follower.sync() | leader.identity())
            assert syncing()["Assignment"]
            follower.joined()
    assert_all_intended(pair.mismatches)


def test_downgrade_before_the_classic_member_has_rejoined(scope):
    with scope.case("downgraded before rejoining"):
        member, other = upgraded(scope)
        left(other, -1)
        scope.pair.call("OffsetCommit", **member.commit())
    assert_all_intended(scope.pair.mismatches)
