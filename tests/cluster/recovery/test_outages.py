"""A cluster returns from an outage by itself, or by the printed remedy, with every record that a disk still holds."""

import json
import os
import re
import resource
import shlex
import shutil
import socket
from contextlib import ExitStack, contextmanager

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from test_set_aside import export, items

from harness import certificates, doctor, wire
from harness.commands import run_vltava
from harness.damage import snapshot
from harness.processes import Cluster, free_ports, kill_together, running, wait_for
from harness.recovery import offline
from harness.secure import SecureCluster, key_store
from harness.topics import consume, create_topic, deliver, produce

TOPIC = "orders"


def write(cluster, count=5, topic=TOPIC):
    reports = produce(cluster, topic, [{"value": os.urandom(8).hex().encode(), "partition": 0} for _ in range(count)])
    return {report.offset(): report.value() for report in reports}


def values(path):
    return [record["value"].encode() for record in export(path)]


def filled(cluster, replicas=None):
    create_topic(cluster, TOPIC, replicas=replicas or len(cluster.brokers))
    return write(cluster)


def assert_serves(cluster, written):
    cluster.leader(TOPIC)
    written = written | write(cluster, 1)
    assert {record.offset(): record.value() for record in consume(cluster, TOPIC, len(written))} == written


def advice(cluster, remedy, check="partitions"):
    """The doctor's finding with this remedy. Only two remedies may end with a loss."""
    def found():
        rows = json.loads(run_vltava("doctor", "-b", cluster.bootstrap, "-o", "json", "--timeout", 6, code=None).stdout)
        return next((row for row in rows if (row["check"], row["remedy"]) == (check, remedy)), None)

    finding = wait_for(f"the remedy {remedy}", found, 60)
    assert remedy in ("restore-logs", "start-brokers") or not (finding["command"] or "LOSES" in finding["fix"]), finding
    return finding


def assert_healed(cluster, written):
    assert_serves(cluster, written)
    doctor.wait_cleared(cluster, "partitions: (offline|under)|is fenced")


def test_two_of_three_nodes_return_from_a_crash(make_cluster):
    cluster = make_cluster()
    create_topic(cluster, "others", 6, 3)
    written = filled(cluster)
    kill_together(cluster.nodes)
    for node in cluster.brokers[:2]:
        node.start()
    wait_for("leaders", lambda: (partitions := cluster.topic("others")) and
             all(partition["leader"] in (1, 2) for partition in partitions.values()))
    assert_serves(cluster, written)


@pytest.mark.long
def test_only_a_wait_without_a_time_limit_offers_an_unclean_election(make_cluster):
    def described(reason, verdict):
        def found():
            (row,) = json.loads(run_vltava("topics", "describe", TOPIC, "-b", survivor.address, "-o", "json").stdout)
            return row["election"] if row["election"] and row["election"]["reason"] == reason else None

        election = wait_for(f"the reason {reason}", found)
        assert {it["broker"]: (it["verdict"], it["log_end_offset"]) for it in election["replicas"]} == {
            1: (verdict, 5), 2: ("not-reported", None)}
        return run_vltava("topics", "describe", TOPIC, "-b", survivor.address).stdout, advice(cluster, "start-brokers")

    cluster = make_cluster(brokers=2, separate_controller=True, min_insync_replicas="2")
    written, (survivor, _) = filled(cluster), cluster.brokers
    kill_together(cluster.nodes)
    cluster.controllers[0].start()
    survivor.start()
    cluster.wait_ready()
    text, finding = described("absent-replicas", "complete")
    assert all(re.search(r"a running replica is elected in \d+ s", said) for said in (text, finding["problem"]))
    assert "unclean" not in text + finding["fix"] + survivor.get("/readyz")[1]

    cluster.start().wait_in_sync(TOPIC)
    run_vltava("configs", "set", "topic", TOPIC, "vltava.durability=page-cache", "-b", cluster.bootstrap)
    kill_together(cluster.nodes)
    cluster.start().wait_in_sync(TOPIC)
    kill_together(cluster.nodes)
    cluster.controllers[0].start()
    survivor.start()
    cluster.wait_ready()
    text, finding = described("no-complete-log", "possibly-incomplete")
    assert all("without a time limit" in said for said in (text, finding["problem"]))
    command = re.search(r"`vltava (elect unclean) TOPIC:PARTITION`", finding["fix"])
    assert command, finding
    run_vltava(*command[1].split(), f"{TOPIC}:0", "-b", survivor.address)
    wait_for("the controller's log line", lambda: re.search(
        r"unclean leader election.*orders-0", cluster.controllers[0].log_text()))
    assert_serves(cluster.start(), written)


