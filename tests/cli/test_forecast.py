"""A forecast says what a change then does. Each test makes the change, and measures the outcome with another client."""

import os
import re
import shlex
import time
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from harness.commands import run_vltava
from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, Cluster, running, wait_for
from harness.secure import SecureCluster, password
from harness.topics import create_topic, produce

from shell import Shell

SETTINGS = {"log.retention.check.interval.ms": "200", "offsets.topic.num.partitions": "1", **SHORT_REBALANCE_DELAY}
DAY_MS = 86_400_000


@pytest.fixture(scope="module")
def own(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("forecast"), 1, **SETTINGS)) as cluster:
        yield cluster


@pytest.fixture
def shell(own):
    return Shell(own.bootstrap, "--timeout", "40")


def shell_of(cluster, user, directory):
    file = cluster.access(user).write(directory / user)
    return Shell(cluster.bootstrap, "--timeout", "40", "--command-config", str(file))


def consumer(cluster, group):
    return closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group, "enable.auto.commit": False}))


def commit(cluster, group, topic, offsets):
    with consumer(cluster, group) as client:
        client.commit(offsets=[TopicPartition(topic, *pair) for pair in enumerate(offsets)], asynchronous=False)


def committed(cluster, group):
    return [offset for _, (offset, _) in sorted(cluster.committed(group).items())]


def starts(cluster, topic, partitions=1):
    with consumer(cluster, "unused") as client:
        return [client.get_watermark_offsets(TopicPartition(topic, index), 60)[0] for index in range(partitions)]


def numbers(pattern, text):
    found = re.search(pattern, text)
    assert found, text
    return [int(number) for number in found.groups()]


def undo(said):
    commands = re.findall(r"^to undo: vltava (.*)$", said, re.MULTILINE)
    assert commands, said
    for command in commands:
        run_vltava(*shlex.split(command))


def write(producer, topic, value=b"x"):
    """The name of the error, if there is one."""
    errors = []
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0
    return errors[0] and errors[0].name()


def test_a_retention_without_its_unit_is_announced_with_what_it_deletes(own, shell):
    create_topic(own, "typo", 2)
    produce(own, "typo", ({"value": "x", "partition": index % 2, "timestamp": int(time.time() - 60) * 1000}
                          for index in range(10)))
    commit(own, "billing", "typo", [2, 5])
    assert shell.run("configs set topic typo retention.ms=30d").stderr == "set retention.ms of typo\n"
    dry = shell.run("configs set topic typo retention.ms=30 --dry-run")
    assert "to undo" not in dry.stderr and "2592000000" in shell.run("configs describe topic typo").stdout

    # A script that runs on a terminal is not asked anything.
    keyboard, terminal = os.openpty()
    slip = ("configs", "set", "topic", "typo", "retention.ms=30", *shell.options)
    refusal = run_vltava(*slip, stdin=terminal, code=1).stderr
    assert "will lose all 10 records" in refusal and "--allow-destructive" in refusal and "to undo" not in refusal
    assert "2592000000" in shell.run("configs describe topic typo").stdout
    said = run_vltava(*slip, "--allow-destructive", stdin=terminal).stderr
    os.close(keyboard)
    os.close(terminal)
    assert said.splitlines()[0] == dry.stderr.splitlines()[0]
    records, size, unread = numbers(r"all (\d+) records \((\d+) B\) at the next .* (\d+) by group billing", said)
    wait_for("retention", lambda: sum(starts(own, "typo", 2)) == records)
    assert sum(starts(own, "typo", 2)) - sum(committed(own, "billing")) == unread
    deleted = re.compile(r"deleted old segments partition=typo-.* bytes=(\d+)")
    wait_for("the bytes in the log", lambda: sum(map(int, deleted.findall(own.brokers[0].log_text()))) == size)
    assert records == 10
    undo(said)
    assert "2592000000" in shell.run("configs describe topic typo").stdout


