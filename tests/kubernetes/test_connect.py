"""The Connect workers of the Helm chart, installed as docs/operate/kubernetes.md describes.

Workers have no volumes. The source reads files of the connectors' Secret, and the sink writes to its pod's /dev/shm.
Each pod has its own files, so a source that moves reads them again. Only the sink resumes at its offsets.
"""

import itertools
import subprocess
import threading
from contextlib import contextmanager
from dataclasses import replace

import chart
import pytest
from brokers import Brokers, namespace
from commands import TIMEOUT, http, run, wait_for
from test_chart import PASSWORD, console_url, login, store_certificate, store_secret
from workers import PORT, SINK_FILE, Workers

TOPIC = "orders"
FILES = "/etc/vltava/connect"
CONNECT = {"enabled": True, "secretName": "connectors",
           "config": {"vltava.rest.file.directory": f"{FILES},{SINK_FILE.parent}"}}
PLAIN = {"connect": CONNECT, "console": {"enabled": True}}
SECURED = {"tls": {"secretName": "tls"}, "sasl": {"secretName": "admin"}, "connect": {**CONNECT, "enabled": False}}
WORKER_PASSWORD = 'a\\b"c;d'
SOURCE = {"connector.class": "FileStreamSource", "file": f"{FILES}/*.txt", "topic": f"${{secret:{FILES}:topic}}",
          "value.converter": "StringConverter"}
SINK = {"connector.class": "FileStreamSink", "file": str(SINK_FILE), "topics": TOPIC,
        "key.converter": "StringConverter", "value.converter": "StringConverter"}


@contextmanager
def release(workers, values):
    brokers = workers.brokers
    store_secret(brokers, "connectors", {"topic": TOPIC})
    chart.install("vltava", brokers.namespace, values)
    try:
        brokers.wait_ready()
        brokers.create_topic(TOPIC, 3)
        yield
    finally:
        workers.remove()


@contextmanager
def producing(workers, prefix, may_repeat=False):
    """Writes records throughout the block. Afterwards, the sink must write each of them."""
    brokers, sent, stop = workers.brokers, [], threading.Event()
    command = ["kubectl", "exec", "--stdin", "--namespace", brokers.namespace, f"{brokers.name}-0", "--",
               "vltava", "produce", TOPIC, "--key-separator=:", f"--timeout={TIMEOUT}"]

    def write():
        for number in itertools.count():
            sent.append(f"{prefix}-{number}")
            print(f"{number}:{sent[-1]}", file=producer.stdin, flush=True)
            if stop.wait(0.02):
                return

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as producer:
        writer = threading.Thread(target=write)
        writer.start()
        try:
            wait_written(workers, [f"{prefix}-0"])
            yield
        finally:
            stop.set()
            writer.join()
    assert producer.returncode == 0
    wait_written(workers, sent)
    written = [line for line in workers.written() if line.startswith(f"{prefix}-")]
    # A worker commits when it gets SIGTERM, so its successor repeats nothing.
    assert may_repeat or len(written) == len(sent)
    print(f"\n{prefix}: {len(sent)} records, 0 lost, {len(written) - len(sent)} repeated")


def check_pipeline(workers, name):
    """The lines of a new file pass through the source, the topic and the sink."""
    lines = [f"file-{name}-{number}" for number in range(100)]
    store_secret(workers.brokers, "connectors", {"topic": TOPIC, f"{name}.txt": "\n".join(lines) + "\n"})
    wait_written(workers, lines)


def wait_written(workers, lines):
    wait_for(f"the sink to write {lines[0]} to {lines[-1]}", lambda: set(lines) <= set(workers.written()))


@pytest.fixture(scope="class")
def workers(cluster):
    workers = Workers(Brokers("workers", "vltava"))
    with namespace("workers"), release(workers, PLAIN):
        workers.wait_ready()
        workers.create("source", SOURCE)
        workers.create("sink", SINK)
        yield workers