@pytest.mark.long
def test_a_log_that_returns_counts_again(make_cluster):
    cluster = make_cluster(brokers=1, separate_controller=True)
    written, (broker,) = filled(cluster), cluster.brokers
    create_topic(cluster, "empty")
    broker.stop()
    (broker.data / "meta.properties").unlink()
    assert_serves(cluster.start(), written)

    written = {record.offset(): record.value() for record in consume(cluster, TOPIC, len(written) + 1)}
    broker.stop()
    volume = broker.data.rename(broker.directory / "volume")
    finding = advice(cluster.start(), "restore-logs")
    wait_for("the same remedy in the log", lambda: finding["fix"].partition(" Only if")[0] in broker.log_text())
    broker.stop()
    broker.wipe()
    volume.rename(broker.data)
    assert_healed(cluster.start(), written)


def test_an_operator_accepts_the_loss_of_one_partition(make_cluster):
    cluster = make_cluster(brokers=1)
    written, (broker,) = filled(cluster), cluster.brokers
    create_topic(cluster, "gone")
    write(cluster, topic="gone")
    broker.stop()
    shutil.rmtree(broker.data / "gone-0")
    done = run_vltava(*shlex.split(advice(cluster.start(), "restore-logs")["command"])[1:])
    assert "gone-0 may lose the records" in done.stderr
    assert list(write(cluster, 1, "gone")) == [0]
    assert_healed(cluster, written)
    assert "orders will lose all 6 records" in run_vltava("topics", "delete", TOPIC, "-b", cluster.bootstrap).stderr


@pytest.mark.long
def test_a_volume_that_returns_after_its_loss_was_accepted_is_not_elected(make_cluster):
    cluster = make_cluster(brokers=1, separate_controller=True)
    _, (broker,) = filled(cluster), cluster.brokers
    broker.stop()
    old = broker.data.rename(broker.directory / "old")
    run_vltava(*shlex.split(advice(cluster.start(), "restore-logs")["command"])[1:])
    written = write(cluster)
    wait_for("the new log to count as complete",
             lambda: TOPIC not in (broker.data / "vltava-doubtful-replicas").read_text())
    broker.stop()
    new = broker.data.rename(broker.directory / "new")
    old.rename(broker.data)
    advice(cluster.start(), "restore-logs")
    broker.stop()
    broker.wipe()
    new.rename(broker.data)
    assert_healed(cluster.start(), written)


def test_rolled_back_metadata_waits_for_a_recovery(tmp_path):
    cluster = Cluster(tmp_path, 1, metadata_log_dir=str(tmp_path / "metadata"))
    with running(cluster):
        written, (broker,) = filled(cluster), cluster.brokers
        create_topic(cluster, "idle")
        broker.stop()
        shutil.copytree(tmp_path / "metadata", tmp_path / "backup")
        for _ in range(3):
            written |= write(cluster.start())
            broker.stop()
        shutil.rmtree(tmp_path / "metadata")
        (tmp_path / "backup").rename(tmp_path / "metadata")
        assert "`vltava quorum recover`" in advice(cluster.start(), "recover-quorum")["fix"]
        assert "`vltava quorum recover`" in broker.get("/readyz")[1]
        write(cluster, topic="idle")
        broker.stop()
        offline(broker, "recover")
        assert_healed(cluster.start(), written)


