"""Brokers that share only a `zookeeper.connect` form one cluster."""

import json
import re
import shutil

import pytest
from harness import certificates
from harness.history import read_all
from harness.processes import Cluster, free_ports, wait_for
from harness.recovery import offline
from harness.startup import command, formation_id, refusal
from harness.topics import create_topic
from harness.zookeeper import ZooKeeper
from test_startup import METADATA, write_record

WAITS_FOR_MEMBERS = "but none reports a controller"
ONE_REPLICA = {"offsets.topic.replication.factor": "1"}


@pytest.fixture
def zookeeper(tmp_path):
    server = ZooKeeper(tmp_path / "zookeeper")
    yield server
    server.destroy()


@pytest.fixture
def tutorial(tmp_path, zookeeper):
    """Makes unstarted brokers with the settings of a compose file."""
    clusters = []

    def make(brokers, settings=None, chroot="", protocol="PLAINTEXT"):
        cluster = Cluster(tmp_path / str(len(clusters)), brokers)
        clusters.append(cluster)
        for broker in cluster.brokers:
            internal, dead = free_ports(2)
            broker.settings = {
                "broker.id": str(broker.node_id),
                "listeners": f"INTERNAL://127.0.0.1:{internal},EXTERNAL://{broker.address}",
                "listener.security.protocol.map": f"INTERNAL:{protocol},EXTERNAL:PLAINTEXT",
                "inter.broker.listener.name": "INTERNAL",
                # As in containers: brokers with different values do not detect each other on the host, and they take
                # 127.1, which resolves to 127.0.0.1, for the name of another host.
                "zookeeper.connect": f"127.1:{dead},127.1:{zookeeper.port}{chroot}",
                "offsets.topic.replication.factor": "3",
                "log.dirs": str(broker.data),
                "vltava.http.listener": "",
                **(settings or {}),
            }
        return cluster

    yield make
    for cluster in clusters:
        cluster.destroy()


def start_until(message, *brokers):
    for broker in brokers:
        broker.log_file.unlink(missing_ok=True)
        broker.start()
    wait_for(message, lambda: all(message in broker.log_text() for broker in brokers), timeout=60)


def start_without_ids(cluster):
    start_until("ready for clients", *cluster.brokers)
    for broker in cluster.brokers:
        broker.node_id = int(re.search(r"KafkaServer id=(\d+)", broker.log_text())[1])


def wait_for_voters(cluster, count=3):
    def voters():
        rows = json.loads(command(cluster.running()[0], "quorum", "--output", "json"))
        return [row for row in rows if row["role"] != "learner"]

    wait_for(f"{count} voters", lambda: len(voters()) == count)
    assert len({formation_id(broker) for broker in cluster.running()}) == 1


def kill_controller(cluster):
    controller = cluster.broker(cluster.controller())
    controller.kill()
    cluster.wait_ready()
    create_topic(cluster, "afterwards", replicas=2)
    return controller


def assert_record_is_kept(cluster):
    cluster.wait_in_sync("orders")
    assert read_all(cluster.bootstrap, "orders", 1) == {(0, 0): b"kept"}


@pytest.mark.long
def test_three_brokers_wait_for_zookeeper_and_survive_the_loss_of_the_first(tutorial, zookeeper):
    cluster = tutorial(3)
    start_until("no ZooKeeper at", *cluster.brokers)
    zookeeper.start()
    wait_for_voters(cluster.start())
    write_record(cluster, replicas=3)

    (duplicate,) = tutorial(1).brokers
    assert "give each broker its own broker.id" in refusal(duplicate)
    assert not duplicate.data.exists()

    kill_controller(cluster).wipe()
    wait_for_voters(cluster.start())
    assert_record_is_kept(cluster)

    zookeeper.destroy()
    cluster.destroy()
    assert_record_is_kept(cluster.start())