class TestWorkers:
    def test_workers_wait_for_the_brokers_without_a_restart(self, workers):
        assert workers.restarts() == 0

    def test_every_worker_knows_the_connectors_and_each_runs_one(self, workers):
        assert {workers.owner("source"), workers.owner("sink")} == workers.pods().keys()
        for address in workers.addresses().values():
            status, names = workers.request("/connectors", address=address)
            assert (status, sorted(names)) == (200, ["sink", "source"])
        check_pipeline(workers, "first")

    def test_the_console_lists_the_connectors(self, workers):
        status, text = http(f"{console_url(workers.brokers)}/api/connect", {})
        assert (status, "sink" in text, "source" in text) == (200, True, True), text

    @pytest.mark.parametrize("connector", ["sink", "source"])
    def test_a_task_moves_when_its_pod_is_deleted(self, workers, connector):
        with producing(workers, f"deleted-{connector}"):
            deleted = workers.owner(connector)
            workers.brokers.kubectl("delete", "pod", deleted)
            workers.wait_ready()
            assert workers.owner(connector) != deleted
        check_pipeline(workers, connector)

    def test_a_task_moves_when_its_worker_is_silent(self, workers):
        with producing(workers, "silent", may_repeat=True):
            silent = workers.owner("sink")
            (other,) = (address for pod, address in workers.addresses().items() if pod != silent)
            workers.signal(silent, "SIGSTOP")
            wait_for("the task to move", lambda: workers.running_on("sink", other) == f"{other}:{PORT}")
            workers.brokers.kubectl("delete", "pod", silent, "--grace-period=1")
            workers.wait_ready()

    def test_a_changed_setting_rolls_only_the_workers(self, workers):
        before, brokers_before = workers.pods().keys(), workers.brokers.pod_ids()
        config = {**CONNECT["config"], "offset.flush.interval.ms": 5000}
        with producing(workers, "rollout"):
            chart.install("vltava", "workers", {**PLAIN, "connect": {**CONNECT, "config": config}})
            workers.wait_ready()
            assert not before & workers.pods().keys()
            assert {workers.owner("source"), workers.owner("sink")} == workers.pods().keys()
        check_pipeline(workers, "rollout")
        assert workers.brokers.pod_ids() == brokers_before
        assert workers.restarts() == 0


def test_workers_with_tls_sasl_and_a_login(cluster):
    brokers = Brokers("secured-workers", "vltava", login("admin", PASSWORD, "/etc/vltava/tls/ca.crt"))
    workers = Workers(brokers, "ops:ops-secret")
    with namespace(brokers.namespace):
        store_certificate(brokers, "workers")
        store_secret(brokers, "admin", {"username": "admin", "password": PASSWORD})
        store_secret(brokers, "worker", {"username": "connect", "password": WORKER_PASSWORD})
        store_secret(brokers, "users", {"users": "ops=ops-secret\n"})
        with release(workers, SECURED):
            brokers.vltava("acls", "allow", "connect", "read", "write", "create", "describe-configs",
                           "--prefix", "--topic", "vltava-connect-")
            brokers.vltava("acls", "allow", "connect", "read", "--group", "vltava-connect")
            brokers.vltava("acls", "allow", "connect", "read", "write", "--topic", TOPIC)
            brokers.vltava("acls", "allow", "connect", "read", "--group", "connect-sink")
            brokers.vltava("kafka-configs", "--bootstrap-server", f"vltava.{brokers.namespace}.svc:9092", "--alter",
                           "--entity-type", "users", "--entity-name", "connect",
                           "--add-config", f"SCRAM-SHA-512=[password={WORKER_PASSWORD}]")
            notes = run("helm", "upgrade", "vltava", chart.CHART, "--namespace", brokers.namespace, "--reuse-values",
                        "--set=connect.enabled=true,connect.saslSecretName=worker,connect.usersSecretName=users")
            assert "http://vltava-connect.secured-workers.svc:8083" in notes
            workers.wait_ready()

            for wrong in ("", "ops:wrong"):
                assert replace(workers, login=wrong).request("/connectors")[0] == 401
            # One of the two is not the leader, and forwards the request with its login.
            first, second = workers.addresses().values()
            workers.create("source", SOURCE, first)
            workers.create("sink", SINK, second)
            check_pipeline(workers, "first")

            brokers.kubectl("delete", "pod", workers.owner("sink"))
            workers.wait_ready()
            check_pipeline(workers, "second")