def test_every_way_to_a_shorter_retention_is_refused(own, shell):
    old = [{"key": "k", "value": "x", "timestamp": int(time.time() * 1000) - 30 * DAY_MS}]
    create_topic(own, "table", cleanup_policy="compact")
    create_topic(own, "forever", retention_ms="-1")
    create_topic(own, "inherits")
    for topic, records in [("table", old), ("forever", old), ("inherits", [{"value": "x"}])]:
        produce(own, topic, records)
    for line in ("unset topic table cleanup.policy", "unset topic forever retention.ms",
                 "set topic inherits cleanup.policy=compact", "set topic inherits retention.bytes=0",
                 "set broker default log.retention.ms=168", "set broker 1 log.retention.ms=168"):
        assert "needs --allow-destructive" in shell.run(f"configs {line} --dry-run").stderr, line
        assert "deletes records, which needs --allow-destructive" in shell.run(f"configs {line}", 1).stderr, line
    invalid = shell.run("configs set topic inherits retention.ms=30 frob=1", 1).stderr
    assert "frob" in invalid and "--allow-destructive" not in invalid
    shell.run("configs set topic inherits retention.ms=1d retention.bytes=1GB")
    assert [starts(own, topic) for topic in ("table", "forever", "inherits")] == [[0]] * 3


def test_a_lockout_is_seen_without_the_right_to_read_the_brokers_settings(make_cluster):
    cluster = make_cluster(1, authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                           allow_everyone_if_no_acl_found="true")
    shell = Shell(cluster.bootstrap, "--timeout", "40")
    create_topic(cluster, "orders")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "client.id": "shop"})
    wait_for("a write", lambda: not write(producer, "orders"))
    shell.run("acls allow ANONYMOUS alter --cluster --allow-destructive")
    said = shell.run("acls allow alice read --topic orders", 1).stderr
    assert '"shop"' in said and "--allow-destructive" in said


def test_a_first_acl_that_locks_out_a_writer_is_refused(make_cluster, tmp_path):
    cluster = make_cluster(1, authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                           allow_everyone_if_no_acl_found="true")
    shell = Shell(cluster.bootstrap, "--timeout", "40")
    create_topic(cluster, "orders")
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "client.id": "shop"})
    wait_for("a write", lambda: not write(producer, "orders"))
    (tmp_path / "f.yaml").write_text("acls: [{principal: alice, operations: read, topic: orders}]")
    for line in ("acls allow alice read --topic orders", f"apply -f {tmp_path}/f.yaml --yes",
                 "configs set broker default max.connections.per.ip=1"):
        said = shell.run(line, 1).stderr
        assert '"shop"' in said and "locks out a client, which needs --allow-destructive" in said, said
    assert shell.rows("acls list") == []

    # The caller is no super user, so it cannot know that it sees all topics.
    said = shell.run("configs set broker default log.retention.ms=1d", 1).stderr
    assert "ACLs may hide topics" in said and "--allow-destructive" in said
    shell.run("configs set broker default log.retention.ms=30d")

    # A user who may not read the topic's retention can still write.
    shell.run("acls allow ANONYMOUS write --topic blind")
    shell.run("acls allow ANONYMOUS create --topic blind")
    shell.run("topics create blind")
    run_vltava("produce", "blind", "--input", "json", *shell.options, input='{"value": "x", "timestamp": 1}')


def test_an_odd_retention_is_announced_before_there_are_records(shell, tmp_path):
    assert "topic slip will keep records for only 30ms" in shell.run("topics create slip -c retention.ms=30").stderr
    for index, rest in enumerate(["1h", "30 -c cleanup.policy=compact", "-1", "45s", "100000000"]):
        assert shell.run(f"topics create meant{index} -c retention.ms={rest}").stderr == f"created meant{index}\n"

    shell.run("configs set topic meant2 segment.bytes=64MiB")
    before = shell.rows("configs describe topic meant2")
    said = shell.run("configs set topic meant2 retention.ms=31536000 segment.ms=1000 segment.bytes=32MiB").stderr
    assert "for only 8h45m" in said
    undo(said)
    wait_for("the old configs", lambda: shell.rows("configs describe topic meant2") == before)

    (tmp_path / "f.yaml").write_text("topics: [{name: applied, config: {retention.ms: 30}}]")
    (tmp_path / "kustomization.yaml").write_text("resources: [f.yaml]")
    assert "for only 30ms" in shell.run(f"apply -f {tmp_path} --dry-run", 3).stderr


