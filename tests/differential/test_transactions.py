"""Every transactional request in every state of a transaction, from the right producer and from wrong ones."""

from dataclasses import replace

import pytest

from intended import assert_all_intended


def fenced(producer):
    """A new instance's InitProducerId aborts the open transaction."""
    producer.pair.call("InitProducerId", **replace(producer, id=-1, epoch=-1).init())
    return producer


#: Each begins with a producer at epoch 1, so that an older epoch exists.
STATES = {
    "missing": lambda p: replace(p, name=p.name + "-missing"),
    "empty": lambda p: p,
    "ongoing": lambda p: p.written(),
    "committed": lambda p: p.written().ended(commit=True),
    "aborted": lambda p: p.written().ended(commit=False),
    "fenced": lambda p: fenced(p.written()),
    "ongoing-v2": lambda p: p.written(v2=True),
    "committed-v2": lambda p: p.written(v2=True).ended(commit=True, v2=True),
    "aborted-v2": lambda p: p.written(v2=True).ended(commit=False, v2=True),
}

SENDERS = {
    "producer": lambda p: p,
    "older-epoch": lambda p: replace(p, epoch=p.epoch - 1),
    "newer-epoch": lambda p: replace(p, epoch=p.epoch + 1),
    "stranger": lambda p: replace(p, id=p.id + (1 << 40)),
}

REQUESTS = {
    "InitProducerId": lambda _, p: p.init(),
    "AddPartitionsToTxn": lambda _, p: p.add_partition(1),
    "AddPartitionsToTxn/verify": lambda _, p: p.add_partition(verify_only=True),
    "AddOffsetsToTxn": lambda s, p: p.identity() | {"GroupId": s.name()},
    "TxnOffsetCommit": lambda s, p: p.identity() | s.member().commit(),
    "Produce": lambda _, p: p.produce(),
    "Produce/gap": lambda _, p: replace(p, sequence=p.sequence + 1).produce(),
    "Produce/plain": lambda _, p: replace(p, name=None).produce(),
    "EndTxn/commit": lambda _, p: p.identity() | {"Committed": True},
    "EndTxn/abort": lambda _, p: p.identity() | {"Committed": False},
    "WriteTxnMarkers": lambda _, p: {"Markers": [p.identity() | {"Topics": p.topic.entry(PartitionIndexes=[0])}]},
}


@pytest.mark.long(except_ids=["ongoing", "ongoing-v2"])
@pytest.mark.parametrize("state", STATES)
def test_requests_in_each_transaction_state(scope, choose_versions, state):
    pair = scope.pair
    for name, build in REQUESTS.items():
        api = name.partition("/")[0]
        for sender, impersonate in SENDERS.items():
            label = f"{name} from {sender} in {state}"
            for version in choose_versions(label, pair.versions[api]):
                with scope.case(label):
                    producer = STATES[state](scope.producer().initialized().initialized())
                    pair.call(api, version, **build(scope, impersonate(producer)))
    assert_all_intended(pair.mismatches)