def set_aside_values(broker):
    return {value for item in items(broker) if item["reason"] != "metadata" for value in values(item["path"])}


def move_to(cluster, brokers):
    ids = [broker.node_id for broker in brokers]
    run_vltava("reassign", "move", TOPIC, 0, "--replicas", ",".join(map(str, ids)), "--allow-destructive",
               "-b", cluster.bootstrap)
    wait_for("the reassignment", lambda: cluster.topic(TOPIC).get(0, {}).get("replicas") == ids, 90)


def restart_in_turn(cluster, brokers):
    """Raises the leader epoch and the metadata offset of a cluster with two running replicas."""
    def is_in_sync():
        return len(cluster.topic(TOPIC).get(0, {}).get("isr", [])) == 2

    for broker in brokers:
        wait_for("two in sync", is_in_sync)
        broker.stop()
        broker.start()
    wait_for("two in sync", is_in_sync)


def assert_replaced(cluster, victim, written, abandoned):
    cluster.start().wait_in_sync(TOPIC)
    assert values(victim.data / "orders-0")[-len(written):] == list(written.values())
    kept = [value for item in items(victim) if item["reason"] == "diverged" for value in values(item["path"])]
    assert set(abandoned.values()) <= set(kept)
    assert_serves(cluster, written)


@pytest.mark.long
def test_a_foreign_disk_with_later_epochs_does_not_stall_its_partitions(make_cluster):
    cluster = make_cluster()
    written, abandoned, victim = filled(cluster), {}, cluster.broker(1)
    cluster.stop()
    for node in cluster.nodes:
        shutil.copytree(node.data, node.directory / "fork")
    for _ in range(6):
        abandoned |= write(cluster.start())
        cluster.wait_in_sync(TOPIC)
        cluster.stop()
    foreign = (victim.data / "orders-0").rename(victim.directory / "foreign")
    for node in cluster.nodes:
        node.wipe()
        (node.directory / "fork").rename(node.data)
    written |= write(cluster.start(), 40)
    cluster.wait_in_sync(TOPIC)
    victim.stop()
    shutil.rmtree(victim.data / "orders-0")
    foreign.rename(victim.data / "orders-0")
    cluster.start().wait_in_sync(TOPIC)
    for other in cluster.others(victim):
        other.stop()
        cluster.start().wait_in_sync(TOPIC)
        assert {record.offset(): record.value() for record in consume(cluster, TOPIC, len(written))} == written
    assert_replaced(cluster, victim, written, abandoned)


def forget_high_watermarks(broker):
    """As after a crash before the first checkpoint."""
    (broker.data / "replication-offset-checkpoint").unlink(missing_ok=True)


def stopped_follower(cluster):
    """Returns it, and the single records of two topics."""
    written = []
    for topic in (TOPIC, "other"):
        create_topic(cluster, topic, replicas=3)
        written.append(write(cluster, 1, topic))
    follower = cluster.others(cluster.leader(TOPIC))[0]
    follower.stop()
    return follower, *written


def test_a_log_with_the_same_epochs_and_other_records_is_set_aside(make_cluster):
    cluster = make_cluster()
    victim, written, other = stopped_follower(cluster)
    shutil.copy(victim.data / f"other-0/{0:020}.log", victim.data / "orders-0")
    forget_high_watermarks(victim)
    assert_replaced(cluster, victim, written, other)


@pytest.mark.long
def test_a_corrupt_checksum_is_not_taken_for_another_history(make_cluster):
    cluster = make_cluster()
    victim, written, _ = stopped_follower(cluster)
    segment = victim.data / f"orders-0/{0:020}.log"
    contents = bytearray(segment.read_bytes())
    contents[18] ^= 1
    segment.write_bytes(contents)
    assert_replaced(cluster, victim, written, {})
    assert "diverged" not in [item["reason"] for item in items(victim)]


