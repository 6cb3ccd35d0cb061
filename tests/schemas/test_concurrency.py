"""Three brokers that all take writes."""

import http.client
import itertools
import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.processes import REPLICATED, free_ports, kill_together, wait_for
from schemas.rest import Refused, Registry, record
from schemas.tools import success
from schemas.topics import configure, read

TIMEOUT = 120
EAGER_COMPACTION = {"segment.ms": "100", "min.cleanable.dirty.ratio": "0"}


def start(new_cluster):
    """With fixed ports: another process could be given an ephemeral port while its broker is down."""
    cluster = new_cluster(3, log_cleaner_backoff_ms="100", **REPLICATED)
    for broker in cluster.brokers:
        broker.settings["vltava.schema.registry.listener"] = f"127.0.0.1:{free_ports(1)[0]}"
    return cluster.start(), [Registry(broker) for broker in cluster.brokers]


def persist(action):
    """Repeats a request while its broker is down or cannot reach the leader."""
    def attempt():
        try:
            return [action()]
        except http.client.HTTPException:
            return None
        except Refused as refused:
            if refused.code not in (429, 50301):
                raise
            return None

    return wait_for("an answer", attempt, TIMEOUT)[0]


def only_field(schema):
    return json.loads(schema["schema"])["fields"][0]["name"]


def test_racing_writers_agree_and_every_broker_reads_their_writes_at_once(new_cluster):
    _, registries = start(new_cluster)

    def write(subject, writer, body):
        try:
            schema_id = persist(lambda: writer.register(subject, body))
        except Refused as refused:
            return refused.code
        for reader in registries:
            assert persist(lambda r=reader: r.get(f"/subjects/{subject}/versions/latest"))["id"] == schema_id
        return schema_id

    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(write, ["same"] * 3, registries, [record("R")] * 3)) == [1, 1, 1]
        for number in range(2, 7):
            competing = [record(f"{name}{number}") for name in "ABC"]
            assert sorted(pool.map(write, [f"race-{number}"] * 3, registries, competing)) == [number, 40901, 40901]


