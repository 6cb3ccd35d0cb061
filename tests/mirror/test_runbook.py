"""Types the commands of docs/start/migration.md."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from mirroring import TIMEOUT, commit, committed, create, producer, read, write
from sources import jars

from harness.connect import JavaWorker
from harness.kafka import KafkaCluster
from harness.processes import binary, wait_for

PAGE = Path(__file__).parents[2] / "docs/start/migration.md"


@pytest.mark.long
def test_there_and_both_ways_back(start, tmp_path, request):
    kafka, vltava = start(KafkaCluster, jars=jars("4.4")), start()
    worker = JavaWorker(tmp_path / "worker", kafka.bootstrap, "Standalone")
    request.addfinalizer(worker.kill)
    addresses = {"kafka-1:9092": kafka.bootstrap, "vltava-1:9092": vltava.bootstrap, "connect-1:8083": worker.url}
    page = re.sub(r"[a-z]+-1:\d+", lambda address: addresses[address[0]], PAGE.read_text())
    check, copy, switch, back_before, back_after = re.findall(r"```sh\n(.*?)```", page, re.DOTALL)
    (tmp_path / "vltava").symlink_to(binary())

    def enter(commands):
        script = f"{check.splitlines()[0]}\n{commands}"
        return subprocess.check_output(["bash", "-eo", "pipefail", "-c", script], cwd=tmp_path, text=True, timeout=300,
                                       input="y\n", env={"PATH": f"{tmp_path}:{os.environ['PATH']}"})

    create(kafka, "orders", 2)
    write(producer(kafka), "orders", 100)
    commit(kafka, "billing", "orders", 60)
    assert "orders" in enter(check)
    assert "equal" in enter(copy)
    enter(back_before)
    assert not vltava.topic("orders")

    enter(copy)
    assert "billing" in enter(switch)
    assert committed(vltava, "billing", "orders") == 60
    client = producer(vltava, "payer")
    for end in [client.abort_transaction, client.commit_transaction]:
        client.begin_transaction()
        write(client, "orders", 10)
        end(TIMEOUT)

    worker.start()
    enter(back_after)
    wait_for("the records to return", lambda: len(read(kafka, "orders")) >= 110, TIMEOUT, 0.5)
    assert list(read(kafka, "orders").values()) == list(read(vltava, "orders").values())
    assert committed(kafka, "billing", "orders") == 60
