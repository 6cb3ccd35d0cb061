"""Every command keeps its timeout and names the cause once, when the quorum is lost or nobody answers."""

import functools
import json
import re
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import wire
from harness.processes import (
    REPLICATED,
    SHORT_REBALANCE_DELAY,
    Cluster,
    binary,
    free_ports,
    kill_together,
    running,
    wait_for,
)
from harness.secure import SecureCluster

from shell import DEADLINE, Shell

LOST = "the metadata quorum is lost"
DESCRIBE_QUORUM = 55

#: The command lines of the commands that need arguments. Any other command runs without.
ARGUMENTS = {
    "topics create": ["new other"], "topics grow": ["t --partitions 9"], "topics delete": ["doomed other"],
    "topics show": ["t"], "topics set-replication-factor": ["t 3"],
    "produce": ["t x", "t", "t x --transactional-id id", "absent x"],
    "consume": ["t", "t --follow", "t --group reader", "t --queue q"],
    "purge": ["t --execute"], "apply": ["--file SETUP --yes"],
    "perf produce": ["t", "t --transaction-ms 10"], "perf consume": ["t"],
    "groups describe": ["g"], "groups members": ["g"], "groups reset": ["g --topic t --to earliest --execute"],
    "groups delete": ["g h"], "streams reset": ["application"],
    "queues create": ["q --topic t"], "queues reset": ["q --to earliest --execute"],
    **{f"queues {action}": ["q"] for action in ("describe", "members", "configure", "delete", "redrive")},
    "transactions describe": ["id"], "transactions abort": ["id"],
    "configs describe": ["topic t"], "configs set": ["topic t retention.ms=1"],
    "configs unset": ["topic t retention.ms"],
    "users create": ["bob"], "users set": ["alice"], "users delete": ["alice"],
    "acls allow": ["alice read --topic t"], "acls deny": ["alice read --topic t"], "acls delete": ["--topic t"],
    "acls explain": ["alice --topic t"],
    "quotas set": ["--user alice producer_byte_rate=1"], "quotas unset": ["--user alice"],
    "reassign move": ["t 0 --replicas 1,2"], "reassign cancel": ["t 0"], "elect": ["preferred"],
    "features downgrade": ["transaction.version=1"], "brokers drain": ["3"], "producers": ["t"],
    "brokers maintenance": ["3"], "brokers activate": ["3"], "brokers can-stop": ["3"],
    "balancer unpin": ["t"],
    "schemas get": ["s"], "schemas compatibility": ["s"], "schemas delete": ["s"],
    "schemas register": ["s string.avsc"], "schemas check": ["s string.avsc"],
    "set-aside adopt": ["ITEM --topic t"],
    "mirror create": ["m --source no-port"], "mirror update": ["m --throttle 1"],
    **{f"mirror {action}": ["m"] for action in ("status", "verify", "promote", "pause", "resume", "delete")},
    "mirror replace-rights": ["m"],
}

#: The commands that one broker answers from its own metadata.
VIEWS = {"topics list", "topics describe", "configs describe topic t", "users list", "acls explain alice --topic t",
         "quotas list", "reassign list", "features", "features list", "brokers", "brokers list"}

#: Kafka's tools that connect to a cluster. Their timeouts come from a file of client settings.
KAFKA_TOOLS = {
    "kafka-topics": "--create --topic newer", "kafka-consumer-groups": "--list", "kafka-groups": "--list",
    "kafka-configs": "--alter --topic t --add-config retention.ms=1", "kafka-reassign-partitions": "--list",
    "kafka-leader-election": "--election-type preferred --all-topic-partitions", "kafka-get-offsets": "",
    "kafka-metadata-quorum": "describe --status", "kafka-delete-records": "--offset-json-file {offsets}",
    "kafka-log-dirs": "--describe", "kafka-broker-api-versions": "", "kafka-acls": "--list",
    "kafka-transactions": "list", "kafka-features": "describe", "kafka-cluster cluster-id": "",
    "kafka-streams-application-reset": "--application-id application --input-topics t",
    "kafka-console-producer": "--topic t --max-block-ms 2000 --request-timeout-ms 1000",
    "kafka-console-consumer": "--topic t --timeout-ms 2000",
    "kafka-producer-perf-test": "--topic t --num-records 1 --record-size 1 --throughput -1",
    "kafka-consumer-perf-test": "--topic t --num-records 1 --timeout 2000",
    "kafka-e2e-latency": "--topic t --num-records 1 --producer-acks all --record-size 1",
    "kafka-share-groups": "--list", "kafka-console-share-consumer": "--topic t --timeout-ms 2000",
    "kafka-share-consumer-perf-test": "--topic t --num-records 1 --timeout 2000", "kafka-streams-groups": "--list",
}
OTHER_KAFKA_TOOLS = {"kafka-storage", "kafka-server-start", "kafka-server-stop", "kafka-delegation-tokens",
                     "kafka-dump-log"}