@pytest.mark.long
@pytest.mark.parametrize("rejoins", [True, False])
@pytest.mark.parametrize("deleted", [0, 12])
def test_a_broker_keeps_the_tail_that_the_restored_cluster_lacks(make_cluster, deleted, rejoins):
    cluster = make_cluster(separate_controller=True)
    written, ahead = filled(cluster), cluster.leader(TOPIC)
    restored = [node for node in cluster.nodes if node is not ahead]
    cluster.wait_in_sync(TOPIC)
    for node in restored:
        snapshot(node, node.directory / "backup")
    abandoned = write(cluster)
    if deleted and rejoins:
        ahead.stop()
    else:
        ahead.kill()
        forget_high_watermarks(ahead)
    kill_together(restored)
    for node in restored:
        node.wipe()
        (node.directory / "backup").rename(node.data)
        node.start()
    written |= write(cluster, 10)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (deletion,) = admin.delete_records([TopicPartition(TOPIC, 0, deleted)]).values()
    deletion.result(30)
    if rejoins:
        offline(ahead, "rejoin")
    assert_replaced(cluster, ahead, dict(list(written.items())[deleted:]), abandoned)
    wait_for("the end of the suspicion", lambda: not (ahead.data / "vltava-replaced-metadata").exists())


@pytest.mark.long
@pytest.mark.parametrize("keeps_running", [False, True])
@pytest.mark.parametrize("is_reassigned", [False, True])
def test_a_broker_keeps_the_records_that_the_restored_metadata_lacks(make_cluster, is_reassigned, keeps_running):
    cluster = make_cluster(separate_controller=True)
    create_topic(cluster, TOPIC, replicas=3, min_insync_replicas=2)
    written, (ahead, *others) = write(cluster), cluster.brokers
    restored = [node for node in cluster.nodes if node is not ahead]
    for node in [*([] if keeps_running else [ahead]), *others, *cluster.controllers]:
        node.stop()
    for node in restored:
        shutil.copytree(node.data, node.directory / "backup")
    cluster.start().wait_in_sync(TOPIC)
    abandoned = write(cluster)
    kill_together(cluster.nodes)
    forget_high_watermarks(ahead)
    # The same happens to a metadata log that is damaged, or that ends before the controller's begins.
    shutil.rmtree(ahead.data / "__cluster_metadata-0")
    for node in restored:
        node.wipe()
        (node.directory / "backup").rename(node.data)
        node.start()
    restart_in_turn(cluster, others * 2)
    if is_reassigned:
        move_to(cluster, others)
    ahead.start()
    wait_for("the records", lambda: set(abandoned.values()) <= set_aside_values(ahead))
    assert_serves(cluster, written)


@pytest.mark.long
@pytest.mark.parametrize("is_record_late", [False, True])
def test_a_broker_keeps_the_logs_that_it_got_after_a_snapshot_of_the_others(make_cluster, is_record_late):
    cluster = make_cluster(separate_controller=True)
    _, (ahead, *others) = filled(cluster), cluster.brokers
    restored = [node for node in cluster.nodes if node is not ahead]
    move_to(cluster, others)
    cluster.wait_in_sync(TOPIC)
    wait_for("a record without topics", lambda: (ahead.data / "vltava-hosted-topics").read_text().count("\n") == 2)
    for node in restored:
        snapshot(node, node.directory / "backup")
    record = (ahead.data / "vltava-hosted-topics").read_bytes()
    move_to(cluster, [ahead, others[0]])
    create_topic(cluster, "later", replicas=3)
    abandoned = [*write(cluster).values(), *write(cluster, topic="later").values()]
    for node in [ahead, *restored]:
        node.stop()
    if is_record_late:
        (ahead.data / "vltava-hosted-topics").write_bytes(record)
    shutil.rmtree(ahead.data / "__cluster_metadata-0")
    for node in restored:
        node.wipe()
        (node.directory / "backup").rename(node.data)
        node.start()
    restart_in_turn(cluster, others * 2)
    ahead.start()
    wait_for("the records", lambda: set(abandoned) <= set_aside_values(ahead))
    assert {"unassigned", "unknown-topic-id"} <= {item["reason"] for item in items(ahead)}


