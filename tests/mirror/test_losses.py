"""A source that loses or deletes records is noticed, and `verify` says what it has compared."""

import json
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from mirroring import commit, committed, create, follow, producer, purge, read, run, wait_status, write

pytestmark = pytest.mark.long


def test_a_source_that_is_restored_from_a_backup_stops_records_and_group_offsets(start, tmp_path):
    source, target = start(), start()
    create(source, "t", configs={"cleanup.policy": "compact"})
    write(producer(source), "t", 5)
    commit(source, "g", "t", 5)
    source.stop()
    shutil.copytree(source.brokers[0].data, tmp_path / "backup")
    write(producer(source.start()), "t", 5)
    follow(source, target)
    source.stop()
    source.brokers[0].wipe()
    shutil.copytree(tmp_path / "backup", source.brokers[0].data)
    # The leader epoch, the producer id and the bounds of the batch can all repeat.
    client = producer(source.start())
    for _ in range(2):
        write(client, "t", 5)
    commit(source, "g", "t", 8)
    wait_status(target, "t", state="stopped", end_offset=10)
    assert committed(target, "g", "t") == 5


def test_retention_stops_an_empty_copy_after_a_restart_until_it_may_skip(start):
    source, target = start(), start()
    create(source, "t")
    commit(source, "g", "t", 0)
    follow(source, target)
    target.stop()
    write(producer(source), "t", 10)
    purge(source, "t", 6)
    wait_status(target.start(), "t", state="stopped", lag_records=10)
    run(target, "mirror update m --skip-deleted")
    run(target, "mirror resume m")
    run(target, "mirror promote m --yes --quiet-period 0")
    assert list(read(target, "t")) == [6, 7, 8, 9]


def test_verify_outlasts_idle_connections_and_retention_but_not_an_open_transaction(start):
    source, target = start(connections_max_idle_ms="5000"), start()
    client = producer(source, "open")
    client.begin_transaction()
    write(client, "open", 1)
    run(source, "perf produce t --records 10000 --size 1000")
    follow(source, target)
    assert "behind an open transaction" in run(target, "mirror verify m --topics open", 1).stdout
    time.sleep(10)
    run(target, "mirror verify m --topics t")
    run(target, "mirror update m --throttle 500kB")
    with ThreadPoolExecutor() as pool:
        verification = pool.submit(run, target, "mirror verify m --topics t")
        time.sleep(2)
        purge(source, "t", 9900)
    assert json.loads(verification.result().stdout)[0]["records"] == 100
