"""A consumer that is told to stop commits, and leaves its group."""

import signal

import pytest

from shell import DEADLINE, Shell


@pytest.mark.parametrize("command", ["consume", "kafka-console-consumer --from-beginning --topic"])
def test_a_terminated_member_commits_and_leaves(bootstrap, command):
    shell, name = Shell(bootstrap), f"terminated-{command.split()[0]}"
    shell.run(f"produce {name} a b c --key k")
    with shell.background(f"{command} {name} --group {name}" + " --values" * (command == "consume")) as member:
        assert [member.stdout.readline() for _ in range(3)] == ["a\n", "b\n", "c\n"]
        member.send_signal(signal.SIGTERM)
        assert member.wait(DEADLINE) == 0
    assert sum(row["offset"] for row in shell.rows(f"groups describe {name}")) == 3
    # Only a group without members can be reset.
    shell.run(f"groups reset {name} --topic {name} --to earliest --execute")