@pytest.mark.long
def test_an_unregistered_broker_that_returns_deletes_its_moved_logs(make_cluster):
    cluster = make_cluster(separate_controller=True)
    _, (retired, *others) = filled(cluster), cluster.brokers
    retired.stop()
    move_to(cluster, others)
    run_vltava("kafka-cluster", "unregister", "--id", retired.node_id, "--bootstrap-server", others[0].address)
    retired.start()
    wait_for("the deletion", lambda: not (retired.data / "orders-0").exists())
    assert items(retired) == []


@pytest.mark.long
def test_a_reassignment_keeps_the_first_records_that_the_leader_has_lost(make_cluster):
    cluster = make_cluster(brokers=2, separate_controller=True)
    create_topic(cluster, TOPIC, replicas=2, segment_bytes=1 << 20)
    damaged, intact = cluster.brokers
    first = [os.urandom(300_000).hex().encode() for _ in range(3)]
    produce(cluster, TOPIC, [{"value": value} for value in first])
    intact.stop()
    write(cluster)
    damaged.stop()
    for path in (damaged.data / "orders-0").glob(f"{0:020}.*"):
        path.unlink()
    damaged.start()
    advice(cluster, "start-brokers")
    run_vltava("elect", "unclean", TOPIC, "-b", cluster.bootstrap)
    move_to(cluster, [damaged])
    intact.start()
    wait_for("the records", lambda: first[0] in set_aside_values(intact))


@pytest.mark.long
def test_a_stale_replica_advises_no_election_while_a_candidate_runs(make_cluster):
    cluster = make_cluster(separate_controller=True)
    _, (behind, stale, complete) = filled(cluster), cluster.brokers
    for broker in (stale, behind):
        broker.stop()
        write(cluster)
    complete.stop()
    (complete.data / "orders-0").rename(complete.directory / "moved")
    behind.start()
    complete.start()
    assert "restart broker 3" in advice(cluster, "start-brokers")["fix"]
    wait_for("a cause without an election", lambda: "the cause is not known" in behind.get("/readyz")[1])


@pytest.mark.long
def test_one_later_log_outweighs_two_that_were_out_of_sync(make_cluster):
    cluster = make_cluster(separate_controller=True)
    written, (ahead, *behind) = filled(cluster), cluster.brokers
    (controller,) = set(cluster.nodes) - set(cluster.brokers)
    cluster.stop()
    shutil.copytree(controller.data, controller.directory / "backup")
    cluster.start().wait_in_sync(TOPIC)
    for broker in behind:
        broker.stop()
    for _ in range(4):
        ahead.stop()
        ahead.start()
        written |= write(cluster)
    cluster.stop()
    controller.wipe()
    (controller.directory / "backup").rename(controller.data)
    for broker in cluster.brokers:
        offline(broker, "rejoin")
    advice(cluster.start(), "recover-quorum")
    cluster.stop()
    offline(controller, "recover")
    for broker in cluster.brokers:
        offline(broker, "rejoin")
    assert_healed(cluster.start(), written)


@pytest.mark.long
def test_the_advice_names_a_stopped_broker_that_is_no_candidate(make_cluster):
    cluster = make_cluster(separate_controller=True)
    _, (wiped, behind, complete) = filled(cluster), cluster.brokers
    behind.stop()
    write(cluster)
    kill_together([wiped, complete])
    wiped.wipe()
    wiped.start()
    wait_for("one broker", lambda: cluster.live_brokers(wiped) == [1])
    assert re.match(r"Start brokers 2\D+3", advice(cluster, "start-brokers")["fix"])


