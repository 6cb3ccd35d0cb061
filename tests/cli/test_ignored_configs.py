"""A broker config that is stored without effect is named to the user who sets it."""

import re

from harness.processes import Cluster, running, wait_for

from shell import Shell


def test_a_config_without_effect_gets_a_warning(tmp_path):
    with running(Cluster(tmp_path, 1)) as cluster:
        for broker in ("1", "default"):
            done = Shell(cluster.bootstrap).run(f"configs set broker {broker} num.io.threads=9 log.retention.bytes=-1")
            warnings = [line for line in done.stderr.splitlines() if line.startswith("warning")]
            assert warnings == ["warning: num.io.threads is stored, but has no effect in Vltava"]


def test_the_tools_the_log_and_the_doctor_name_what_is_ignored(tmp_path):
    ignored = {
        "transaction.partition.verification.enable=false": "",
        "sasl.kerberos.min.time.before.relogin=50000": "",
        "listener.name.plaintext.max.connections=1": "",
        "num.replica.fetchers=2": "; set it in the properties file",
        "unclean.leader.election.enable=true": "; set it for a topic or for all brokers",
    }
    advice = {setting.partition("=")[0]: text for setting, text in ignored.items()}
    with running(Cluster(tmp_path, 1)) as cluster:
        shell = Shell(cluster.bootstrap)
        done = shell.run(f"kafka-configs --alter --broker 1 --add-config {','.join(ignored)},log.retention.ms=5000")
        warnings = {f"{name} is stored, but has no effect in Vltava{text}" for name, text in advice.items()}
        assert {line.removeprefix("warning: ") for line in done.stderr.splitlines()} == warnings
        wait_for("the warnings", lambda: all(warning in cluster.broker(1).log_text() for warning in warnings))

        refused = shell.run("configs set broker 1 unclean.leader.election.enable=false", None)
        assert "would not prevent unclean elections" in refused.stderr

        shell.create("t", "1")
        assert "preallocate is stored, but has no effect" in shell.run("configs set topic t preallocate=true").stderr
        configs = {row["config"]: row["value"] for row in shell.rows("configs describe topic t --all")}
        assert (configs["retention.ms"], configs["unclean.leader.election.enable"]) == ("5000", "false")

        notes = shell.run("doctor", None).stdout
        assert all(name in notes for name in advice), notes
        for command in re.findall(r"vltava (configs unset .*?) --bootstrap-server \S+", notes):
            shell.run(command)
        assert "no effect" not in shell.run("doctor", None).stdout
