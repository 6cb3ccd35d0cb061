"""`vltava brokers can-stop` names what a stop would harm, and the doctor and `brokers maintenance` agree."""

import pytest
from harness.processes import LOOPBACK, REPLICATED, Cluster, running, wait_for
from harness.secure import SecureCluster

from shell import Shell


def harms(shell, nodes):
    rows = shell.rows(f"brokers can-stop {nodes}", code=3)
    return [(row["effect"], row["topic"], row["partitions"]) for row in rows]


@pytest.mark.long
def test_topics_and_the_quorum(tmp_path):
    with running(Cluster(tmp_path, **REPLICATED)) as cluster:
        shell = Shell(cluster.bootstrap)
        for topic, assignment in {"triple": "1:2:3", "pair": "1:3,1:2,3:2", "alone": "3"}.items():
            shell.create(topic, assignment)
        cluster.wait_in_sync("triple", "pair", "alone")
        assert harms(shell, 3) == [("offline", "alone", [0]), ("refuses-writes", "pair", [0, 2])]
        assert "one restart stops acks=all writes: pair\n" in shell.run("doctor", code=None).stdout
        warnings = shell.run("brokers maintenance 3").stderr.splitlines()
        assert [line.split()[4] for line in warnings] == ["alone", "pair"], warnings
        assert "id 8, 9" in shell.run("brokers can-stop 8 1 9", code=1).stderr

        shell.run("topics delete pair alone")
        wait_for("a yes", lambda: shell.run("brokers can-stop 3", code=None).returncode == 0)
        both = [("quorum-lost", None, None), ("refuses-writes", "triple", [0])]
        assert harms(shell, "2 3") == both
        cluster.broker(3).stop()
        wait_for("a no", lambda: shell.run("brokers can-stop 2", code=None).returncode == 3)
        wait_for("both harms", lambda: harms(shell, 2) == both)
        assert shell.run("brokers can-stop 3").stdout.startswith("Yes")


def test_racks_include_their_controllers(tmp_path):
    cluster = Cluster(tmp_path, separate_controller=True, racks=["a", "b", "c"], homes=[LOOPBACK] * 6, **REPLICATED)
    for controller, rack in zip(cluster.controllers, "aab", strict=True):
        controller.settings["broker.rack"] = rack
    with running(cluster):
        shell = Shell(cluster.bootstrap)
        shell.create("pair", "1:2")
        cluster.wait_in_sync("pair")
        wait_for("a yes", lambda: shell.run("brokers can-stop --rack c", code=None).returncode == 0)
        quorum, pair = ("quorum-lost", None, None), ("refuses-writes", "pair", [0])
        wait_for("all voters", lambda: harms(shell, "--rack b") == [pair])
        assert harms(shell, "--rack a") == harms(shell, "--rack b 100") == [quorum, pair]
        assert harms(shell, "--rack a --rack b") == [quorum, ("offline", "pair", [0])]
        assert 'in the rack "d"' in shell.run("brokers can-stop --rack d", code=1).stderr
        shell.run("brokers can-stop", code=2)

        findings = shell.rows("doctor", code=None)
        assert [(row["severity"], row["problem"]) for row in findings if "the loss of" in row["problem"]] == [
            ("warning", "the loss of rack a would stop the metadata quorum: it has 2 of 3 voters (100, 101)"),
            ("note", "the loss of rack a would stop acks=all writes to pair"),
            ("note", "the loss of rack b would stop acks=all writes to pair"),
        ]


@pytest.mark.long
def test_a_hidden_topic_is_neither_named_nor_ignored(tmp_path):
    with running(SecureCluster(tmp_path, authorizer=True)) as cluster:
        admin, bob = (Shell(cluster.bootstrap, "--command-config", str(cluster.access(user).write(tmp_path / user)))
                      for user in ("admin", "bob"))
        admin.run("topics create secret")
        assert "Describe on the cluster" in bob.run("brokers can-stop 1", code=4).stderr
        admin.run("acls allow bob describe --cluster")
        wait_for("the right", lambda: "Describe on all topics" in bob.run("brokers can-stop 1", code=None).stderr)
        done = bob.run("brokers can-stop 1", code=None)
        assert done.returncode in (3, 4) and "secret" not in done.stdout + done.stderr, done