@pytest.mark.long
def test_no_election_is_advised_while_a_stopped_broker_has_the_records(make_cluster):
    cluster = make_cluster(separate_controller=True)
    written, (wiped, behind, complete) = filled(cluster), cluster.brokers
    behind.stop()
    written |= write(cluster)
    complete.stop()
    wiped.stop()
    wiped.wipe()
    wiped.start()
    behind.start()
    wait_for("both brokers", lambda: sorted(cluster.live_brokers(behind)) == [1, 2])
    finding = advice(cluster, "start-brokers")
    assert finding["fix"].startswith("Start broker 3") and not finding["command"]
    assert "put the log back, and restart broker 1" in finding["fix"]
    assert_healed(cluster.start(), written)


@pytest.mark.long
def test_a_file_with_the_name_of_a_log(make_cluster):
    cluster = make_cluster(brokers=1)
    (broker,) = cluster.brokers
    (broker.data / "orders-0").touch()
    run_vltava("topics", "create", TOPIC, "-b", cluster.bootstrap, code=None)
    advice(cluster, "repair-log")
    (broker.data / "orders-0").unlink()
    broker.stop()
    assert_healed(cluster.start(), {})


@pytest.mark.long
def test_a_lack_of_file_descriptors(make_cluster):
    cluster = make_cluster(brokers=1)
    written, (broker,) = filled(cluster), cluster.brokers
    limits = resource.prlimit(broker.pid, resource.RLIMIT_NOFILE)
    with broker.connect() as connection:
        wire.metadata(connection, [])
        resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, (1, limits[1]))
        wire.metadata(connection, ["new"], create=True)
    advised = "no leader for new-0: broker 1 has too many open files. Raise the limit on open files of broker 1.\n"
    wait_for("the advice", lambda: advised in broker.log_text())
    resource.prlimit(broker.pid, resource.RLIMIT_NOFILE, limits)
    assert_healed(cluster, written)


@pytest.mark.long
def test_a_failed_log_directory(tmp_path):
    cluster = Cluster(tmp_path, 1, log_dirs=f"{tmp_path}/a/data,{tmp_path}/b/data", metadata_log_dir=f"{tmp_path}/meta")
    with running(cluster):
        written, (broker,) = filled(cluster), cluster.brokers
        broker.stop()
        (log,) = tmp_path.glob("*/data/orders-0")
        disk = log.parents[1]
        disk.rename(tmp_path / "away")
        disk.touch()
        advice(cluster.start(), "repair-disk")
        broker.stop()
        disk.unlink()
        (tmp_path / "away").rename(disk)
        assert_healed(cluster.start(), written)


@pytest.mark.long
def test_a_broker_that_is_down_or_does_not_reach_the_controller(make_cluster):
    cluster = make_cluster(brokers=2, separate_controller=True)
    written, broker = filled(cluster, replicas=1), cluster.leader(TOPIC)
    broker.kill()
    assert f"Start broker {broker.node_id}" in advice(cluster, "start-brokers")["fix"]
    cluster.start()
    broker.pause()
    advice(cluster, "reconnect")
    advice(cluster, "reconnect", check="brokers")
    broker.resume()
    assert_healed(cluster, written)


@pytest.mark.long
@pytest.mark.parametrize("has_copy", [True, False])
def test_a_second_process_with_a_running_brokers_id_is_refused(make_cluster, has_copy):
    cluster = make_cluster(brokers=1, separate_controller=True)
    written, (original,) = filled(cluster), cluster.brokers
    port, http_port = free_ports(2)
    home = cluster.directory / "clone"
    settings = {"listeners": f"PLAINTEXT://127.0.0.1:{port}", "vltava.http.listener": f"127.0.0.1:{http_port}",
                "log.dirs": str(home / "data")}
    clone = type(original)(1, home, original.settings | settings, port)
    if has_copy:
        original.stop()
        shutil.copytree(original.data, clone.data)
        written |= write(cluster.start())
    clone.start()
    try:
        wait_for("the refusal", lambda: "another process runs as node 1" in clone.log_text())
        assert not has_copy or clone.process.wait(30) == 1
        assert_serves(cluster, written)
        assert "registering again" not in original.log_text()
    finally:
        clone.kill()