def test_one_large_record_among_small_ones_is_found(own, shell):
    create_topic(own, "mixed")
    produce(own, "mixed", [{"value": "x"}] * 200 + [{"value": "x" * 100_000}] + [{"value": "x"}] * 200)
    assert "will refuse writes" in shell.run("configs set topic mixed max.message.bytes=50000 --dry-run").stderr
    assert "warning" not in shell.run("configs set topic mixed max.message.bytes=200000 --dry-run").stderr


def test_a_replay_says_how_many_partitions_it_created(shell):
    line = '{"key": "k", "value": "x", "partition": 2}'
    first, second = (run_vltava("produce", "copy", "--input", "json", *shell.options, input=line) for _ in range(2))
    assert "created copy with 3 partition" in first.stderr and second.stderr == ""


@pytest.mark.long
def test_a_group_that_has_caught_up_gets_its_whole_position_back(own, shell):
    ends = list(range(1, 23))
    create_topic(own, "wide", len(ends))
    produce(own, "wide", ({"value": "x", "partition": end - 1} for end in ends for _ in range(end)))
    commit(own, "current", "wide", ends)
    said = shell.run("groups delete current").stderr
    assert "group current will lose its position in 22 partitions" in said
    undo(said)
    assert committed(own, "current") == ends


@pytest.mark.long
def test_a_shorter_retention_counts_only_the_old_records(own, shell):
    create_topic(own, "aged", segment_ms="3600000")
    for count, days in [(3, 5), (4, 3), (2, 0)]:
        produce(own, "aged", [{"value": "x", "timestamp": int(time.time() * 1000) - days * DAY_MS}] * count)
    assert "warning" not in shell.run("configs set topic aged retention.ms=6d").stderr
    for days in (4, 1):
        [before] = starts(own, "aged")
        said = shell.run(f"configs set topic aged retention.ms={days}d --allow-destructive").stderr
        lost, total = numbers(r"up to (\d+) of (\d+) records", said)
        assert before + total == 9
        wait_for("retention", lambda end=before + lost: starts(own, "aged") == [end])
    assert starts(own, "aged") == [7]


def test_the_share_of_keys_that_move_is_right(own, shell):
    def places():
        records = ({"key": str(key), "value": "x"} for key in range(2000))
        return [report.partition() for report in produce(own, "keyed", records, partitioner="murmur2_random")]

    create_topic(own, "keyed", 4, cleanup_policy="compact")
    before = places()
    said = shell.run("topics grow keyed --partitions 6").stderr
    own.wait_in_sync("keyed")
    moved = sum(old != new for old, new in zip(before, places(), strict=True))
    assert abs(numbers(r"about (\d+)% of the keys .* tombstones", said)[0] - moved / 20) < 4

    create_topic(own, "keyless")
    produce(own, "keyless", [{"value": "x"}])
    assert "warning" not in shell.run("topics grow keyless --partitions 2").stderr


def test_purges_resets_and_deletions_are_counted_and_undone(own, shell):
    create_topic(own, "work", 2)
    produce(own, "work", ({"value": "x", "partition": index % 2} for index in range(20)))
    commit(own, "workers", "work", [1, 6])
    for line in ("groups reset workers --to latest", "purge work"):
        assert "without --execute" in shell.run(f"{line} --dry-run").stderr
        shell.run(f"{line} --dry-run --execute", 2)
    said = shell.run("groups reset workers --to latest --execute").stderr
    assert numbers(r"skip (\d+) unread records", said) == [sum(committed(own, "workers")) - 7]
    undo(said)
    assert committed(own, "workers") == [1, 6]

    said = shell.run("groups reset workers --to earliest --execute").stderr
    assert numbers(r"reread (\d+) records", said) == [7]
    undo(said)
    assert committed(own, "workers") == [1, 6]

    for line in ("groups delete workers", "topics delete work", "topics grow work -p 3"):
        assert shell.run(f"{line} --dry-run").stdout == ""
    assert len(own.topic("work")) == 2
    said = shell.run("groups delete workers").stderr
    assert "with 13 unread records" in said and committed(own, "workers") == []
    undo(said)
    assert committed(own, "workers") == [1, 6]

    said = shell.run("purge work --before 4 --execute").stderr
    assert numbers(r"lose (\d+) of 20 records .* (\d+) by group workers", said) == [sum(starts(own, "work", 2)), 3]
    shell.run("produce work x")
    said = shell.run("topics delete work").stderr
    assert "all 13 records" in said and "used by" not in said


