"""Distributed workers and change capture continue from the topics and offsets of an earlier release."""

import json

import pytest

from harness.processes import wait_for
from upgrade import archives, capture, workers
from upgrade.all_features import LINES, Installation
from upgrade.capture import FIRST_SEGMENT, INTERRUPTED, MIGRATED, STREAMING, Shop, changes
from upgrade.workers import get, wait_state

RELEASES_WITH_TABLE_STATE = [*(pytest.param(it, marks=pytest.mark.long) for it in ("8ce3c53", "d3f33d2")), "284705e"]


@pytest.fixture(scope="module", params=[*RELEASES_WITH_TABLE_STATE, "db78b2b"])
def release(request):
    return request.param


def upgrade(archive, directory):
    archives.unpack(archive, directory)
    installation = Installation(directory)
    try:
        installation.cluster.start()
        yield installation
    finally:
        installation.cluster.destroy()


@pytest.fixture(scope="module")
def with_workers(release, tmp_path_factory):
    yield from upgrade(f"{release}-workers", tmp_path_factory.mktemp("workers"))


@pytest.fixture(scope="module")
def with_capture(release, tmp_path_factory):
    yield from upgrade(f"{release}-capture", tmp_path_factory.mktemp("capture"))


@pytest.fixture(scope="module")
def shop(release, with_capture):
    """For 0.1.3 its slots are behind the offsets, so only an offset keeps the captured changes from being repeated.

    A later offset has the time of its last commit. With such slots, it would show that the database was rebuilt.
    """
    shop = Shop()
    try:
        shop.start()
        shop.create_tables()
        shop.make_captured_changes()
        shop.enter_segment(FIRST_SEGMENT + 2)
        if release != "db78b2b":
            shop.advance_slots(json.loads((with_capture.directory / capture.POSITIONS).read_text()))
        yield shop
    finally:
        shop.destroy()


@pytest.mark.parametrize("group", workers.GROUPS)
def test_a_distributed_worker_continues_the_connectors_of_its_group(with_workers, group):
    worker, configs = workers.worker_of(with_workers, group), workers.connectors(group)
    source, running, paused = (worker.directory / file for file in workers.FILES)
    try:
        worker.start()
        assert worker.call("GET", "/connectors")[1] == sorted(config["name"] for config in configs.values())
        for role, config in configs.items():
            name = config["name"]
            assert get(worker, name, "config") == config
            wait_state(worker, name, workers.STATES[role])
            assert get(worker, name, "topics") == {name: {"topics": [group]}}
        [stored] = get(worker, f"{group}-source", "offsets")["offsets"]
        assert (stored["partition"], stored["offset"]["position"]) == ({"filename": "input.txt"}, len(LINES))

        # Unpacking gave the file a new inode, which an upgrade would not do.
        assert "inode" in stored["offset"]
        stored["offset"]["inode"] = source.stat().st_ino
        assert worker.call("PATCH", f"/connectors/{group}-source/offsets", {"offsets": [stored]})[0] == 200
        with source.open("a") as file:
            file.write("third\n")
        assert worker.call("PUT", f"/connectors/{group}-source/resume")[0] == 202
        wait_for("the new line", lambda: running.read_text().endswith("third\n"), 60)
        assert paused.read_text() == LINES
        assert worker.call("PUT", f"/connectors/{group}-paused/resume")[0] == 202
        wait_for("the resumed sink", lambda: paused.read_text().endswith("third\n"), 60)
        assert running.read_text() == paused.read_text() == LINES + "third\n"
    finally:
        worker.kill()


@pytest.mark.parametrize("name, captured, expected", [
    (STREAMING, [("r", 1), ("r", 2), ("c", 3), ("u", 1)], [("u", 2), ("u", 3), ("c", 5)]),
    # The snapshot stands for the update of row 3, which it had not read.
    (INTERRUPTED, [("r", 1), ("r", 2)], [("u", 2), ("r", 3), ("r", 4), ("c", 5)]),
], ids=[STREAMING, INTERRUPTED])
def test_change_capture_continues_without_a_repetition_or_a_gap(with_capture, shop, name, captured, expected):
    worker = capture.worker_of(with_capture, name)
    with_capture.cluster.wait_in_sync(f"{name}.public.{name}")
    assert changes(with_capture, name) == captured
    shop.sql(f"UPDATE {name} SET price = 20 WHERE id = 2; UPDATE {name} SET price = 30 WHERE id = 3")

    def wait_for_records(count):
        def has_records():
            assert (task := worker.task(name)).get("state") != "FAILED", task
            return len(changes(with_capture, name)) >= len(captured) + count

        wait_for("the records", has_records, 60, 0.2)

    try:
        worker.start(shop.connector(name))
        wait_for_records(len(expected) - 1)
        shop.sql(f"INSERT INTO {name} VALUES (5, 5)")
        wait_for_records(len(expected))
        assert changes(with_capture, name) == captured + expected
        assert worker.task(name)["gaps"] == 0
    finally:
        worker.kill()


@pytest.mark.parametrize("release", RELEASES_WITH_TABLE_STATE, indirect=True)
@pytest.mark.parametrize("name", MIGRATED)
def test_change_capture_rereads_a_table_that_was_migrated_during_the_upgrade(with_capture, shop, name):
    """The WAL has no change of a row, so only the stored state of the table shows the migration."""
    worker, topic = capture.worker_of(with_capture, name), f"{name}.public.{name}"
    shop.sql(f"ALTER TABLE {name} ADD COLUMN stock int DEFAULT 7")
    try:
        worker.start(shop.connector(name))
        wait_for("the incremental snapshot", lambda: len(changes(with_capture, name)) > 1, 60, 0.2)
        before, after = (json.loads(record.value()) for record in with_capture.read(topic))
        assert (after["source"]["snapshot"], after["after"]) == ("incremental", before["after"] | {"stock": 7})
        assert worker.task(name)["gaps"] == 0
    finally:
        worker.kill()
