"""Sound transactional histories pass, and each planted violation is reported under its name."""

import pytest

from chaos.events import History, Transaction, TransactionalRead
from chaos.transaction_checker import ABORTED, COMMITTED, UNKNOWN, check_transactions


def violations(outcome, live, end, read_at=2.0, number=7):
    """Transaction 7 writes to two partitions; `live` and `end` are the partitions in which each reader sees it."""
    history = History()
    history.note(Transaction(7, 2, outcome, 1.0, 3.0))
    for reader, partitions in (("live", live), ("end", end)):
        for offset, partition in enumerate(partitions):
            history.note(TransactionalRead(reader, number, partition, offset, read_at))
    return {violation.kind for violation in check_transactions(history, ["live", "end"])}


@pytest.mark.parametrize(("outcome", "live", "end", "expected"), [
    (COMMITTED, [0, 1], [0, 1], set()),
    (ABORTED, [], [], set()),
    (UNKNOWN, [], [], set()),
    (UNKNOWN, [0, 1], [1, 0], set()),
    (ABORTED, [], [1], {"aborted-read"}),
    (COMMITTED, [], [], {"lost-commit"}),
    (UNKNOWN, [0, 1], [], {"lost-commit"}),
    (UNKNOWN, [0], [0], {"torn-transaction"}),
    (COMMITTED, [0, 1], [1], {"torn-transaction"}),
    (COMMITTED, [0, 1, 1], [0, 1], {"duplicate"}),
])
def test_reads_must_match_the_outcome(outcome, live, end, expected):
    assert violations(outcome, live, end) == expected


def test_a_read_before_the_commit_is_reported():
    assert violations(COMMITTED, [0, 1], [0, 1], read_at=0.5) == {"uncommitted-read"}


def test_a_record_of_no_transaction_is_reported():
    assert violations(ABORTED, [0], [], number=8) == {"unknown-record"}
