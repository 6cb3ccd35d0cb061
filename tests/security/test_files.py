"""Other users of a host cannot read the records, and the node's group can."""

import json
import os
import re
import subprocess
import tempfile
from pathlib import Path

import pytest
from confluent_kafka import Producer

from harness.processes import Cluster, binary, running, wait_for

UNIT = (Path(__file__).parents[2] / "deploy/systemd/vltava.service").read_text()
STRANGER = 54321
RECORD = "card 4111-1111"

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="runs commands as other users")


@pytest.fixture
def cluster():
    """Unlike pytest's directories, this one is open to all users."""
    previous = os.umask(0o022)
    with tempfile.TemporaryDirectory(prefix="vltava files ") as directory:
        Path(directory).chmod(0o755)
        yield Cluster(Path(directory), 1)
    os.umask(previous)


def write_record(cluster):
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("orders", RECORD)
    assert not producer.flush(60)


def can_read(directory, group=STRANGER):
    command = ["grep", "-rl", RECORD, directory]
    return bool(subprocess.run(command, user=STRANGER, group=group, extra_groups=[], capture_output=True).stdout)


def advice(cluster):
    command = [binary(), "doctor", "--production", "-b", cluster.bootstrap, "-o", "json"]
    rows = json.loads(subprocess.run(command, capture_output=True, timeout=120, check=False).stdout)
    return [row["fix"] for row in rows if "other users" in row["problem"]]


def test_a_new_data_directory_is_open_only_to_the_group(cluster):
    with running(cluster):
        assert cluster.brokers[0].data.stat().st_mode & 0o777 == 0o750


@needs_root
@pytest.mark.long
def test_the_unit_closes_the_files_in_an_open_directory(cluster):
    assert re.search("^StateDirectoryMode=0750$", UNIT, re.M)
    data = cluster.brokers[0].data
    data.mkdir(parents=True)
    os.umask(int(re.search("^UMask=(.*)$", UNIT, re.M)[1], 8))
    with running(cluster):
        write_record(cluster)
        assert can_read(data, os.getgid()) and not can_read(data)
        assert not advice(cluster)


@needs_root
@pytest.mark.long
def test_an_existing_directory_stays_open_until_the_doctors_advice_is_followed(cluster):
    data = cluster.brokers[0].data
    data.mkdir(parents=True)
    with running(cluster):
        write_record(cluster)
        assert can_read(data)
        (fix,) = wait_for("the finding", lambda: advice(cluster))
        subprocess.run(re.search("`(chmod .*?)`", fix)[1], shell=True, check=True)
        assert can_read(data, os.getgid()) and not can_read(data)
        wait_for("the finding to end", lambda: not advice(cluster))
