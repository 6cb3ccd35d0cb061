"""`vltava doctor` finds each problem in a real cluster, and its advice makes the finding go away."""

import os
import shlex
import socket
import subprocess
import time

import pytest
from confluent_kafka import Producer
from harness import certificates
from harness.doctor import LOAD, is_about_load
from harness.processes import REPLICATED, Cluster, binary, running, wait_for
from harness.secure import SecureCluster, key_store
from upgrade import archives, fixture

from shell import DEADLINE, Shell


def findings(shell, options=""):
    """Without the findings about this machine's own disk and load."""
    rows = shell.rows(f"doctor {options}", code=None)
    return [row for row in rows if "is nearly full" not in row["problem"] and not is_about_load(row)]


def find(shell, text, options=""):
    return wait_for(text, lambda: [row for row in findings(shell, options) if text in row["problem"]])[0]


def follow(finding, directory=None):
    program, *arguments = shlex.split(finding["command"])
    assert program == "vltava"
    done = subprocess.run([binary(), *arguments], capture_output=True, text=True, timeout=DEADLINE, cwd=directory)
    assert done.returncode == 0, done


def wait_healthy(shell):
    wait_for("no findings", lambda: findings(shell) == [])


def open_transaction(cluster, topic, **settings):
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "-it's stuck", **settings})
    producer.init_transactions(DEADLINE)
    producer.begin_transaction()
    producer.produce(topic, b"x")
    assert producer.flush(DEADLINE) == 0


def test_throttles_transactions_and_disks(tmp_path):
    with running(Cluster(tmp_path, 1)) as cluster:
        shell = Shell(cluster.bootstrap)
        shell.run("topics create t")
        assert findings(shell) == []
        disk = os.statvfs(tmp_path)
        if disk.f_bavail > disk.f_blocks / 8:
            said = shell.run("doctor").stdout
            assert said == "No problem found. All checks ran.\n" or LOAD.search(said), said

        shell.run("configs set topic t follower.replication.throttled.replicas=*")
        for broker in ("1", "default"):
            shell.run(f"configs set broker {broker} leader.replication.throttled.rate=5")
        assert "$ vltava configs unset topic t follower" in shell.run("doctor", code=3).stdout
        open_transaction(cluster, "t")
        assert [row["check"] for row in findings(shell)] == ["throttles"] * 3
        found = findings(shell, "--max-transaction-age 0")
        assert [row["check"] for row in found] == ["transactions"] + ["throttles"] * 3
        for finding in found:
            follow(finding)
        wait_for("no findings", lambda: findings(shell, "--max-transaction-age 0") == [])

        broker = cluster.broker(1)
        broker.stop()
        (tmp_path / "file").touch()
        broker.settings |= {"log.dirs": f"{broker.data},{tmp_path}/file/data",
                            "vltava.disk.reserve.bytes": str(1 << 60)}
        broker.process = None
        cluster.start()
        assert find(shell, "file/data of broker 1 is offline")["severity"] == "critical"
        follow(find(shell, "is full and refuses writes"))
        shell.run("doctor", code=1)


def test_the_age_of_a_transaction_does_not_depend_on_its_timestamps(tmp_path):
    with running(Cluster(tmp_path, 1)) as cluster:
        shell = Shell(cluster.bootstrap)
        shell.run("topics create t")
        producers = []
        for name, seconds in {"far": 1800, "near": 58, "past": -1800}.items():
            producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name,
                                 "transaction.timeout.ms": 600_000})
            producer.init_transactions(DEADLINE)
            producer.begin_transaction()
            producer.produce("t", b"x", timestamp=int((time.time() + seconds) * 1000))
            assert producer.flush(DEADLINE) == 0
            producers.append(producer)
        assert findings(shell) == []
        for name in ("far", "near", "past"):
            find(shell, f"the transaction of {name} has been open", "--max-transaction-age 1")


@pytest.mark.long
def test_voters_brokers_and_partitions(tmp_path):
    with running(Cluster(tmp_path, 4, **REPLICATED)) as cluster:
        shell = Shell(cluster.bootstrap)
        for topic, assignment in {"alone": "4", "pair": "1:4", "triple": "1:2:4", "moved": "1"}.items():
            shell.create(topic, assignment)
        shell.run("produce alone x")
        cluster.broker(4).kill()
        down = find(shell, "voter 4 is down")
        shell.run("reassign move moved 0 --replicas 4")
        find(shell, "under-replicated: triple-0")
        found = findings(shell)
        # The even number of voters is only a note, because all brokers have loopback addresses.
        assert [(row["severity"], row["check"]) for row in found] == [
            *[("critical", "partitions")] * 2, ("warning", "quorum"), ("warning", "brokers"),
            *[("warning", "partitions")] * 2, ("warning", "reassignments"),
            ("note", "quorum"), ("note", "partitions")], found
        assert "without a leader: alone-0" in found[0]["problem"] and "acks=all writes: pair-0" in found[1]["problem"]
        assert found[0]["fix"].startswith("Start broker 4") and found[-2]["command"] == down["command"]
        follow(down)
        follow(found[-3])

        cluster.broker(4).wipe()
        cluster.start()
        follow(wait_for("the advice to elect",
                        lambda: [row for row in findings(shell) if "elect unclean" in (row["command"] or "")])[0])
        wait_for("only notes", lambda: [row["severity"] for row in findings(shell)] == ["note"] * 2)
        done = shell.run("doctor", code=None)
        assert "only one replica, so one failed disk can lose records: alone-0, moved-0" in done.stdout
        assert "one restart stops acks=all writes: pair\n" in done.stdout
        if "is nearly full" not in done.stdout and not LOAD.search(done.stdout):
            assert done.returncode == 0 and done.stdout.endswith("No problem found. All checks ran.\n"), done
        shell.run("reassign move alone 0 --replicas 4,1")
        shell.run("reassign move moved 0 --replicas 1,2")
        for topic in ("alone", "moved", "pair"):
            shell.run(f"configs set topic {topic} min.insync.replicas=1")
        wait_healthy(shell)

        for topic in ("alone", "pair", "triple"):
            shell.run(f"topics delete {topic}")
        cluster.broker(4).stop()
        follow(find(shell, "broker 4 is fenced"))
        wait_healthy(shell)