@pytest.mark.long
def test_a_new_consumer_reads_from_the_survivor_of_silent_peers(make_cluster):
    cluster = make_cluster()
    written, survivor = filled(cluster), cluster.leader(TOPIC)
    with silent(cluster.others(survivor)):
        consumer = Consumer({"bootstrap.servers": survivor.address, "group.id": "g", "enable.auto.commit": False})
        wait_for("the session to end", lambda: not cluster.topic_as_known_by(survivor, TOPIC))
        consumer.assign([TopicPartition(TOPIC, 0, -2)])
        read = {}

        def has_all():
            read.update({record.offset(): record.value() for record in consumer.consume(9, 0.2) if not record.error()})
            return read == written

        wait_for("all records", has_all, 60)
        consumer.close()


@contextmanager
def silent(nodes):
    """A machine without power sends no resets. Nor does a listener whose queue is full."""
    kill_together(nodes)
    with ExitStack() as stack:
        for port in (int(url.rpartition(":")[2]) for node in nodes for url in node.settings["listeners"].split(",")):
            stack.enter_context(socket.create_server(("127.0.0.1", port), backlog=0))
            filler = stack.enter_context(socket.socket())
            filler.setblocking(False)
            filler.connect_ex(("127.0.0.1", port))
        yield


def test_topic_defaults_of_the_controller_apply_unless_a_broker_has_its_own(tmp_path):
    cluster = Cluster(tmp_path, 2, separate_controller=True, default_replication_factor=None)
    cluster.controllers[0].settings |= {"num.partitions": "4", "default.replication.factor": "2"}
    cluster.broker(2).settings["num.partitions"] = "3"
    with running(cluster):
        for broker, partitions in zip(cluster.brokers, (4, 3), strict=True):
            name = f"by-{broker.node_id}"
            with broker.connect() as connection:
                wire.metadata(connection, [name], create=True)
            created = wait_for("the topic", lambda name=name: cluster.topic(name))
            assert [len(partition["replicas"]) for partition in created.values()] == [2] * partitions


@pytest.mark.long
def test_a_leader_that_stops_without_a_quorum_keeps_its_acks_1_records(make_cluster):
    cluster = make_cluster(broker_session_timeout_ms="9000")
    filled(cluster, replicas=2)
    leader, isr = cluster.leader(TOPIC), cluster.topic(TOPIC)[0]["isr"]
    other, follower = sorted(cluster.others(leader), key=lambda node: node.node_id in isr)
    other.stop()
    producer = Producer({"bootstrap.servers": leader.address, "acks": 1})
    deliver(producer, TOPIC, [{"value": b"first"}])
    follower.pause()
    # More than the sockets hold for the follower.
    deliver(producer, TOPIC, [{"value": bytes(900_000)}] * 30 + [{"value": b"the last record"}])
    leader.stop()
    leader.start()
    other.start()
    follower.resume()
    cluster.wait_ready()
    cluster.wait_in_sync(TOPIC)
    files = [file for file in leader.data.rglob("*") if file.is_file() and "journal" not in file.name]
    assert any(b"the last record" in file.read_bytes() for file in files)


@pytest.mark.long
def test_a_broker_with_an_expired_certificate_is_not_unregistered(tmp_path):
    with running(SecureCluster(tmp_path, 2, "PLAINTEXT", "SSL", separate_controller=True)) as cluster:
        broker = cluster.broker(2)
        create_topic(cluster, TOPIC, 2, 1)
        written, valid = write(cluster), key_store(broker).read_bytes()
        broker.stop()
        expired = certificates.shared().issue("old", "/CN=node-2", days=-1)
        key_store(broker).write_bytes(expired.key_store().read_bytes())
        broker.start()
        advice(cluster, "reconnect", check="brokers")
        advice(cluster, "reconnect")
        key_store(broker).write_bytes(valid)
        broker.kill()
        assert_healed(cluster.start(), written)