# These reach the brokers through the code of the console producer and consumer.
OTHER_KAFKA_TOOLS |= {f"kafka-{schema}-console-{role}" for schema in ("avro", "protobuf", "json-schema")
                      for role in ("producer", "consumer")}


def command_lines(path: tuple[str, ...] = ()) -> list[str]:
    """Every command that connects to a cluster, as `--help` lists them."""
    text = subprocess.run([binary(), *path, "--help"], capture_output=True, text=True, check=True).stdout
    # The top level lists its commands by task.
    listed = re.findall(r"^Commands:\n((?: .*\n)+)" if path else r"(?s)(.*)\nOptions:", text, re.MULTILINE)
    names = re.findall(r"^  (\S+)", "".join(listed), re.MULTILINE)
    name = " ".join(path)
    connects = re.search(r"^ +(-b, )?--bootstrap-server", text, re.MULTILINE) and path[0] != "profile"
    own = [f"{name} {arguments}".strip() for arguments in ARGUMENTS.get(name, [""])] if connects else []
    return own + [line for child in names if child != "help" for line in command_lines((*path, child))]


@functools.cache
def all_lines() -> list[str]:
    lines = command_lines()
    assert VIEWS <= set(lines) and all(any(line.startswith(name) for line in lines) for name in ARGUMENTS)
    return lines


@pytest.fixture
def lines(tmp_path):
    item = tmp_path / "t-0"
    item.mkdir()
    (item / f"{0:020}.log").write_bytes(wire.record_batch([b"x"]))
    setup = tmp_path / "setup.yaml"
    setup.write_text("topics:\n  - name: applied\n")
    return [line.replace("ITEM", str(item)).replace("SETUP", str(setup)) for line in all_lines()]


def run_all(shell: Shell, lines: list[str]) -> dict[str, subprocess.CompletedProcess]:
    with ThreadPoolExecutor(len(lines)) as pool:
        return dict(zip(lines, pool.map(lambda line: shell.run(line, code=None), lines), strict=True))


def run_kafka_tools(bootstrap: str, directory) -> list[subprocess.CompletedProcess]:
    """Fails unless each ends long before its default timeout of a minute."""
    subprocess.run([binary(), "install-links", directory / "bin"], check=True, capture_output=True)
    linked = {link.stem for link in (directory / "bin").glob("kafka-*")}
    assert linked - OTHER_KAFKA_TOOLS == {tool.split()[0] for tool in KAFKA_TOOLS}
    settings, offsets = directory / "client.properties", directory / "offsets.json"
    settings.write_text("default.api.timeout.ms=2000\nmax.block.ms=2000\nrequest.timeout.ms=1000\n"
                        "delivery.timeout.ms=2000\n")
    offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": 0}]}))

    def run(tool):
        option = "--config-file" if "application-reset" in tool else "--command-config"
        words = [*tool.split(), "--bootstrap-server", bootstrap, option, settings]
        words += KAFKA_TOOLS[tool].format(offsets=offsets).split()
        done = subprocess.run([binary(), *words], capture_output=True, text=True, timeout=DEADLINE, input="x\n")
        assert not re.search("usage:|Option +Description", done.stdout + done.stderr), done
        return done

    with ThreadPoolExecutor(len(KAFKA_TOOLS)) as pool:
        return list(pool.map(run, KAFKA_TOOLS))


