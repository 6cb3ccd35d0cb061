"""Registries in processes of their own, beside those of the brokers."""

import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

from harness import certificates
from harness.processes import REPLICATED, binary, free_ports, wait_for
from harness.secure import SecureCluster
from schemas.rest import Registry, record
from schemas.test_concurrency import only_field, persist
from schemas.test_security import add_acls, tls
from schemas.tools import failure
from schemas.topics import configure

NO_LISTENER = {"vltava_schema_registry_listener": ""}


class Separate:
    """`vltava schema-registry`. `Registry` takes it in place of a broker."""

    def __init__(self, directory, bootstrap, settings, scheme):
        (port,) = free_ports(1)
        self.registry_url = f"{scheme}://localhost:{port}"
        self.log = directory / f"registry-{port}.log"
        file = directory / f"registry-{port}.properties"
        settings = {"listeners": f"{scheme}://127.0.0.1:{port}", "kafkastore.bootstrap.servers": bootstrap} | settings
        file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        with self.log.open("w") as log:
            self.process = subprocess.Popen([binary(), "schema-registry", file], stderr=log)

    def ready(self, context=None):
        wait_for("the registry", lambda: "Server started" in self.log.read_text() or self.process.poll(), 120)
        assert self.process.poll() is None, self.log.read_text()
        return Registry(self, context)

    def failure(self):
        assert self.process.wait(120) == 1
        return self.log.read_text()


@pytest.fixture
def separate(tmp_path):
    started = []

    def start(cluster, settings=None, scheme="http"):
        started.append(Separate(tmp_path, cluster.bootstrap, settings or {}, scheme))
        return started[-1]

    yield start
    for one in started:
        one.process.kill()
        one.process.wait()
        print(one.log.read_text())


@pytest.mark.long
def test_all_registries_share_one_order_through_a_failover(new_cluster, separate):
    cluster = new_cluster(3, **REPLICATED)
    early = [separate(cluster), separate(cluster)]
    cluster.start()
    registries = [one.ready() for one in early] + [Registry(cluster.brokers[0])]
    registries[0].register("first", record("First"))

    def register(writer, numbers):
        ids = {}
        for number in numbers:
            name = f"w{writer}n{number}"
            ids[name] = persist(lambda name=name: registries[writer].register(name, record("R", name)))
            reader = registries[(writer + 1) % len(registries)]
            assert persist(lambda name=name, reader=reader: reader.get(f"/subjects/{name}/versions")) == [1]
        return ids

    with ThreadPoolExecutor(3) as pool:
        batches = list(pool.map(register, range(3), [range(15)] * 3))
        registries.pop()
        running = pool.map(register, range(2), [range(15, 30)] * 2)
        cluster.leader("_schemas").kill()
        ids = {name: number for batch in [*batches, *running] for name, number in batch.items()}
    assert sorted(ids.values()) == list(range(2, 77))
    for registry in (*registries, Registry(cluster.running()[0])):
        assert all(only_field(registry.get(f"/schemas/ids/{number}")) == name for name, number in ids.items())


def test_brokers_without_a_registry_create_and_protect_the_topic(new_cluster, separate):
    cluster = new_cluster(auto_create_topics_enable="false", num_partitions="4", **NO_LISTENER).start()
    registry = separate(cluster, {"kafkastore.topic.replication.factor": "3"}).ready()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    assert registry.get("/subjects") == [] and "_schemas" not in admin.list_topics(timeout=60).topics
    assert registry.register("a", record("A")) == 1
    registry.erase("a")
    assert separate(cluster).ready().register("b", record("B")) == 2
    resource = ConfigResource("topic", "_schemas")
    configs = admin.describe_configs([resource])[resource].result(60)
    assert [configs[name].value for name in ("cleanup.policy", "vltava.durability")] == ["compact", "flush"]
    with pytest.raises(KafkaException, match="POLICY_VIOLATION"):
        admin.delete_topics(["_schemas"])["_schemas"].result(60)
    replacement = ConfigResource("topic", "_schemas", {"cleanup.policy": "compact"})
    with pytest.raises(KafkaException, match="deletable=false"):
        admin.alter_configs([replacement])[replacement].result(60)
    refusal = failure(cluster, "produce", "_schemas", "--key", "k", lines="{}\n")
    assert "other writers could replace its schemas" in refusal


