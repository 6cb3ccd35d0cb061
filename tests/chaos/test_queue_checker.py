"""Sound histories of a share group pass, and each planted violation is reported under its name."""

import pytest

from chaos.events import DeadLetter, Delivery, History
from chaos.queue_checker import ACCEPT, DELIVERY_LIMIT, REJECT, RELEASE, check_queue

LETTER = DeadLetter(0, 7, "job", 1, 9.0)


def delivery(action, requested_after=1.0, confirmed_at=2.0, **fields):
    return Delivery("worker", 0, 7, "job", 1, action, requested_after, confirmed_at, 9.0)._replace(**fields)


@pytest.mark.parametrize(("events", "expected"), [
    ([delivery(ACCEPT)], None),
    ([delivery(RELEASE), delivery(ACCEPT, 3.0, 4.0)], None),
    ([delivery(ACCEPT, confirmed_at=None), delivery(ACCEPT, 3.0, 4.0)], None),
    ([delivery(ACCEPT), delivery(ACCEPT, 0.5, None)], None),
    ([delivery(REJECT), LETTER, LETTER], None),
    ([LETTER._replace(delivery_count=DELIVERY_LIMIT)], None),
    ([], "lost-job"),
    ([delivery(RELEASE)], "lost-job"),
    ([delivery(REJECT)], "lost-job"),
    ([delivery(ACCEPT), delivery(ACCEPT, 3.0, None)], "delivered-after-finish"),
    ([delivery(REJECT), LETTER, delivery(REJECT, 3.0, 4.0)], "delivered-after-finish"),
    ([delivery(ACCEPT), LETTER], "needless-dead-letter"),
    ([delivery(ACCEPT, delivery_count=DELIVERY_LIMIT + 1)], "delivered-past-limit"),
    ([delivery(ACCEPT, value="other")], "changed-job"),
    ([delivery(ACCEPT), delivery(ACCEPT, offset=8)], "changed-job"),
    ([delivery(REJECT), LETTER._replace(value="")], "changed-job"),
])
def test_one_record(events, expected):
    history = History()
    for event in events:
        history.note(event)
    assert [violation.kind for violation in check_queue(history, {0: {7: "job"}})] == ([expected] if expected else [])
