"""Apache Kafka starts from the unedited files of `vltava return-to-kafka`. The tests cover every release."""

import re
import shlex
import ssl
import stat
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from mirroring import TIMEOUT, run
from sources import jars

from harness import certificates, wire
from harness.commands import run_vltava
from harness.every_login import MECHANISMS, EveryLogin
from harness.history import EAGER
from harness.kafka import QUICK_START_JVM, java_command
from harness.processes import UNSET_REPLICATION, free_ports, wait_for
from harness.sasl import log_in, unsigned_token
from harness.secure import Access, jaas, key_store, listener_port, password
from harness.topics import consume, create_topic, deliver, produce
from harness.way_back import convert, properties_file, return_to_kafka, returned
from harness.zookeeper import ZooKeeper

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

PRODUCTION = Path(__file__).resolve().parents[2] / "deploy/dist/config/cluster.properties"
UNCLEAN = "unclean.leader.election.enable"
SCRAM = "SCRAM-SHA-512"


@pytest.fixture
def leave(adopt):
    """Stops and converts a cluster. Returns Kafka's, not started, and all that the command has printed."""
    def leave_vltava(vltava, release):
        for node in vltava.brokers if vltava.controllers else []:
            node.stop(TIMEOUT)
        vltava.stop()
        said = "".join(return_to_kafka(node, "--to", release, "--dry-run") for node in vltava.nodes)
        said += "".join(convert(vltava, release))
        # The harness's passwords end with "-secret", and generated ones have 64 digits.
        assert not re.search(r"\w-secret|[0-9a-f]{64}", said)
        assert {stat.S_IMODE(properties_file(node).stat().st_mode) for node in vltava.nodes} == {0o600}
        return adopt(returned(vltava, jars(release))), said

    return leave_vltava


def connect_as(cluster, access):
    """Makes the harness's own requests log in."""
    def connect(port, timeout):
        connection = access.open(port, timeout)
        if log_in(connection, access.mechanism, access.user, password(access.user)).error:
            connection.socket.close()
            raise ConnectionRefusedError(f"{access.user} cannot log in")
        return connection

    for node in cluster.brokers:
        node.connect = lambda timeout=30.0, port=node.port: connect(port, timeout)
    return cluster


def connect_with(cluster, authority, identity):
    """Makes the harness's own requests present a certificate."""
    context = ssl.create_default_context(cafile=authority.certificate)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(identity.certificate, identity.key)

    def connect(port, timeout):
        connection = wire.Connection(port, timeout)
        connection.socket = context.wrap_socket(connection.socket, server_hostname="localhost")
        return connection

    for node in cluster.brokers:
        node.connect = lambda timeout=30.0, port=node.port: connect(port, timeout)
    return cluster


def issue_for_servers_only(authority, name):
    identity = authority.issue(name)
    request, extensions = (authority.directory / f"{name}.{ending}" for ending in ("csr", "ext"))
    extensions.write_text(extensions.read_text().replace(",clientAuth", ""))
    certificates.openssl("x509", "-req", "-in", request, "-CA", authority.certificate, "-CAkey", authority.key,
                         "-set_serial", "1", "-extfile", extensions, "-out", identity.certificate)  # fmt: skip
    return identity


def admin(cluster, settings=None):
    return AdminClient({"bootstrap.servers": cluster.bootstrap, **EAGER, **(settings or {})})


def config(client, topic, name):
    (described,) = client.describe_configs([ConfigResource("topic", topic)]).values()
    return described.result(TIMEOUT)[name].value


def values(cluster, count, settings=None):
    return [record.value() for record in consume(cluster, "orders", count, **(settings or {}))]


def grant_orders(cluster, access, file, user):
    options = ("--bootstrap-server", cluster.bootstrap, "--command-config", access.write(file))
    for right in ("write --topic orders", "read --topic orders --group reader"):
        run_vltava("acls", "allow", user, *right.split(), *options)
    return options


def assert_has_no_rights(cluster, settings):
    """Kafka's brokers check the first request, and its controllers the second."""
    with pytest.raises(AssertionError, match="AUTHORIZATION_FAILED"):
        produce(cluster, "orders", [{"value": b"denied"}], enable_idempotence=False, **settings)
    client = admin(cluster, settings)
    with pytest.raises(KafkaException) as refused:
        client.create_topics([NewTopic("denied", 1, 1)])["denied"].result(TIMEOUT)
    assert refused.value.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED


def run_as_printed(command, directory):
    tool = shlex.join(java_command("kafka.admin.ConfigCommand", jars=jars("4.2.0")))
    subprocess.run(["bash", "-ec", f'kafka-configs.sh() {{ {tool} "$@"; }}\n{command}'], cwd=directory, check=True)