def test_a_reset_of_a_stream_application_has_no_undo_that_loses_its_state(own, shell):
    for topic in ("clicks", "views", "app-counts-changelog"):
        create_topic(own, topic)
        produce(own, topic, [{"value": "x"}] * 5)
    commit(own, "app", "clicks", [2])
    line = "streams reset app -t clicks -t views --to latest"
    dry = shell.run(f"{line} --dry-run").stderr
    said = shell.run(f"{line} --execute").stderr
    for effect in ("app-counts-changelog will lose all 5 records", "group app will skip 3 unread records"):
        assert effect in dry and effect in said
    assert "to undo" not in said and "application.id" not in said

    commit(own, "stateless", "clicks", [2])
    said = shell.run("streams reset stateless -t clicks -t views --to latest --execute").stderr
    assert "no undo restores the unset offsets of group stateless" in said
    undo(said)
    assert committed(own, "stateless") == [2, 5]

    assert "is that its application.id?" in shell.run("streams reset ap -t clicks").stderr
    said = shell.run("streams reset ap --execute", 1).stderr
    assert "is that its application.id?" in said and "there is nothing to reset" in said


def test_a_reset_of_a_queue_calls_it_a_queue(own, shell):
    create_topic(own, "tasks")
    produce(own, "tasks", [{"value": "x"}] * 3)
    shell.run("queues create chores --topic tasks")
    said = shell.run("queues reset chores --to latest --execute").stderr
    assert "queue chores will skip 3" in said and "group" not in said
    undo(said)


def test_a_reset_of_a_group_with_members_says_so_and_has_no_undo(own, shell):
    create_topic(own, "busy")
    produce(own, "busy", [{"value": "x"}])
    commit(own, "readers", "busy", [0])
    assert "members" not in shell.run("groups reset readers --to latest").stderr
    with consumer(own, "readers") as member:
        member.subscribe(["busy"])
        wait_for("an assignment", lambda: member.poll(0.1) or member.assignment())
        assert "readers has members; stop them" in shell.run("groups reset readers --to latest").stderr
        assert "to undo" not in shell.run("groups reset readers --to latest --execute", 1).stderr


@pytest.mark.long
def test_a_dry_run_fails_where_the_change_would(shell):
    shell.run("topics create valid --partitions 2")
    for line in ("configs set topic valid retention.ms=-5", "configs unset topic missing retention.ms",
                 "topics grow valid -p 1", "topics delete missing", "groups delete missing",
                 "quotas set --user a producer_byte_rate=-1"):
        assert "vltava: cannot" in shell.run(f"{line} --dry-run", 1).stderr, line
    for line in ("users set ann", "quotas set --user ann producer_byte_rate=1"):
        assert shell.run(f"{line} --dry-run").stderr == "nothing is changed with --dry-run\n"
    assert shell.rows("users list") == shell.rows("quotas list") == []


def test_apply_refuses_an_allow_list_without_its_caller(shell, tmp_path):
    text = "configs: {cluster: {max.connections.per.ip: 0, max.connections.per.ip.overrides: '%s:100'}}"
    (tmp_path / "f.yaml").write_text(text % "10.0.0.7")
    said = shell.run(f"apply -f {tmp_path}/f.yaml --yes --allow-destructive", 1).stderr
    assert "f.yaml:1: cannot change cluster: you (at 127.0.0.1) will no longer connect to broker 1" in said
    assert "could not undo it" in shell.run(f"apply -f {tmp_path}/f.yaml --check", 1).stderr
    (tmp_path / "f.yaml").write_text(text % "127.0.0.1")
    assert "warning" not in shell.run(f"apply -f {tmp_path}/f.yaml --yes").stderr


@pytest.mark.long
def test_a_group_with_only_a_transaction_marker_left_has_read_everything(own, shell):
    create_topic(own, "marked")
    shell.run("produce marked a b --transactional-id marker")
    commit(own, "done", "marked", [2])
    wait_for("the marker", lambda: shell.rows("groups describe done")[0]["log_end_offset"] == 3)
    assert "group done" not in shell.run("topics delete marked --dry-run").stderr
    assert "unread" not in shell.run("groups delete done").stderr


