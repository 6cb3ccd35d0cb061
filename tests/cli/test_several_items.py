"""A command that takes several items does those that it can, and names each that it cannot."""

import json

import pytest
from harness.processes import Cluster, running
from harness.slow_disk import SlowDisks

from shell import Shell


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    authorizer = {"authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                  "super_users": "User:ANONYMOUS"}
    with running(Cluster(tmp_path_factory.mktemp("items"), 1, **authorizer)) as cluster:
        shell = Shell(cluster.bootstrap)
        shell.run("topics create t")
        yield shell


def test_topics(shell):
    created = shell.run("topics create a t no/good b", code=1).stderr.splitlines()
    assert created[:2] == ["created a", "created b"]
    assert [line.split(":")[1] for line in created[2:]] == [" cannot create t", " cannot create no/good"]
    deleted = shell.run("topics delete a nope b a neither", code=1).stderr.splitlines()
    assert deleted[:2] == ["deleted a", "deleted b"] and len(deleted) == 3
    assert deleted[2].startswith("vltava: cannot delete neither, nope: ")
    assert [row["topic"] for row in shell.rows("topics list")] == ["t"]


@pytest.mark.long
def test_the_timeout_applies_to_each_item_and_only_once_to_an_outage(tmp_path):
    cluster = Cluster(tmp_path, 1, offsets_topic_num_partitions="1")
    disks = SlowDisks(tmp_path, cluster.brokers)
    names = [f"item-{index}" for index in range(20)]
    with running(cluster):
        shell = Shell(cluster.bootstrap)
        shell.run("topics create t")
        groups = [word for name in names for group in (name, f"other-{name}") for word in ("--group", group)]
        shell.run(f"kafka-consumer-groups --reset-offsets --topic t --to-earliest --execute {' '.join(groups)}")
        # Each item needs a sync, so together they outlast the timeout.
        disks.delay(1, 250)
        for line in ("topics create", "groups delete"):
            shell.run(f"{line} {' '.join(names)} --timeout 4")
        shell.run("kafka-consumer-groups --delete --all-groups --timeout 4000")
        assert shell.rows("groups list") == []
        # With a timeout for each item, this would outlast the shell's deadline.
        disks.delay(1, 10_000)
        late = [f"late-{name}" for name in names]
        assert late[-1] in shell.run(f"topics create {' '.join(late)} --timeout 4", code=1).stderr
        disks.delay(1, 0)


def test_groups(shell):
    for group in "gh":
        shell.run(f"groups reset {group} --topic t --to earliest --execute")
    deleted = shell.run("groups delete g nope h", code=1).stderr.splitlines()
    assert deleted[-3:-1] == ["deleted g", "deleted h"] and deleted[-1].startswith("vltava: cannot delete nope: ")


@pytest.mark.parametrize("line", ["topics describe nope t neither", "offsets nope t neither",
                                  "elect preferred nope t neither", "log-dirs -t nope -t t -t neither"])
def test_the_topics_that_exist_are_shown(shell, line):
    done = shell.run(f"{line} --output json", code=1)
    assert [row["topic"] for row in json.loads(done.stdout)] == ["t"]
    assert "nope" in done.stderr and "neither" in done.stderr


@pytest.mark.parametrize(("line", "named"), [
    ("elect unclean nope", "nope"),
    ("groups reset g -t nope -t t -t neither --to 0 --execute", "neither, nope"),
    ("streams reset application -t nope -t t -t neither --execute", "neither, nope"),
    ("brokers drain 8 1 9", "brokers 8, 9"),
    ("brokers maintenance 8 1 9", "brokers 8, 9"),
    ("brokers rebalance --exclude 8,9", "brokers 8, 9"),
    ("log-dirs --broker 8 --broker 9", "broker 8, broker 9"),
    ("producers t --partition 7", "t-7"),
])
def test_a_command_that_does_nothing_names_all_that_is_missing(shell, line, named):
    done = shell.run(line, code=1)
    assert named in done.stderr and done.stdout == ""


def test_acls_and_quotas(shell):
    shell.run("acls allow alice read --topic t")
    deleted = shell.run("acls delete --topic nope --topic t")
    assert "User:alice" in deleted.stdout and "no ACL matches nope" in deleted.stderr
    shell.run("quotas set --user alice producer_byte_rate=1")
    assert "x, y are not set" in shell.run("quotas unset --user alice x producer_byte_rate y", code=1).stderr