def test_a_lone_node_with_defaults(new_cluster, leave, tmp_path):
    vltava = new_cluster(1)
    (node,) = vltava.brokers
    node.settings = {"listeners": f"PLAINTEXT://{node.address}", "log.dirs": str(node.data), "vltava.http.listener": ""}
    create_topic(vltava.start(), "orders", max_decompressed_message_bytes="100000", vltava_durability="page-cache")
    run(vltava, f"configs set broker default {UNCLEAN}=true log.retention.hours=1000")
    produce(vltava, "orders", [{"value": b"before"}])

    kafka, said = leave(vltava, "4.1.0")
    assert "dropped: max.decompressed.message.bytes, vltava.durability." in said
    client = admin(kafka.start())
    assert config(client, "orders", "retention.ms") == str(1000 * 3600 * 1000)
    # Kafka's defaults would need three brokers for the internal topics.
    kafka.ask(lambda connection: wire.metadata(connection, ["__consumer_offsets"], create=True))
    # Until this group has a coordinator, librdkafka's producer could wait ten minutes to commit its offsets.
    assert kafka.committed("reader") == {}
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "transactional.id": "first", **EAGER})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    deliver(producer, "orders", [{"value": b"after"}])
    with closing(Consumer({"bootstrap.servers": kafka.bootstrap, "group.id": "reader"})) as consumer:
        position = [TopicPartition("orders", 0, 1)]
        producer.send_offsets_to_transaction(position, consumer.consumer_group_metadata(), TIMEOUT)
    producer.commit_transaction(TIMEOUT)
    assert values(kafka, 2) == [b"before", b"after"]
    wait_for("the group's offset", lambda: kafka.committed("reader") == {("orders", 0): (1, "")})

    assert config(client, "orders", UNCLEAN) == "false"
    (command,) = set(re.findall("`(kafka-configs.sh .*)`", said))
    run_as_printed(command, tmp_path)
    wait_for("the restored config", lambda: config(client, "orders", UNCLEAN) == "true")


def test_kafka_keeps_the_default_replication(new_cluster, leave):
    vltava = new_cluster(3, **UNSET_REPLICATION).start()
    run(vltava, "topics create orders")
    run(vltava, "topics create single --replication-factor 1")
    produce(vltava, "orders", [{"value": b"before"}])

    kafka, _ = leave(vltava, "4.2.0")
    client = admin(kafka.start())
    assert [config(client, topic, "min.insync.replicas") for topic in ("orders", "single")] == ["2", "1"]
    client.create_topics([NewTopic("new")])["new"].result(TIMEOUT)
    wait_for("three replicas", lambda: [len(it["replicas"]) for it in kafka.topic("new").values()] == [3])
    assert values(kafka, 1) == [b"before"]


def test_brokers_with_the_settings_of_zookeeper_and_a_jaas_file(new_cluster, leave, tmp_path, monkeypatch, request):
    zookeeper = ZooKeeper(tmp_path / "zookeeper")
    request.addfinalizer(zookeeper.destroy)
    zookeeper.start()
    (tmp_path / "jaas.conf").write_text(f"KafkaServer {{ {jaas('PLAIN', 'admin', ('admin', 'alice', 'bob'))} }};")
    monkeypatch.setenv("EXTRA_ARGS", f"-Djava.security.auth.login.config={tmp_path / 'jaas.conf'}")
    root, alice, bob = (Access("SASL_PLAINTEXT", user) for user in ("admin", "alice", "bob"))
    vltava = new_cluster(2)
    for node in vltava.brokers:
        node.settings = {
            "broker.id": str(node.node_id),
            "zookeeper.connect": f"127.0.0.1:{zookeeper.port}",
            "listeners": f"SASL_PLAINTEXT://{node.address}",
            "security.inter.broker.protocol": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.mechanism.inter.broker.protocol": "PLAIN",
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": "User:admin",
            "inter.broker.protocol.version": "2.8",
            "log.message.format.version": "2.8",
            "log.dirs": str(node.data),
            "vltava.http.listener": "",
        }
    create_topic(connect_as(vltava, root).start(TIMEOUT), "orders", client=root.librdkafka(), min_insync_replicas="2")
    grant_orders(vltava, root, tmp_path / "admin.properties", "alice")
    produce(vltava, "orders", [{"value": b"before"}], **root.librdkafka())

    kafka, said = leave(vltava, "4.2.0")
    zookeeper.destroy()
    (tmp_path / "jaas.conf").unlink()
    connect_as(kafka, root).start().wait_in_sync("orders", timeout=TIMEOUT)
    noted = {int(port) for port in re.findall(r"listener CONTROLLER on port (\d+)", said)}
    voters = [node for node in kafka.nodes if "controller" in node.settings["process.roles"]]
    assert noted == {listener_port(node, "CONTROLLER") for node in voters}
    produce(kafka, "orders", [{"value": b"after"}], **alice.librdkafka())
    assert values(kafka, 2, alice.librdkafka()) == [b"before", b"after"]
    assert_has_no_rights(kafka, bob.librdkafka())