def test_a_new_cluster_forms_only_when_no_listed_broker_has_data(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(2, chroot="/kafka/one").start()
    wait_for_voters(cluster, 1)
    first, second = cluster.brokers
    original = formation_id(first)
    cluster.destroy()
    first.wipe()
    start_until(WAITS_FOR_MEMBERS, first)
    assert not first.data.exists()
    second.wipe()
    wait_for_voters(cluster.start(), 1)
    assert formation_id(first) != original


@pytest.mark.long
def test_five_brokers_without_ids_get_and_keep_them(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(5, {"broker.id": "-1"})
    start_without_ids(cluster)
    assert {broker.node_id for broker in cluster.brokers} == set(range(1001, 1006))
    wait_for_voters(cluster.start())
    write_record(cluster, replicas=5)
    kill_controller(cluster).wipe()
    assert_record_is_kept(cluster.start())
    wait_for_voters(cluster)

    zookeeper.destroy()
    cluster.stop()
    shutil.rmtree(cluster.brokers[0].data / METADATA)
    (cluster.brokers[1].data / "vltava-discovered-brokers").unlink()
    assert_record_is_kept(cluster.start())
    wait_for_voters(cluster)


@pytest.mark.long
def test_a_recovered_quorum_is_found_and_grows_again(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(3, {"broker.id": "-1"})
    start_without_ids(cluster)
    wait_for_voters(cluster.start())
    write_record(cluster, replicas=3)
    cluster.destroy()
    survivor, *lost = cluster.brokers
    for broker in lost:
        broker.wipe()
    offline(survivor, "recover")
    wait_for_voters(cluster.start())
    assert_record_is_kept(cluster)


@pytest.mark.long
def test_a_wiped_broker_rejoins_through_an_emptied_zookeeper_and_after_an_outage(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(3).start()
    wait_for_voters(cluster)
    write_record(cluster, replicas=3)
    zookeeper.destroy()
    wiped = kill_controller(cluster)
    wiped.wipe()
    start_until("no ZooKeeper at", wiped)
    zookeeper.start()
    wait_for_voters(cluster.start())
    assert_record_is_kept(cluster)

    cluster.destroy()
    wiped.wipe()
    start_until(WAITS_FOR_MEMBERS, wiped)
    wait_for_voters(cluster.start())
    assert_record_is_kept(cluster)


@pytest.mark.long
def test_the_others_wait_for_a_founder_that_failed_to_start(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(3)
    founder, *others = cluster.brokers
    founder.settings["vltava.scram.initial.users"] = "malformed"
    assert "this broker forms the cluster" in refusal(founder)
    start_until(WAITS_FOR_MEMBERS, *others)
    del founder.settings["vltava.scram.initial.users"]
    wait_for_voters(cluster.start())


@pytest.mark.parametrize("host", ["127.1", "localhost"])
def test_a_broker_with_a_replication_factor_above_one_never_runs_alone(tutorial, zookeeper, host):
    cluster = tutorial(1, {"zookeeper.connect": f"{host}:{zookeeper.port}", "zookeeper.connection.timeout.ms": "0"})
    (broker,) = cluster.brokers
    start_until("no ZooKeeper at", broker)
    assert "Start ZooKeeper, or set controller.quorum.voters" in broker.log_text()
    zookeeper.start()
    cluster.wait_ready()
    assert "ZooKeeper lists no broker with data, so this broker forms the cluster" in broker.log_text()


@pytest.mark.long
def test_brokers_that_started_alone_report_each_other_and_can_be_joined(tutorial, zookeeper):
    cluster = tutorial(2, {"zookeeper.connection.timeout.ms": "100"} | ONE_REPLICA)
    first, second = cluster.brokers
    start_until("this broker runs alone", first)
    cluster.wait_ready()
    write_record(cluster)
    start_until("ready for clients", second)
    zookeeper.start()
    wait_for("the reports", lambda: all("belong to a separate cluster" in node.log_text() for node in cluster.brokers))
    second.stop()
    second.wipe()
    del second.settings["zookeeper.connection.timeout.ms"]
    assert_record_is_kept(cluster.start())


@pytest.mark.long
def test_copies_on_one_host_join_the_first_once_zookeeper_runs(tutorial, zookeeper):
    cluster = tutorial(3, {"zookeeper.connect": f"localhost:{zookeeper.port}"} | ONE_REPLICA)
    first, *others = cluster.brokers
    start_until("ready for clients", first)
    start_until("no ZooKeeper at", *others)
    zookeeper.start()
    wait_for_voters(cluster.start())
    zookeeper.destroy()
    cluster.stop()
    kill_controller(cluster.start())


@pytest.mark.long
@pytest.mark.parametrize("protocol", ["SASL_PLAINTEXT", "SSL"])
def test_the_listener_between_brokers_may_be_secured(tutorial, zookeeper, protocol):
    authority = certificates.shared()
    tls = {**authority.issue("node").settings(), **authority.settings(), "ssl.client.auth": "required"}
    sasl = {
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.internal.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule "
        'required username="admin" password="secret" user_admin="secret";',
    }
    zookeeper.start()
    cluster = tutorial(3, tls if protocol == "SSL" else sasl, protocol=protocol).start()
    wait_for_voters(cluster)
    write_record(cluster, replicas=3)
    kill_controller(cluster)
    cluster.stop()
    assert_record_is_kept(cluster.start())

    (unfit,) = tutorial(1, {**tls, "ssl.client.auth": "none", "broker.id": "4"}, protocol="SSL").brokers
    assert "ssl.client.auth=required" in refusal(unfit)


@pytest.mark.long
def test_a_broker_registers_again_after_its_session_has_expired(tutorial, zookeeper):
    zookeeper.start()
    (broker,) = tutorial(1).start().brokers
    broker.pause()
    wait_for("the session to expire", lambda: "\n[]\n" in zookeeper.shell("ls /vltava"))
    broker.resume()
    wait_for("a new session", lambda: "\n[1]\n" in zookeeper.shell("ls /vltava"))
    assert "ERROR" not in broker.log_text()


@pytest.mark.long
def test_other_nodes_in_zookeeper_are_left_alone(tutorial, zookeeper):
    zookeeper.start()
    paths = ["/brokers", "/brokers/ids", "/brokers/ids/1", "/controller", "/other", "/other/vltava"]
    zookeeper.shell(*(f"create {path} foreign" for path in paths))

    def versions():
        return re.findall(r"[mp]Zxid = \w+", zookeeper.shell(*(f"stat {path}" for path in paths)))

    before = versions()
    assert len(before) == 2 * len(paths)
    assert "does not join their cluster" in tutorial(1).start().brokers[0].log_text()
    assert "/other/vltava is not a list of brokers" in refusal(tutorial(1, chroot="/other").brokers[0])
    assert versions() == before


@pytest.mark.long
def test_the_quorum_is_recovered_with_the_same_settings(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(3).start()
    wait_for_voters(cluster)
    write_record(cluster, replicas=3)
    cluster.destroy()
    cluster.broker(1).wipe()
    offline(cluster.broker(2), "recover")
    offline(cluster.broker(3), "rejoin")
    wait_for_voters(cluster.start())
    assert_record_is_kept(cluster)


@pytest.mark.long
@pytest.mark.parametrize("options", [[], ["--lost-brokers", "2,3"]])
def test_new_brokers_replace_the_voters_that_a_recovery_left_behind(tutorial, zookeeper, options):
    zookeeper.start()
    cluster = tutorial(5)
    start_until("ready for clients", *cluster.brokers[:3])
    wait_for_voters(cluster)
    cluster.destroy()
    del cluster.brokers[1:3]
    offline(cluster.brokers[0], "recover", *options)
    wait_for_voters(cluster.start())
    kill_controller(cluster)


@pytest.mark.long
def test_a_broker_that_loses_its_metadata_directory_rejoins(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(3)
    broker = cluster.broker(3)
    metadata, logs, backup = broker.data, broker.directory / "logs", broker.directory / "backup"
    broker.settings |= {"metadata.log.dir": str(metadata), "log.dirs": str(logs)}
    wait_for_voters(cluster.start())
    write_record(cluster, replicas=3)
    broker.kill()
    metadata.rename(backup)
    (logs / "vltava-discovered-brokers").unlink()
    assert "is running with this cluster's" in offline(broker, "recover", "--from", str(backup), code=1).stderr
    assert_record_is_kept(cluster.start())
    wait_for_voters(cluster)

    zookeeper.destroy()
    broker.kill()
    shutil.rmtree(metadata)
    assert_record_is_kept(cluster.start())
    wait_for_voters(cluster)


@pytest.mark.long
def test_a_wiped_broker_without_an_id_does_not_stay_alone(tutorial, zookeeper):
    zookeeper.start()
    cluster = tutorial(3, {"broker.id": "-1"})
    start_without_ids(cluster)
    wait_for_voters(cluster)
    zookeeper.destroy()
    wiped = kill_controller(cluster)
    wiped.wipe()
    wiped.settings |= {"zookeeper.connection.timeout.ms": "100"} | ONE_REPLICA
    assert "this node has formed a new cluster" in refusal(wiped)


@pytest.mark.long
@pytest.mark.parametrize("sets_id", [False, True])
def test_a_lone_broker_that_is_recreated_at_a_new_address_names_the_remedies(tutorial, zookeeper, sets_id):
    zookeeper.start()
    old, new = tutorial(2, {"broker.id": "-1", "zookeeper.connection.timeout.ms": "3000"}).brokers
    start_until("ready for clients", old)
    old.kill()
    logged = refusal(new)
    if sets_id:
        new.settings["broker.id"] = re.search(r"set broker.id=(\d+)", logged)[1]
    else:
        zookeeper.shell(re.search(r"`zkCli.sh -server \S+ (.*?)`", logged)[1])
    start_until("ready for clients", new)


@pytest.mark.long
def test_a_lone_broker_does_not_wait_for_a_zookeeper_that_was_removed(tutorial):
    # The empty label fails without a DNS query. The timeout exceeds that of `start_until`.
    settings = {"zookeeper.connect": "zookeeper..invalid", "zookeeper.connection.timeout.ms": "120000"}
    (replicated,) = tutorial(1, settings | {"zookeeper.connect": "other..invalid"}).brokers
    start_until("no ZooKeeper at", replicated)
    start_until("ready for clients", *tutorial(1, settings | ONE_REPLICA).brokers)
    assert "runs alone" not in replicated.log_text()