@pytest.fixture
def silent_server():
    """The kernel accepts connections for it, and nobody reads them."""
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.long
def test_a_server_that_never_answers(silent_server, lines):
    for line, done in run_all(Shell(silent_server, "--timeout", "1"), lines).items():
        said = done.stdout if line == "doctor" else done.stderr
        cause = f"no broker answered at {silent_server} (no answer in time)"
        assert (done.returncode, said.count(cause)) == (1, 1), done


@pytest.mark.long
def test_kafkas_tools_and_a_server_that_never_answers(silent_server, tmp_path):
    for done in run_kafka_tools(silent_server, tmp_path):
        assert re.search("Timed out|[Tt]imeout|after 2000 ms", done.stdout + done.stderr), done


@pytest.mark.long
def test_a_lost_quorum(tmp_path, lines):
    with running(Cluster(tmp_path, **REPLICATED, **SHORT_REBALANCE_DELAY)) as cluster:
        shell = Shell(cluster.bootstrap)
        survivor = cluster.broker(cluster.controller())
        own, first, second = (broker.node_id for broker in (survivor, *cluster.others(survivor)))
        # The survivor keeps serving committed records (ADR 23), so it gets no replica of t.
        shell.create("t", f"{first}:{second},{second}:{first}")
        shell.create("partial", f"{own}:{first},{first}:{second}")
        shell.create("doomed", str(own))
        cluster.wait_in_sync("t", "partial", "doomed")
        shell.run("produce t x")
        shell.run("produce partial kept --partition 0")
        lines += ["produce partial x --partition 0", "consume partial", "brokers rebalance --dry-run"]
        healthy = shell.run("brokers --output json")
        assert healthy.stderr == ""
        with (shell.background("produce t --timeout 4") as writer,
              shell.background("consume t --follow --timeout 4") as reader):
            assert reader.stdout.readline().endswith(" x\n")
            writer.stdin.write("before\n")
            writer.stdin.flush()
            assert reader.stdout.readline().endswith(" before\n")
            kill_together(cluster.others(survivor))
            wait_for("the loss to show", lambda: LOST in shell.run("brokers", code=None).stderr)
            writer.stdin.write("after\n")
            writer.stdin.flush()

            lines.remove("export")
            results = run_all(Shell(cluster.bootstrap, "--timeout", "6", "--output", "json"), lines)
            exported = shell.run("export --timeout 6", code=None)

            for done in run_kafka_tools(cluster.bootstrap, tmp_path):
                assert LOST not in done.stdout + done.stderr, done

            assert writer.wait(DEADLINE) == 1, "it gives up while its input is still open"
            said = writer.stderr.read()
            assert "no acknowledgement for 4 s" in said and said.count(LOST) == 1, said
            assert "still trying" in reader.stderr.readline() and reader.poll() is None
        with shell.background("consume partial --follow --timeout 6") as reader:
            assert reader.stdout.readline().endswith(" kept\n")
            assert LOST in reader.stderr.readline()
            assert "still trying" in reader.stderr.readline() and reader.poll() is None
    assert (exported.returncode, exported.stdout, exported.stderr.count(LOST)) == (1, "", 1), exported
    shown = results.pop("topics show t")
    assert (shown.returncode, shown.stderr.count(LOST)) == (1, 1), shown
    assert [row["log_end_offset"] for row in json.loads(shown.stdout)["partitions"]] == [None, None]
    for line, done in results.items():
        assert (done.stdout if line == "doctor" else done.stderr).count(LOST) == 1, done
        # A healthy cluster gives these lines too.
        ordinary = ("note: ", "to undo: ", "Nothing that matches")
        complaints = [it for it in done.stderr.splitlines() if not it.startswith(ordinary)]
        assert done.returncode in (0, 1) and len(complaints) <= 3, done
        if done.returncode == 0 or line == "doctor":
            assert isinstance(json.loads(done.stdout), list), done
    assert VIEWS <= {line for line, done in results.items() if done.returncode == 0}
    assert results.pop("brokers rebalance --dry-run").returncode == 0
    changes = ("produce", "consume", "perf", "topics create", "topics delete", "configs set", "apply",
               "brokers re", "brokers dr", "brokers ma", "brokers ac", "brokers can-stop", "balancer", "set-aside")
    assert [line for line, done in results.items() if line.startswith(changes) and done.returncode == 0] == []
    assert json.loads(results["brokers"].stdout)[0].keys() == json.loads(healthy.stdout)[0].keys()
    assert json.loads(results["doctor"].stdout)[0]["check"] == "quorum" and results["doctor"].returncode == 1


