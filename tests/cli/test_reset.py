"""`groups reset` and `queues reset` move the chosen partitions only, and nothing after an evident mistake."""

import pytest
from harness.topics import produce

from shell import Shell


@pytest.fixture(scope="module")
def shell(bootstrap):
    shell = Shell(bootstrap)
    shell.run("topics create reset-a reset-b --partitions 3")
    for topic in ("reset-a", "reset-b"):
        produce(bootstrap, topic, ({"value": "x", "partition": index % 3} for index in range(15)))
    return shell


def offsets(shell, group):
    return [row["offset"] for row in shell.rows(f"groups describe {group}")]


@pytest.mark.long
def test_one_bad_record_is_skipped(shell):
    shell.run("groups reset skipping --topic reset-a --to 2 --execute")
    planned = shell.rows("groups reset skipping --partition 1 --to +1")
    assert planned == [{"topic": "reset-a", "partition": 1, "old_offset": 2, "new_offset": 3}]
    assert offsets(shell, "skipping") == [2, 2, 2]
    for options, expected, warning in [
        ("--partition 1 --to +1", [2, 3, 2], "skip 1 unread record in 1 partition"),
        ("--topic reset-a:0,2 --shift-by -1", [1, 3, 1], "reread 2 records in 2 partitions"),
        ("--topic reset-a --partition 2 --to 4", [1, 3, 4], "skip 3 unread records in 1 partition"),
        ("--to +1", [2, 4, 5], "skip 3 unread records in 3 partitions"),
        ("-p 2 --to +1", [2, 4, 5], "no offset moves, because the log has no record in that direction"),
        ("--topic reset-a:0 --topic reset-a:1 --to 1", [1, 1, 5], "reread 4 records in 2 partitions"),
        ("--to -1h", [0, 0, 0], "reread 7 records in 3 partitions"),
        ("--to earliest", [0, 0, 0], ""),
        ("-p 0,1 --to latest", [5, 5, 0], "skip 10 unread records in 2 partitions"),
    ]:
        said = shell.run(f"groups reset skipping {options} --execute").stderr
        assert offsets(shell, "skipping") == expected, options
        assert warning in said if warning else said == "", options


def test_a_mistake_moves_nothing(shell):
    shell.run("groups reset mistaken --topic reset-a --topic reset-b:0 --to 2 --execute")
    before = offsets(shell, "mistaken")
    assert before.count(2) == 4
    for options, code, advice in [
        ("--to -1", 2, "--shift-by -1"),
        ("--to +1h", 2, "an age such as 15m"),
        ("--to 1 --shift-by 1", 2, "cannot be used with"),
        ("--to 1 --filter partition=1", 2, "unexpected argument"),
        ("--to 1738315800", 1, "@1738315800"),
        ("--to 20250131", 1, "2025-01-31"),
        ("--partition 1 --to 0", 1, "name the one topic"),
        ("--topic reset-a:1 --partition 2 --to 0", 1, "name the one topic"),
        ("--topic reset-a:0,3 --to 0", 1, "reset-a has no partition 3; its partitions are 0 to 2"),
        ("--topic reset-a: --to 0", 1, "such as orders:1,2"),
        ("--topic reset-a:0 --topic reset-b:1 --to +1", 1, "no offset to shift in reset-b-1"),
    ]:
        assert advice in shell.run(f"groups reset mistaken {options} --execute", code).stderr, options
    for line in ("consume reset-a --from +1", "streams reset mistaken --to +1 --execute"):
        assert "an offset has no sign" in shell.run(line, 2).stderr
    assert offsets(shell, "mistaken") == before


def test_an_offset_past_the_log_selects_its_end(shell):
    for offset in (6, 9999999999):
        assert [row["new_offset"] for row in shell.rows(f"groups reset far --topic reset-a:1 --to {offset}")] == [5]


def test_a_queue_skips_a_record_of_one_partition(shell):
    shell.run("queues create reset-queue --topic reset-b --from earliest --no-dead-letters")
    shell.run("queues reset reset-queue --partition 1 --to +1 --execute")
    assert [row["start_offset"] for row in shell.rows("queues describe reset-queue")] == [0, 1, 0]
