"""Checks a share group's deliveries, acknowledgements and dead letters against the log."""

from collections import defaultdict
from collections.abc import Iterator

from .checker import MAX_TOLD, Log, Violation
from .events import DeadLetter, Delivery, History

ACCEPT, RELEASE, REJECT = "ACCEPT", "RELEASE", "REJECT"
DELIVERY_LIMIT = 10


def check_queue(history: History, log: Log) -> list[Violation]:
    """The first few violations of each kind. The group must have finished the topic."""
    deliveries: dict[tuple[int, int], list[Delivery]] = defaultdict(list)
    letters: dict[tuple[int, int], list[DeadLetter]] = defaultdict(list)
    for delivery in history.of[Delivery]:
        deliveries[delivery.partition, delivery.offset].append(delivery)
    for letter in history.of[DeadLetter]:
        letters[letter.partition, letter.offset].append(letter)
    values = {(partition, offset): value for partition, records in log.items() for offset, value in records.items()}
    by_kind: dict[str, list[Violation]] = defaultdict(list)
    for place in sorted({*values, *deliveries, *letters}):
        for kind in _faults(values.get(place), deliveries[place], letters[place]):
            by_kind[kind].append(Violation(kind, f"{place}: {deliveries[place]}, {letters[place]}", *place))
    return [violation for violations in by_kind.values() for violation in violations[:MAX_TOLD]]


def _faults(value: str | None, deliveries: list[Delivery], letters: list[DeadLetter]) -> Iterator[str]:
    actions = {delivery.action for delivery in deliveries}
    if ({each.value for each in deliveries} | {each.value for each in letters}) - {value}:
        yield "changed-job"
    # An accept that was not confirmed may have taken effect.
    if ACCEPT not in actions and not letters:
        yield "lost-job"
    # A delivery counts even if its response is lost, so any record may reach the limit.
    if REJECT not in actions and any(letter.delivery_count < DELIVERY_LIMIT for letter in letters):
        yield "needless-dead-letter"
    if any(delivery.delivery_count > DELIVERY_LIMIT for delivery in deliveries):
        yield "delivered-past-limit"
    finished = [each.confirmed_at for each in deliveries if each.action != RELEASE and each.confirmed_at is not None]
    if finished and any(delivery.requested_after > min(finished) for delivery in deliveries):
        yield "delivered-after-finish"
