"""Checks what read_committed consumers saw against the outcomes that transactional producers were given."""

from collections import Counter, defaultdict
from collections.abc import Iterator

from .checker import MAX_TOLD, Violation
from .events import History, Transaction, TransactionalRead

COMMITTED, ABORTED, UNKNOWN = "committed", "aborted", "unknown"


def check_transactions(history: History, readers: list[str]) -> list[Violation]:
    """The first few violations of each kind. Every reader must have read to the end of the topic."""
    by_kind: dict[str, list[Violation]] = defaultdict(list)
    for violation in _violations(history, readers):
        by_kind[violation.kind].append(violation)
    return [violation for violations in by_kind.values() for violation in violations[:MAX_TOLD]]


def _violations(history: History, readers: list[str]) -> Iterator[Violation]:
    reads: dict[int, list[TransactionalRead]] = defaultdict(list)
    for read in history.of[TransactionalRead]:
        reads[read.transaction].append(read)
    for transaction in history.of[Transaction]:
        seen = reads.pop(transaction.number, [])
        for kind, what in _faults(transaction, seen, readers):
            yield Violation(kind, f"{transaction}: {what}", at=transaction.at)
    for unsent in reads.values():
        yield Violation("unknown-record", f"{unsent[0]} was never sent", at=unsent[0].at)


def _faults(transaction: Transaction, reads: list[TransactionalRead], readers: list[str]) -> Iterator[tuple[str, str]]:
    if transaction.outcome == ABORTED:
        yield from (("aborted-read", str(read)) for read in reads)
        return
    yield from (("uncommitted-read", str(read)) for read in reads if read.at < transaction.ending_at)
    for reader in readers:
        counts = Counter(read.partition for read in reads if read.reader == reader)
        if any(count > 1 for count in counts.values()):
            yield "duplicate", f"{reader} read {dict(counts)}"
        if counts and set(counts) != set(range(transaction.partitions)):
            yield "torn-transaction", f"{reader} read it in partitions {sorted(counts)} only"
        # A transaction that any reader saw is committed, whatever its producer learned.
        if not counts and (reads or transaction.outcome == COMMITTED):
            yield "lost-commit", f"{reader} never read it"