@pytest.mark.long
def test_the_writes_that_stop_are_named(make_cluster):
    cluster = make_cluster(3, **REPLICATED)
    shell = Shell(cluster.brokers[0].address, "--timeout", "40")
    create_topic(cluster, "orders")
    assert "from 3 to 2, which needs --allow-destructive" in shell.run("reassign move orders 0 -r 1,2", 1).stderr
    producer = Producer({"bootstrap.servers": cluster.brokers[0].address, "client.id": "shop", "retries": 0})
    assert "warning" not in shell.run("configs set topic orders min.insync.replicas=3 --dry-run").stderr
    cluster.brokers[2].stop()
    wait_for("a smaller ISR", lambda: len(cluster.topic("orders")[0]["isr"]) == 2)
    wait_for("a write", lambda: not write(producer, "orders", b"x" * 2000))
    for config, effect, error in [("min.insync.replicas=3", "acks=all in 1 partition", "NOT_ENOUGH_REPLICAS"),
                                  ("max.message.bytes=10", "more than 10 B", "MSG_SIZE_TOO_LARGE")]:
        shell.run(f"configs set topic orders {config}", 1)
        said = shell.run(f"configs set topic orders {config} --allow-destructive").stderr
        assert effect in said and 'written by client "shop"' in said
        wait_for(error, lambda error=error: write(producer, "orders", b"x" * 2000) == error)
        undo(said)
        wait_for("a write", lambda: not write(producer, "orders", b"x" * 2000))


@pytest.mark.long
def test_the_clients_that_an_acl_locks_out_are_named(make_cluster, tmp_path):
    cluster = make_cluster(1, SecureCluster, protocol="SSL", authorizer=True, **SETTINGS)
    admin, alice = (shell_of(cluster, user, tmp_path) for user in ("admin", "alice"))
    admin.run("topics create orders")
    admin.run("acls allow alice read,write --topic ord --prefix")
    admin.run("acls allow alice read --group billing")
    settings = {"bootstrap.servers": cluster.bootstrap, **cluster.access("alice").librdkafka()}
    producer = Producer(settings | {"client.id": "shop"})
    wait_for("a write", lambda: not write(producer, "orders"))
    assert "warning" not in admin.run("acls deny bob write --topic orders").stderr
    assert "locks out a client" in admin.run("acls deny * write --topic orders", 1).stderr
    for line in ("acls deny * write --topic orders --allow-destructive",
                 "acls deny alice describe --topic orders --allow-destructive",
                 "acls delete --principal alice --operation write"):
        said = admin.run(line).stderr
        assert 'client "shop" (alice at 127.0.0.1) will no longer write to topic orders' in said
        wait_for("the denial", lambda: write(Producer(settings), "orders") == "TOPIC_AUTHORIZATION_FAILED")
        undo(said)
        wait_for("a write", lambda: not write(Producer(settings), "orders"))

    settings |= {"client.id": "bill", "group.id": "billing", "auto.offset.reset": "earliest"}
    with closing(Consumer(settings)) as it:
        it.subscribe(["orders"])
        wait_for("a record", lambda: it.poll(0.2))
        assert '"bill" (alice at 127.0.0.1) will no longer use group billing' in admin.run(
            "acls delete --group billing --dry-run").stderr

    admin.run("acls allow alice write --transactional-id pay --prefix")
    assert "warning" not in admin.run("acls delete --transactional-id pay --prefix --dry-run").stderr
    for name in ("pay-1", "pay-2"):
        Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name,
                  **cluster.access("admin").librdkafka()}).init_transactions(60)
    assert "transactional id pay-1;" in admin.run("acls deny alice write --transactional-id pay-1 --dry-run").stderr
    said = admin.run("acls deny alice write --transactional-id * --dry-run").stderr
    assert said.count("transactional id") == 1 and "ids pay-1, pay-2; writes outside transactions do not need" in said
    before = admin.rows("acls list")
    said = admin.run("acls delete --principal alice").stderr
    assert '"shop" (alice at 127.0.0.1)' in said and "no longer be allowed to use transactional ids pay-1" in said
    undo(said)
    wait_for("all the ACLs", lambda: admin.rows("acls list") == before)

    # Without Read, no sample is fetched.
    admin.run("acls allow bob alter,describe-configs --topic orders")
    bob = shell_of(cluster, "bob", tmp_path)
    wait_for("the right", lambda: "keys" in bob.run("topics grow orders -p 2 --dry-run", None).stderr)
    assert not re.search(r"bob.*Fetch|Fetch.*bob", cluster.brokers[0].log_text())
    admin.run("acls allow bob delete --topic spare")
    admin.run("topics create spare")
    wait_for("the right", lambda: bob.run("topics delete spare --dry-run", None).returncode == 0)
    assert not re.search(r"bob.*DescribeConfigs|DescribeConfigs.*bob", cluster.brokers[0].log_text())

    # The command does not know its own principal, because it logs in with a certificate.
    admin.run("acls allow alice alter --cluster")
    (tmp_path / "f.yaml").write_text("acls: [{principal: alice, operations: read, topic: orders}]")
    wait_for("the right", lambda: alice.run("acls list", None).returncode == 0)
    said = alice.run(f"apply -f {tmp_path}/f.yaml --yes --allow-destructive", 1).stderr
    assert "you (User:alice) will no longer change ACLs" in said and "nothing was changed" in said
    lockout = "acls deny alice alter --cluster"
    assert "you (User:alice) will no longer change ACLs" in alice.run(lockout, 1).stderr
    assert "an administrator who is not locked out" in alice.run(f"{lockout} --allow-destructive").stderr


