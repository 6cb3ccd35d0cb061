"""Static and dynamic broker settings on real processes."""

import subprocess
from contextlib import ExitStack

import pytest

from harness import wire
from harness.commands import vltava
from harness.processes import binary, wait_for


def alter(broker, *change):
    command = [binary(), "kafka-configs", "--bootstrap-server", broker.address, "--alter", "--broker", "1", *change]
    return subprocess.run(command, capture_output=True, text=True, timeout=60)


def check(**environment):
    return subprocess.run([binary(), "serve", "--check"], capture_output=True, text=True, env=environment)


def admitted(broker, attempts=12):
    """How many simultaneous connections the broker serves."""
    with ExitStack() as connections:
        for count in range(attempts):
            try:
                wire.metadata(connections.enter_context(broker.connect()), [])
            except (OSError, wire.ConnectionClosed):
                return count
    return attempts


def test_connection_limits_change_without_a_restart(make_cluster):
    broker = make_cluster(1).broker(1)
    for change, expected in [
        (("--add-config", "max.connections=9"), 9),
        (("--add-config", "max.connections.per.ip=5"), 5),
        (("--add-config", "max.connections.per.ip.overrides=127.0.0.1:7"), 7),
        (("--delete-config", "max.connections,max.connections.per.ip,max.connections.per.ip.overrides"), 12),
    ]:
        done = alter(broker, *change)
        assert done.returncode == 0, done.stderr
        wait_for(f"{expected} connections after {change}", lambda expected=expected: admitted(broker) == expected)


def test_changes_that_would_weaken_security_or_do_harm_are_refused(make_cluster):
    broker = make_cluster(1).broker(1)
    for setting, reason in [
        (f"listeners=PLAINTEXT://{broker.address}", "restart the broker"),
        ("principal.builder.class=com.example.Builder", "does not enforce"),
        ("ssl.trustmanager.algorithm=Custom", "does not enforce"),
        ("ssl.client.auth=required", "restart the broker"),
        ("vltava.durabilty=flush", "not a Vltava setting"),
        ("log.retention.ms=0", "would delete every record"),
        ("max.connections=0", "no client could connect"),
        ("max.connections.per.ip=0", "can be 0 only if"),
        ("max.connections.per.ip.overrides=localhost:5", "only IP addresses"),
    ]:
        done = alter(broker, "--add-config", setting)
        assert done.returncode == 1 and reason in done.stdout + done.stderr, (setting, done)


def test_tuning_of_kafkas_threads_is_stored_with_a_warning(make_cluster):
    broker = make_cluster(1).broker(1)
    done = alter(broker, "--add-config", "num.io.threads=9,log.retention.ms=5000")
    assert done.returncode == 0, done.stderr
    assert alter(broker, "--add-config", "num.io.threads=many").returncode == 1
    warning = "the dynamic config num.io.threads is stored, but has no effect"
    wait_for("the warning", lambda: broker.log_text().count(warning) == 1)
    broker.stop()
    broker.start()
    wait_for("the warning at start-up", lambda: broker.log_text().count(warning) == 2)


def test_an_operators_min_insync_replicas_that_overrides_the_file_is_reported(make_cluster):
    cluster = make_cluster(1)
    vltava(cluster, "configs", "set", "broker", "default", "min.insync.replicas=1")
    broker = cluster.broker(1)
    broker.stop()
    assert "is overridden" not in broker.log_text()
    broker.settings["min.insync.replicas"] = "2"
    broker.start()
    warning = "min.insync.replicas=2 is overridden by the cluster's stored min.insync.replicas=1"
    wait_for("the warning", lambda: warning in broker.log_text())


def test_the_service_default_yields_to_log_dirs_unless_data_would_be_left_behind(tmp_path):
    unit = {"VLTAVA_DEFAULT_LOG_DIR": str(tmp_path)}
    elsewhere = str(tmp_path / "elsewhere")
    assert f"log.dirs={tmp_path}\n" in check(**unit).stdout
    assert f"log.dirs={elsewhere}\n" in check(**unit, KAFKA_LOG_DIRS=elsewhere).stdout
    (tmp_path / "meta.properties").touch()
    assert check(**unit, KAFKA_LOG_DIRS=str(tmp_path)).returncode == 0
    refused = check(**unit, KAFKA_LOG_DIRS=elsewhere)
    assert refused.returncode == 1 and f"this node's data is in {tmp_path}" in refused.stderr


@pytest.mark.parametrize(("provider", "path"), [("EnvVar", ""), ("File", "{}/file:"), ("Directory", "{}:")])
def test_config_providers_resolve_references(tmp_path, provider, path):
    (tmp_path / "file").write_text("ZONE=a")
    (tmp_path / "ZONE").write_text("a")
    environment = {
        "ZONE": "a",
        "KAFKA_CONFIG_PROVIDERS": "p",
        "KAFKA_CONFIG_PROVIDERS_P_CLASS": f"org.apache.kafka.common.config.provider.{provider}ConfigProvider",
    }
    prefix = "${p:" + path.format(tmp_path)
    assert "broker.rack=a-${other:x}\n" in check(**environment, KAFKA_BROKER_RACK=prefix + "ZONE}-${other:x}").stdout
    assert "cannot resolve broker.rack" in check(**environment, KAFKA_BROKER_RACK=prefix + "MISSING}").stderr