def test_every_login_and_a_controller_that_had_no_authorizer(new_cluster, leave, tmp_path):
    vltava = new_cluster(1, lambda directory, _: EveryLogin(directory, separate_controller=True))
    (broker,), (controller,) = vltava.brokers, vltava.controllers
    del controller.settings["authorizer.class.name"]
    root = vltava.access("admin")
    create_topic(vltava.start(), "orders", client=root.librdkafka())

    # Vltava also reads the older form of a key.
    identity = certificates.shared().issue("node-1")
    old_key = certificates.openssl("ec", "-in", identity.key)
    key_store(broker).write_text(old_key + identity.certificate.read_text())
    refusal = return_to_kafka(broker, "--to", "4.3", "--dry-run", code=1)
    (command,) = set(re.findall("`(openssl .*?)`", refusal))
    new_key = subprocess.check_output(command, shell=True, text=True)
    key_store(broker).write_text(key_store(broker).read_text().replace(old_key, new_key))

    kafka, said = leave(vltava, "4.3.1")
    (command,) = set(re.findall("`(export KAFKA_OPTS=.*?)`", said))
    options = subprocess.check_output(f"{command}; echo $KAFKA_OPTS", shell=True, text=True).split()
    kafka.brokers[0].jvm_options = (*QUICK_START_JVM, *options)
    connect_as(kafka, root).start()

    def is_admitted(mechanism, secret):
        with root.open(broker.port) as connection:
            return log_in(connection, mechanism, "alice", secret).error == 0

    for mechanism in MECHANISMS:
        is_token = mechanism == "OAUTHBEARER"
        assert is_admitted(mechanism, vltava.token_file.read_text() if is_token else password("alice")), mechanism
        assert not is_admitted(mechanism, unsigned_token("alice") if is_token else "wrong"), mechanism
    produce(vltava.mutual, "orders", [{"value": b"after"}], **Access("SSL", "alice").librdkafka())
    assert values(kafka, 1, root.librdkafka()) == [b"after"]
    create_topic(kafka, "new", client=vltava.access("alice").librdkafka())
    assert_has_no_rights(kafka, vltava.access("bob").librdkafka())


def test_the_cluster_of_the_production_page(new_cluster, leave, tmp_path):
    """Only hosts, ports and paths differ from docs/operate/production.md."""
    root, alice, bob = (Access("SASL_SSL", user, SCRAM) for user in ("admin", "alice", "bob"))
    vltava = new_cluster(3)
    voters = {f"HOST_{it.node_id}:9093": f"localhost:{listener_port(it, 'CONTROLLER')}" for it in vltava.nodes}
    for node in vltava.nodes:
        node.directory.mkdir(parents=True)
        identity = certificates.shared().issue(f"node-{node.node_id}")
        (node.directory / "node.pem").write_text(identity.key_store().read_text())
        (node.directory / "ca.pem").write_text(certificates.shared().certificate.read_text())
        (node.directory / "admin.password").write_text(password("admin"))
        text = PRODUCTION.read_text()
        for old, new in {
            **voters, "NODE_ID": node.node_id, "THIS_RACK": f"zone-{node.node_id}",
            "THIS_HOST:9092": f"localhost:{node.port}", "//:9092": f"//{node.address}",
            "THIS_HOST:9093": f"localhost:{listener_port(node, 'CONTROLLER')}",
            "//:9093": f"//127.0.0.1:{listener_port(node, 'CONTROLLER')}",
            "0.0.0.0:9644": f"127.0.0.1:{node.http_port}", "0.0.0.0:9645": f"127.0.0.1:{free_ports(1)[0]}",
            "/etc/vltava": node.directory, "/var/lib/vltava": node.data,
        }.items():  # fmt: skip
            assert old in text
            text = text.replace(old, str(new))
        node.settings = dict(re.findall(r"^([a-z][^=]*)=(.*)$", text, re.M))
    connect_as(vltava, root).start(TIMEOUT)
    create_topic(vltava, "orders", client=root.librdkafka(), unclean_leader_election_enable="true")
    options = grant_orders(vltava, root, tmp_path / "admin.properties", "alice")
    users = "".join(f"  - {{name: {user}, password: {{file: {user}.password}}}}\n" for user in ("alice", "bob"))
    (tmp_path / "cluster.yaml").write_text(f"users:\n{users}")
    for user in ("alice", "bob"):
        (tmp_path / f"{user}.password").write_text(password(user))
    run_vltava("apply", "-f", tmp_path / "cluster.yaml", "--yes", *options)
    produce(vltava, "orders", [{"value": b"before"}], **root.librdkafka())

    kafka, said = leave(vltava, "4.4")
    assert "gets listener" not in said, "the page's firewall has no other open port"
    connect_as(kafka, root).start().wait_in_sync("orders", timeout=TIMEOUT)
    produce(kafka, "orders", [{"value": b"after"}], **alice.librdkafka())
    assert values(kafka, 2, alice.librdkafka()) == [b"before", b"after"]
    assert_has_no_rights(kafka, bob.librdkafka())
    client = admin(kafka, root.librdkafka())
    assert config(client, "orders", "min.insync.replicas") == "2"

    assert config(client, "orders", UNCLEAN) == "false"
    (command,) = set(re.findall("`(for topic in .*)`", said))
    assert f"# {command}\n" in properties_file(vltava.brokers[0]).read_text()
    run_as_printed(command, tmp_path)
    wait_for("the restored config", lambda: config(client, "orders", UNCLEAN) == "true")


