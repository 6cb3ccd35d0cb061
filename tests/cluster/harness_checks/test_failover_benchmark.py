"""The failover benchmark finds the manual's settings, and its audit finds each kind of fault."""

import pytest

from performance.failover import audit, settings


@pytest.mark.parametrize("library", ["librdkafka", "Java", "kafka-python", "franz-go"])
def test_the_manual_has_settings_for_both_roles(library):
    assert settings.published(library, "producer")
    assert settings.published(library, "consumer")


@pytest.mark.parametrize(("read", "passes"), [
    ("012", True), ("0123", True), ("12", False), ("02", False), ("01", False), ("0112", False), ("021", False),
])
def test_the_audit_requires_every_record_once_and_in_order(read, passes):
    def records(numbers):
        return [audit.Record("Java", 0, int(number), 0, 0) for number in numbers]

    assert (audit.problems(records("012"), records(read)) == []) == passes