@pytest.mark.long
def test_one_broker_that_hangs_is_passed_over_and_a_stall_has_a_cause(tmp_path):
    with running(Cluster(tmp_path, 2, separate_controller=True, auto_create_topics_enable="false")) as cluster:
        shell = Shell(cluster.bootstrap)
        shell.create("alone", "1")
        shell.create("pair", "2:1")
        shell.run("configs set topic pair min.insync.replicas=2")
        cluster.broker(1).pause()
        wait_for("broker 1 to be fenced", lambda: shell.rows("brokers")[0]["state"] == "fenced")
        assert [row["topic"] for row in shell.rows("topics list")] == ["alone", "pair"]
        causes = {
            "produce alone x": "there is no leader for alone-0",
            "consume alone": "there is no leader for alone-0",
            "consume alone --follow": "there is no leader for alone-0",
            "produce pair x": "fewer than min.insync.replicas=2 are in sync for pair-0",
            "perf produce pair": "fewer than min.insync.replicas=2 are in sync for pair-0",
            "produce absent x": "the topic does not exist",
            "producers alone": "alone-0: there is no leader",
        }
        for line, done in run_all(Shell(cluster.broker(2).address, "--timeout", "3"), list(causes)).items():
            assert (done.returncode, done.stderr.count(causes[line]), done.stderr.count("\n")) == (1, 1, 1), done
        assert [row["error"] for row in shell.rows("offsets alone pair")] == ["LEADER_NOT_AVAILABLE", None]


def test_a_user_who_may_not_describe_the_quorum_sees_no_warning(tmp_path):
    with running(SecureCluster(tmp_path, protocol="SASL_PLAINTEXT", authorizer=True)) as cluster:
        shell = Shell(cluster.bootstrap, "--command-config", str(cluster.access("bob").write(tmp_path / "bob")))
        assert "CLUSTER_AUTHORIZATION_FAILED" in shell.run("quorum", code=1).stderr
        assert shell.run("brokers --timeout 600").stderr == ""
        assert "needs Describe on the cluster" in shell.run("brokers rebalance", code=1).stderr
        assert "needs Alter on the cluster" in shell.run("balancer pause", code=1).stderr


def relay(client: socket.socket, port: int) -> None:
    """Closes the connection at DescribeQuorum, as a Kafka with ZooKeeper does."""
    with client, socket.create_connection(("127.0.0.1", port)) as broker:
        while length := client.recv(4, socket.MSG_WAITALL):
            request = client.recv(int.from_bytes(length, "big"), socket.MSG_WAITALL)
            if int.from_bytes(request[:2], "big") == DESCRIBE_QUORUM:
                return
            broker.sendall(length + request)
            length = broker.recv(4, socket.MSG_WAITALL)
            client.sendall(length + broker.recv(int.from_bytes(length, "big"), socket.MSG_WAITALL))


def test_a_broker_without_describe_quorum_causes_no_warning(tmp_path):
    def serve(port):
        try:
            while True:
                threading.Thread(target=relay, args=(proxy.accept()[0], port), daemon=True).start()
        except OSError:
            pass

    with socket.create_server(("127.0.0.1", free_ports(1)[0])) as proxy:
        address = f"127.0.0.1:{proxy.getsockname()[1]}"
        with running(Cluster(tmp_path, 1, advertised_listeners=f"PLAINTEXT://{address}")) as cluster:
            threading.Thread(target=serve, args=(cluster.broker(1).port,), daemon=True).start()
            done = Shell(address).run("brokers --timeout 600")
        proxy.shutdown(socket.SHUT_RDWR)
    assert done.stderr == "" and "live" in done.stdout
