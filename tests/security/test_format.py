"""`kafka-storage format` and `info`, as deployment scripts call them."""

import subprocess

import pytest
from confluent_kafka.admin import AdminClient

from harness import sasl, wire
from harness.processes import Cluster, binary

CLUSTER_ID = "4L6g3nShT-eMCtK--X86sw"
SCRAM = "SCRAM-SHA-512"
PASSWORD = 'c0rrect]="horse'


def storage(node, command, *arguments):
    node.directory.mkdir(parents=True, exist_ok=True)
    file = node.directory / "server.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in node.settings.items()))
    return subprocess.run([binary(), "kafka-storage", command, "-c", file, *arguments], capture_output=True, text=True,
                          timeout=60)


def cluster_id(broker):
    return AdminClient({"bootstrap.servers": broker.address}).list_topics(timeout=60).cluster_id


def test_the_users_and_the_cluster_id_reach_the_first_start_only(tmp_path, nodes):
    cluster = Cluster(tmp_path, 1, sasl_enabled_mechanisms=SCRAM,
                      vltava_scram_initial_users=f"{SCRAM}=[name=carol,password=listed]")
    (broker,) = cluster.brokers
    nodes.append(broker)
    port = sasl.add_listener(broker, "LOGIN")

    def accepts(user, password):
        with wire.Connection(port, 60) as connection:
            return sasl.log_in(connection, SCRAM, user, password).error == 0

    assert storage(broker, "info").stdout == f"Found problem:\n  {broker.data} does not exist\n\n"
    (tmp_path / "arguments").write_text(f'-S\r\n{SCRAM}=[name="bob",password="a,b",iterations=8192]\r\n')
    done = storage(broker, "format", "-t", CLUSTER_ID, "-r", "4.0", "-S", f"{SCRAM}=[name=alice,password=replaced]",
                   f"--add-scram={SCRAM}=[name=alice,password={PASSWORD}]", f"@{tmp_path / 'arguments'}")
    assert done.returncode == 0, done.stderr
    assert not [file for file in broker.data.iterdir() if "horse" in file.read_text()]
    assert f"cluster.id={CLUSTER_ID}" in storage(broker, "info").stdout
    cluster.start()
    logins = [("alice", PASSWORD), ("bob", "a,b"), ("carol", "listed"), ("alice", "replaced"), ("dave", "late")]
    assert [accepts(*login) for login in logins] == [True, True, True, False, False]
    assert cluster_id(broker) == CLUSTER_ID
    cluster.stop()

    late = ("-t", "another", "--add-scram", f"{SCRAM}=[name=dave,password=late]")
    assert "already formatted, so --add-scram has no effect" in storage(broker, "format", *late).stderr
    assert storage(broker, "format", *late, "--ignore-formatted").returncode == 0
    cluster.start()
    assert [accepts(*login) for login in logins] == [True, True, True, False, False]
    info = storage(broker, "info")
    assert info.returncode == 0 and f"{{cluster.id={CLUSTER_ID}, directory.id=" in info.stdout


def test_initial_controllers_form_one_cluster(tmp_path, nodes):
    cluster = Cluster(tmp_path, 2)
    nodes += cluster.nodes
    for node in cluster.nodes:
        voters = node.settings.pop("controller.quorum.voters").split(",")
        controllers = ",".join(f"{voter}:JEXY6aqzQY-32P5TStzaFg" for voter in voters)
        assert storage(node, "format", "-t", "any-text", "--initial-controllers", controllers).returncode == 0
    cluster.start()
    assert [len(cluster.live_brokers(broker)) for broker in cluster.brokers] == [2, 2]
    assert [cluster_id(broker) for broker in cluster.brokers] == ["any-text"] * 2


@pytest.mark.parametrize(("arguments", "cause"), [
    (["-S", f"{SCRAM}=[name=alice,password=h0rse,iterations=1]"], "iterations must be"),
    (["-S", "alice:h0rse"], "expected the form"),
    (["-s", "-N"], "not allowed with argument --standalone"),
    (["-I", "1@localhost:9093"], "id@host:port:directory-id"),
])
def test_wrong_arguments_write_nothing(tmp_path, arguments, cause):
    (broker,) = Cluster(tmp_path, 1).brokers
    done = storage(broker, "format", "-t", CLUSTER_ID, *arguments)
    assert done.returncode == 1 and cause in done.stderr and "h0rse" not in done.stderr
    assert not broker.data.exists()


def test_a_start_script_may_format_again(tmp_path):
    user = f"{SCRAM}=[name=carol,password=listed]"
    (broker,) = Cluster(tmp_path, 1, vltava_scram_initial_users=user).brokers
    assert storage(broker, "format", "-t", "first", "-S", user).returncode == 0
    (broker.data / "__cluster_metadata-0").mkdir()
    again = storage(broker, "format", "-t", "second", "-S", user)
    assert again.returncode == 0 and "keep cluster id first" in again.stdout
    assert storage(broker, "format", "-t", "first", "-S", user.replace("listed", "other")).returncode == 1