@pytest.mark.long
def test_the_clients_that_lose_their_login_or_their_speed_are_named(make_cluster, tmp_path):
    cluster = make_cluster(1, SecureCluster, protocol="SASL_PLAINTEXT", **SETTINGS)
    admin = shell_of(cluster, "admin", tmp_path)
    admin.run("topics create orders")
    (tmp_path / "password").write_text(password("carol"))
    assert admin.run(f"users set carol --password-file {tmp_path}/password").stderr == ""
    throttled = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "client.id": "shop", "throttle_cb": throttled.append,
                         **cluster.access("carol").librdkafka(), "sasl.mechanism": "SCRAM-SHA-512"})

    def forecast(line):
        assert not write(producer, "orders", b"x" * 100_000)
        return admin.run(f"{line} --dry-run").stderr

    assert '"shop" (carol at 127.0.0.1) will need the new password' in forecast("users set carol")
    assert '"shop" (carol at 127.0.0.1) will be disconnected and fail to log in again' in forecast("users delete carol")
    throttle = "quotas set --default-user producer_byte_rate=1000"
    wait_for("a rate", lambda: "will write at most 1000 B/s" in forecast(throttle))
    assert "warning" not in forecast("quotas set --default-user producer_byte_rate=1GB")
    said = admin.run(throttle).stderr
    wait_for("the throttle", lambda: write(producer, "orders", b"x" * 20_000) or throttled)
    undo(said)
    assert admin.rows("quotas list") == []


@pytest.mark.long
def test_a_silent_broker_delays_a_change_but_does_not_block_it(make_cluster):
    cluster = make_cluster(3, **REPLICATED)
    shell = Shell(cluster.brokers[0].address)
    create_topic(cluster, "orders", 3)
    produce(cluster, "orders", ({"value": "x", "partition": index} for index in range(3)))
    leader = next(row["node"] for row in shell.rows("quorum") if row["role"] == "leader")
    silent = next(broker for broker in cluster.brokers[1:] if broker.node_id != leader)
    silent.pause()
    try:
        said = shell.run("configs set topic orders retention.ms=30 --allow-destructive").stderr
    finally:
        silent.resume()
    assert "topic orders will lose" in said and said.endswith("set retention.ms of orders\n")


def test_a_near_miss_of_a_protective_broker_config_is_refused(shell):
    for flags in ("", "--allow-destructive"):
        refused = shell.run(f"configs set broker default log.retention.hour=-1 {flags}", 1)
        assert "did you mean log.retention.hours?" in refused.stderr
    assert "log.retention.hour" not in shell.run("configs describe broker default").stdout