def test_no_id_is_lost_or_reused_through_kills_and_compaction(new_cluster, long):
    cluster, registries = start(new_cluster)
    given = {"first": persist(lambda: registries[0].register("shared", record("R", "first")))}
    cluster.wait_in_sync("_schemas")
    configure(cluster, "_schemas", EAGER_COMPACTION)
    erased, counts, is_over = set(), [0] * 6, threading.Event()

    def erase(registry, name):
        for path, repeated in ((f"/subjects/{name}", 40404), (f"/subjects/{name}?permanent=true", 40401)):
            try:
                persist(lambda p=path: registry.call("DELETE", p))
            except Refused as refused:
                assert refused.code == repeated
        erased.add(name)

    def write(writer):
        registry, other = registries[writer % 3], registries[(writer + writer // 3) % 3]
        while not is_over.wait(0.02):
            name, kind = f"w{writer}_{counts[writer]}", counts[writer] % 3
            given[name] = persist(lambda n=name, k=kind: registry.register(n if k else "shared", record("R", n)))
            assert only_field(persist(lambda n=name: other.get(f"/schemas/ids/{given[n]}"))) == name
            if kind == 2:
                erase(registry, name)
            counts[writer] += 1

    def wait_for_progress(writers):
        goals = {writer: counts[writer] + 3 for writer in writers}
        wait_for("progress", lambda: all(counts[w] >= goal or running[w].done() for w, goal in goals.items()), TIMEOUT)

    with ThreadPoolExecutor(6) as pool:
        running = [pool.submit(write, writer) for writer in range(6)]
        try:
            for number in range(40 if long else 3):
                wait_for_progress(range(6))
                leader = cluster.leader("_schemas")
                victim = cluster.others(leader)[0] if number % 3 == 1 else leader
                victim.kill()
                wait_for_progress(broker.node_id - 1 for broker in cluster.running())
                cluster.start().wait_in_sync("_schemas")
        finally:
            is_over.set()
        for writer in running:
            writer.result()

    # The highest id leaves no trace of its schema, and broker 3 reads neither of its deletions before that.
    given["highest"] = persist(lambda: registries[0].register("topmost", record("R", "highest")))
    assert "topmost" in persist(lambda: registries[2].get("/subjects"))
    configure(cluster, "_schemas", {"delete.retention.ms": "0"})
    cluster.wait_in_sync("_schemas")
    erase(registries[0], "topmost")
    levels = itertools.cycle(["NONE", "FULL"])

    def is_compacted():
        persist(lambda: registries[0].call("PUT", "/config/filler", {"compatibility": next(levels)}))
        return not any(b"topmost" in message.key() for message in read(cluster, "_schemas"))

    wait_for("compaction", is_compacted, TIMEOUT, 0.2)
    assert "topmost" not in persist(lambda: registries[2].get("/subjects?deleted=true"))
    configure(cluster, "_schemas", {"delete.retention.ms": "3600000"})
    cluster.destroy()
    cluster.start()
    given["last"] = persist(lambda: registries[1].register("shared", record("R", "last")))

    assert sorted(given.values()) == list(range(1, len(given) + 1))
    for registry in registries:
        stored = persist(lambda r=registry: r.get("/schemas?deleted=true"))
        assert sorted((only_field(each), each["id"]) for each in stored) == sorted(
            pair for pair in given.items() if pair[0] not in {*erased, "highest"})
        versions = [each["version"] for each in stored if each["subject"] == "shared"]
        assert versions == list(range(1, len(versions) + 1))

    survivor = cluster.others(cluster.leader("_schemas"))[0]
    kill_together(cluster.others(survivor))
    assert only_field(Registry(survivor).get("/schemas/ids/1")) == "first", "known schemas need no leader"
    assert Registry(survivor).register("shared", record("R", "first")) == 1


@pytest.mark.long
def test_a_deletion_that_outlasts_its_first_attempt_is_answered_as_done(new_cluster):
    cluster, registries = start(new_cluster)
    persist(lambda: registries[0].register("s", record("R")))
    cluster.wait_in_sync("_schemas")
    leader, controller = cluster.leader("_schemas"), cluster.controller()
    follower = next(broker for broker in cluster.others(leader) if broker.node_id != controller)

    def answered_appends():
        metrics = leader.get("/metrics", 60)[1]
        return int(re.search(r'vltava_request_duration_seconds_count\{api="Produce"\} (\d+)', metrics)[1])

    before = answered_appends()
    follower.pause()
    with ThreadPoolExecutor(1) as pool:
        deletion = pool.submit(Registry(leader).call, "DELETE", "/subjects/s")
        wait_for("the append to time out", lambda: answered_appends() > before, TIMEOUT, 0.2)
        follower.resume()
        assert deletion.result() == [1]
    kinds = [json.loads(each.key())["keytype"] for each in read(cluster, "_schemas")]
    assert kinds == ["NOOP", "SCHEMA", "DELETE_SUBJECT"]


@pytest.mark.long
def test_the_command_line_passes_a_hung_broker_and_an_outage_is_explained(new_cluster):
    cluster, registries = start(new_cluster)
    persist(lambda: registries[0].register("s", record("R", "first")))
    cluster.wait_in_sync("_schemas")
    leader, controller = cluster.leader("_schemas"), cluster.controller()
    follower = next(broker for broker in cluster.others(leader) if broker.node_id != controller)
    follower.pause()
    assert "first" in success(cluster, "schemas", "get", "s")
    follower.resume()

    latest = persist(lambda: Registry(follower).get("/subjects/s/versions/latest"))
    kill_together(cluster.others(follower))
    assert Registry(follower).get("/subjects/s/versions/latest") == latest
    short_timeout = Registry(follower, **{"vltava-wait-ms": "200"})
    assert short_timeout.refusal("GET", "/subjects/unknown/versions/latest").code == 50301
    wait_for("the cause", lambda: re.search(r"(broker \d|_schemas).* may still take effect",
                                            short_timeout.refusal("DELETE", "/subjects/s").message), TIMEOUT)


@pytest.mark.long
def test_consume_leaves_a_hung_leader_without_waiting_for_its_request(new_cluster):
    cluster = new_cluster(3, broker_session_timeout_ms="6000", **REPLICATED).start()
    success(cluster, "topics", "create", "t", "--partitions=1", "--replication-factor=3")
    success(cluster, "produce", "t", "v")
    cluster.wait_in_sync("t")
    cluster.leader("t").pause()
    long_timeouts = [f"--set={name}.timeout.ms=600000" for name in ("request", "socket.connection.setup")]
    assert success(cluster, "consume", "t", "--values", *long_timeouts) == "v\n"