def test_a_single_voter_grows_to_three(tmp_path):
    cluster = Cluster(tmp_path, **REPLICATED)
    first = cluster.broker(1).settings["controller.quorum.voters"].split(",")[0]
    cluster.broker(1).settings["controller.quorum.voters"] = first
    for broker in cluster.brokers[1:]:
        del broker.settings["controller.quorum.voters"]
        broker.settings["controller.quorum.bootstrap.servers"] = first.partition("@")[2]
    with running(cluster):
        shell = Shell(cluster.bootstrap)
        follow(find(shell, "node 1 is the only voter"), cluster.broker(2).directory)
        follow(find(shell, "the quorum has 2 voters"), cluster.broker(3).directory)
        wait_healthy(shell)


def test_advertised_addresses_that_lead_nowhere_or_elsewhere(tmp_path):
    cluster = Cluster(tmp_path, **REPLICATED)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        cluster.broker(2).settings["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{closed.getsockname()[1]}"
        cluster.broker(3).settings["advertised.listeners"] = f"PLAINTEXT://localhost:{cluster.broker(1).port}"
        with running(cluster):
            found = findings(Shell(cluster.broker(1).address))
    assert [row["check"] for row in found if row["severity"] == "critical"] == ["addresses"] * 2
    assert [row["fix"].startswith("It has probably stopped") for row in found[:2]] == [True, False]
    assert "refused" in found[0]["problem"] and "another broker" in found[1]["problem"]
    assert {"severity": "unknown", "check": "disks"}.items() <= found[2].items()
    assert "not checked for broker 2, broker 3" in found[2]["problem"]


@pytest.mark.long
def test_certificates_and_permissions(tmp_path):
    cluster = SecureCluster(tmp_path, authorizer=True)
    store = key_store(cluster.broker(1))
    renewed = store.read_bytes()
    expiring = certificates.shared().issue_dated("expiring", "/CN=node-1", hours=90 * 24, hours_left=48)
    store.write_bytes(expiring.key_store().read_bytes())
    with running(cluster):
        admin, bob = (Shell(cluster.bootstrap, "--command-config", str(cluster.access(user).write(tmp_path / user)))
                      for user in ("admin", "bob"))
        assert find(admin, "certificate CN=node-1 of broker 1 expires in 47 h")["severity"] == "critical"
        store.write_bytes(renewed)
        wait_healthy(admin)

        admin.run("topics create secret")
        unchecked = [row for row in bob.rows("doctor", code=4) if not is_about_load(row)]
        assert {row["check"] for row in unchecked} == {"quorum", "disks", "partitions", "transactions", "reassignments",
                                                       "throttles", "mirrors", "tiered-storage", "nodes"}
        assert all("permission denied" in row["problem"] for row in unchecked)
        admin.run("acls allow bob describe,describe-configs --cluster")
        assert find(bob, "not checked for secret")["fix"].endswith("Describe on all topics.")
        admin.run("acls allow bob read,describe-configs --topic *")
        wait_healthy(bob)
        admin.run("groups reset billing --topic secret --to earliest --execute")
        assert [(row["severity"], row["check"]) for row in findings(bob)] == [("note", "groups")]
        assert "All checks ran" not in bob.run("doctor", code=None).stdout
        admin.run("acls allow bob describe --group *")
        wait_healthy(bob)

        # To a user who may not describe its id, a transaction looks like a hanging one.
        open_transaction(cluster, "secret", **cluster.access("admin").librdkafka())
        hanging = find(bob, "hangs, unknown to its coordinator", "--max-transaction-age 0")
        follow({"command": hanging["command"].replace(str(tmp_path / "bob"), str(tmp_path / "admin"))})
        assert findings(admin, "--max-transaction-age 0") == []


def test_an_upgrade_that_is_not_finalized(tmp_path):
    archives.unpack("d515edb", tmp_path)
    with running(fixture.single_broker(tmp_path / "stopped")) as cluster:
        shell = Shell(cluster.bootstrap)
        follow(find(shell, "an upgrade is not finalized"))
        wait_healthy(shell)
        assert "this broker's release supports no newer level" in shell.run("features upgrade").stderr
