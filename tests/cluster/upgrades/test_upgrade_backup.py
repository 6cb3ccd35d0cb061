"""The backup points of an earlier release can be restored, and its cluster continues them."""

from datetime import UTC, datetime

import pytest

from harness.commands import vltava
from harness.startup import command, rows
from upgrade import archives, backup
from upgrade.backup import CONFIGS, EARLY, LATE, SCHEMAS, START_OFFSET, Backups
from upgrade.services import committed

LONG_RELEASES = [pytest.param(release, marks=pytest.mark.long) for release in ("8ce3c53", "d3f33d2")]
ORDERS = list(enumerate(EARLY + LATE))[START_OFFSET:]


@pytest.fixture(params=["db78b2b", *LONG_RELEASES, "284705e"])
def old(request, tmp_path):
    """It has not started."""
    archives.unpack(f"{request.param}-backup", tmp_path)
    installation = Backups(tmp_path)
    yield installation
    installation.cluster.destroy()


@pytest.fixture
def new(old, tmp_path):
    """An empty cluster with the same bucket. It has not started."""
    installation = Backups(tmp_path, "new")
    yield installation
    installation.cluster.destroy()


def records(installation, topic):
    return [(record.offset(), record.value()) for record in installation.read(topic)]


def assert_state_of_the_last_point(installation):
    broker = installation.broker
    assert installation.values("history") == EARLY + LATE
    assert installation.values("payments") == [b"committed"]
    assert installation.values("payments", "read_uncommitted") == [b"aborted", b"committed", b"open"]
    assert committed(installation, "orders") == backup.LATE_POSITION
    installation.wait_queue(waiting=len(LATE) - 1)
    for schema_id, (subject, schema) in enumerate(SCHEMAS.items(), 1):
        assert installation.registry.call("POST", f"/subjects/{subject}", schema)["id"] == schema_id
    for entity, config in CONFIGS.items():
        assert config in vltava(installation.cluster, "kafka-configs", "--describe", *entity.split())
    assert {row["user"] for row in rows(broker, "users", "list")} == {"alice", "bob"}
    acls = {(row["principal"], row["permission"]) for row in rows(broker, "acls", "list")}
    assert acls == {("User:*", "ALLOW"), ("User:bob", "DENY")}


def test_a_new_cluster_is_restored_from_the_last_point(new):
    new.cluster.start()
    assert {row["result"] for row in rows(new.broker, "restore")} == {"restored"}
    assert records(new, "orders") == ORDERS
    assert_state_of_the_last_point(new)


def test_an_earlier_point_has_records_that_were_deleted_since(new):
    began = datetime.fromtimestamp(int(new.early_point_file.read_text()) / 1000, UTC)
    new.cluster.start()
    times = [row["time"] for row in rows(new.broker, "restore", "--list-points")]
    command(new.broker, "restore", "--at", next(time for time in times if datetime.fromisoformat(time) > began))
    assert new.values("orders") == new.values("history") == EARLY
    assert committed(new, "orders") == backup.EARLY_POSITION


def test_the_upgraded_cluster_builds_its_next_point_on_the_released_ones(old, new):
    def uploads_of_released_records():
        keys = [key for key in old.store.objects() if "/backup/logs/" in key and key.endswith(".log")]
        return {key for key in keys if LATE[-1] in old.store.get(key)}

    released = uploads_of_released_records()
    old.enable_backups()
    old.cluster.start().wait_in_sync("orders", "history", "payments", "jobs")
    assert_state_of_the_last_point(old)
    old.write("orders", b"after the upgrade")
    old.wait_point()
    old.cluster.destroy()
    assert uploads_of_released_records() == released != set()

    command(new.cluster.start().broker(1), "restore", "--topics", "orders")
    assert records(new, "orders") == [*ORDERS, (len(EARLY + LATE), b"after the upgrade")]
