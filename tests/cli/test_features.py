"""kafka-features, compared with Kafka's tool. No command here changes the shared cluster."""

import pytest


@pytest.mark.parametrize(("line", "code", "expected"), [
    ("describe", 0, "Feature: transaction.version"),
    ("describe", 0, "FinalizedVersionLevel: 4.3-IV0"),
    ("describe --node-id 1", 0, "Feature: group.version"),
    ("upgrade --feature transaction.version=2 --feature group.version=1", 0, "group.version was upgraded to 1."),
    ("downgrade --feature transaction.version=1 --dry-run", 0, "can be downgraded to 1."),
    ("upgrade --feature transaction.version=3 --feature group.version=1", 1, "only supports versions 0-2"),
    ("upgrade --feature transaction.version=1 --dry-run", 1, "without setting the upgrade type"),
    ("upgrade --feature unknown.version=1", 1, "does not support this feature"),
    ("disable --feature group.version --unsafe", 1, "cannot be disabled"),
    ("upgrade --feature group.version", 1, ""),
    ("upgrade", 1, ""),
])
def test_features(compare, line, code, expected):
    assert expected in compare(f"kafka-features {line}", hide=r"Epoch: \d+", code=code)
