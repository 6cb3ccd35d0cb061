"""The doctor names unsafe defaults, and the advice of `--production` makes its items pass."""

import re
import shlex

import pytest

from harness.doctor import is_about_load
from harness.processes import Cluster, running, wait_for

from shell import Shell


@pytest.mark.long
def test_the_advice_on_replication_and_commit_times(tmp_path):
    with running(Cluster(tmp_path, 3, default_replication_factor="1", min_insync_replicas="1")) as cluster:
        shell = Shell(cluster.bootstrap)

        def items(check):
            return [row for row in shell.rows("doctor --production", code=None) if row["check"] == check]

        rows = [row for row in shell.rows("doctor", code=None) if not is_about_load(row)]
        notes = [row["problem"].split()[0] for row in rows if row["severity"] == "note"]
        assert notes == ["default.replication.factor", "min.insync.replicas"]
        assert "ok        replication: there are enough nodes" in shell.run("doctor --production", code=3).stdout
        assert items("partitions") == [], "the notes would give their advice before the topics are repaired"
        assert [row["severity"] for row in items("security")] == ["warning"] * 3

        (unmeasured,) = items("commit-times")
        create, produce, delete = re.findall("`vltava (.*?)`", unmeasured["fix"])
        for command in (create, produce, delete):
            shell.run(command)
        measured = items("commit-times")
        assert len(measured) == 3 and all("ms (slowest of the last" in row["problem"] for row in measured), measured

        shell.run("topics create t -c min.insync.replicas=1 -c unclean.leader.election.enable=true")
        commands = wait_for("the topic's items", lambda: len(found := items("replication")) == 6 and found)
        assert commands[-1]["problem"].startswith("min.insync.replicas is 1"), "topics are repaired before the defaults"
        for row in commands:
            if row["command"]:
                shell.run(shlex.join(shlex.split(row["command"])[1:-2]))
        wait_for("only the item that needs a restart", lambda: ["default.replication.factor is 1"] == [
            row["problem"] for row in items("replication") if row["severity"] != "ok"])
