"""A broker config that is stored without effect is named to the user who sets it."""

from harness.processes import Cluster

from shell import Shell, running


def test_a_config_without_effect_gets_a_warning(tmp_path):
    with running(Cluster(tmp_path, 1)) as cluster:
        for broker in ("1", "default"):
            done = Shell(cluster.bootstrap).run(f"configs set broker {broker} num.io.threads=9 log.retention.bytes=-1")
            warnings = [line for line in done.stderr.splitlines() if line.startswith("warning")]
            assert warnings == ["warning: num.io.threads is stored, but has no effect in Vltava"]