@pytest.mark.parametrize(("brokers", "flaw"), [(1, "issuer"), (1, "usage"), (2, "issuer")])
def test_a_client_listener_that_rejects_its_own_certificate(new_cluster, leave, tmp_path, brokers, flaw):
    servers, clients, nodes = (certificates.Authority(tmp_path / it, it) for it in ("servers", "clients", "nodes"))
    issuer = servers if flaw == "issuer" else clients
    own = issuer.issue("server") if flaw == "issuer" else issue_for_servers_only(issuer, "server")
    alice = clients.issue("alice")
    client = {"security.protocol": "SSL", "ssl.ca.location": str(issuer.certificate),
              "ssl.certificate.location": str(alice.certificate), "ssl.key.location": str(alice.key)}  # fmt: skip
    of_nodes = nodes.issue("node").settings() | nodes.settings()
    vltava = new_cluster(brokers)
    for node in vltava.brokers:
        node.settings |= own.settings() | clients.settings() | {
            "listeners": node.settings["listeners"].replace("PLAINTEXT://", "SSL://"),
            "listener.security.protocol.map": "SSL:SSL,CONTROLLER:SSL",
            "inter.broker.listener.name": "SSL",
            "ssl.client.auth": "required",
            **{f"listener.name.controller.{name}": value for name, value in of_nodes.items()},
        }  # fmt: skip
    create_topic(connect_with(vltava, issuer, alice).start(TIMEOUT), "orders", client=client)
    produce(vltava, "orders", [{"value": b"before"}], **client)

    if brokers > 1:
        # No listener is left that Kafka's nodes could use.
        trust = f"listener.name.controller.ssl.truststore.location={clients.certificate}"
        refusal = return_to_kafka(vltava.brokers[0], "--to", "4.4", "--dry-run", "--override", trust, code=1)
        assert "must connect to itself with the stores of listener CONTROLLER" in refusal

    kafka, said = leave(vltava, "4.4")
    assert "gets listener KAFKA_BROKERS" in said
    connect_with(kafka, issuer, alice).start().wait_in_sync("orders", timeout=TIMEOUT)
    produce(kafka, "orders", [{"value": b"after"}], **client)
    assert values(kafka, 2, client) == [b"before", b"after"]


def test_brokers_that_advertise_published_ports(new_cluster, leave):
    vltava = new_cluster(2)
    create_topic(vltava.start(TIMEOUT), "orders")
    produce(vltava, "orders", [{"value": b"before"}])
    vltava.stop()
    # As inside a container, nothing listens on these ports.
    for node, port in zip(vltava.brokers, free_ports(2), strict=True):
        node.settings["advertised.listeners"] = f"PLAINTEXT://localhost:{port}"
    vltava.start(TIMEOUT).wait_in_sync("orders", timeout=TIMEOUT)

    kafka, said = leave(vltava, "4.4")
    assert said.count("gets listener KAFKA_BROKERS") >= 2
    # Kafka starts with only the leader in sync, so the follower must fetch.
    kafka.start().wait_in_sync("orders", timeout=TIMEOUT)
    assert len(kafka.topic("orders")[0]["isr"]) == 2
