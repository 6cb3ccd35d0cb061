"""A command that needs every broker names the one that hangs."""

import pytest

from harness.processes import Cluster, running

from shell import Shell


@pytest.mark.long
def test_lists_name_the_broker_that_does_not_answer(tmp_path):
    # The broker must not be fenced while the commands run.
    with running(Cluster(tmp_path, 2, separate_controller=True, broker_session_timeout_ms="120000")) as cluster:
        shell = Shell(cluster.broker(1).address, "--timeout", "3")
        cluster.broker(2).pause()
        for items in ("groups", "transactions"):
            assert f"cannot list {items}: no answer in time from broker 2;" in shell.run(f"{items} list", code=1).stderr