def test_a_topic_that_would_lose_schemas_takes_none(new_cluster, separate):
    cluster = new_cluster(**NO_LISTENER).start()
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic("_schemas", 1)])["_schemas"].result(60)
    registry = separate(cluster).ready()
    assert "set cleanup.policy=compact" in registry.refusal("POST", "/subjects/a/versions", record("A")).message
    configure(cluster, "_schemas", {"cleanup.policy": "compact"})
    assert registry.register("a", record("A")) == 1


def test_the_configured_compatibility_applies_to_all_until_it_is_changed(new_cluster, separate):
    cluster = new_cluster().start()
    registry = separate(cluster, {"schema.compatibility.level": "full"}).ready()
    assert Registry(cluster.brokers[0]).get("/config")["compatibilityLevel"] == "FULL"
    registry.call("PUT", "/config", {"compatibility": "NONE"})
    later = separate(cluster, {"avro.compatibility.level": "full"})
    assert later.ready().get("/config")["compatibilityLevel"] == "NONE"
    assert "the compatibility level is NONE, not FULL" in later.log.read_text()


def test_the_acls_of_its_user_and_client_certificates_apply(new_cluster, separate):
    cluster = new_cluster(kind=SecureCluster, authorizer=True, **NO_LISTENER).start()

    def as_user(user):
        return {f"kafkastore.{name}": value for name, value in cluster.access(user).java().items()}

    assert "needs READ, WRITE and CREATE on the topic _schemas" in separate(cluster, as_user("bob")).failure()
    add_acls(cluster, "alice", *(f"ALLOW {operation} LITERAL _schemas" for operation in ("READ", "WRITE", "CREATE")))
    add_acls(cluster, "bob", "ALLOW READ LITERAL _schemas")
    server = certificates.shared().settings() | certificates.shared().issue("node-1").settings()
    writer = separate(cluster, as_user("alice") | server | {"ssl.client.authentication": "REQUIRED"}, "https")
    assert writer.ready(tls("carol")).register("a", record("A")) == 1
    with pytest.raises((ssl.SSLError, ConnectionError)):
        Registry(writer, tls()).get("/subjects")
    reader = separate(cluster, as_user("bob")).ready()
    assert reader.get("/subjects") == ["a"]
    assert "uthoriz" in reader.refusal("POST", "/subjects/b/versions", record("B")).message.lower()


def test_the_image_runs_and_probes_a_registry(cluster, tmp_path, request):
    (port,) = free_ports(1)
    (tmp_path / "defaults").write_text("")
    environment = {"VLTAVA_DEFAULT_SETTINGS": str(tmp_path / "defaults"), "SCHEMA_REGISTRY_LISTENERS": f"http://127.0.0.1:{port}",
                   "SCHEMA_REGISTRY_KAFKASTORE_BOOTSTRAP_SERVERS": f"PLAINTEXT://{cluster.bootstrap}"}

    def succeeds(*arguments):
        return subprocess.run([binary(), *arguments], env=environment, cwd=tmp_path, check=False).returncode == 0

    assert not succeeds("health", "--ready")
    process = subprocess.Popen([binary(), "serve"], env=environment, cwd=tmp_path)
    request.addfinalizer(lambda: (process.kill(), process.wait()))
    assert succeeds("cub", "sr-ready", "127.0.0.1", str(port), "120")
    wait_for("the health check", lambda: succeeds("health", "--ready"), 60)
    process.terminate()
    assert process.wait(60) == 0
