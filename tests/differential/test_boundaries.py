"""Every field of every advertised API gets its boundary values, one field at a time."""

import re
from collections import defaultdict

import pytest

from boundaries import boundaries
from examples import EXAMPLES
from intended import assert_all_intended

#: Cases that are not sent.
OMITTED = re.compile("|".join([
    # Removes the only broker.
    r"UnregisterBroker BrokerId=1",
    # Ends Kafka's process.
    r"AddRaftVoter Listeners.Name=(empty|blank)",
    # A second member joins, so the response waits for the first. test_groups.py covers that.
    r"JoinGroup/again MemberId=empty|JoinGroup GroupId=blank",
    # The group would outlive the case and its topic.
    r"ConsumerGroupHeartbeat GroupId=blank",
    # Kafka fetches while it applies the release, so which records it delivers is a race.
    r"ShareFetch .*AcknowledgeTypes\[0\]=2",
    # Whether the transaction is already older than a millisecond or two is a race.
    r"ListTransactions DurationFilter=[12]",
    # Lists what only Kafka has accepted from other cases. test_administration.py covers filters.
    r"DescribeClientQuotas Components=empty",
]))

#: Cases that Kafka never answers. Vltava must.
UNANSWERED_BY_KAFKA = re.compile("|".join([
    r"AddPartitionsToTxn Transactions=empty",
    r"WriteTxnMarkers Markers.Topics(.PartitionIndexes)?=twice",
    r"AlterConfigs Resources=twice",
    r"DescribeClientQuotas Components.EntityType=longest",
    # Kafka looks for the partition's state for 30 seconds.
    r"DescribeShareGroupOffsets Groups.Topics.Partitions\[0\]=(2|max)",
    r"JoinGroup (Protocols=twice|Protocols.Metadata=long)",
    r"Produce\S* TopicData.PartitionData.Records=null",
]))

#: Cases that start a timer or a background task, so that only the response is deterministic.
RESPONSE_ONLY = re.compile("|".join([
    r"JoinGroup\S* RebalanceTimeoutMs=(min|-1|0)",
    r"ConsumerGroupHeartbeat\S* SubscribedTopicRegex=.*",
    r"OffsetCommit\S* RetentionTimeMs=.*",
]))


def test_every_advertised_api_has_an_example(pair):
    assert set(pair.versions) == {example.partition("/")[0] for example in EXAMPLES}


@pytest.mark.long(except_ids=["Produce", "Fetch", "Metadata", "ListOffsets", "JoinGroup", "OffsetCommit", "EndTxn"])
@pytest.mark.parametrize("example", EXAMPLES)
def test_boundary_values(scope, choose_versions, example):
    pair, api = scope.pair, example.partition("/")[0]
    cases = defaultdict(dict)
    for version in pair.versions[api]:
        with scope.case(f"{example} valid"):
            pair.call(api, version, **EXAMPLES[example](scope))
        for boundary in boundaries(api, version):
            cases[f"{example} {boundary}"][version] = boundary

    for label, by_version in cases.items():
        if OMITTED.fullmatch(label):
            continue
        for version in choose_versions(label, list(by_version)):
            with scope.case(label):
                request = by_version[version].apply(EXAMPLES[example](scope), scope.name())
                if UNANSWERED_BY_KAFKA.fullmatch(label):
                    assert "Connection" not in pair.vltava.call(api, version, **pair.ids.translate(request))
                    scope.discard_topic()
                else:
                    pair.call(api, version, **request)
                if request.get("Acks") == 0:
                    scope.topic().await_unacknowledged()
                if UNANSWERED_BY_KAFKA.fullmatch(label) or RESPONSE_ONLY.fullmatch(label):
                    scope.checks.clear()
    assert_all_intended(pair.mismatches)
