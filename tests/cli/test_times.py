"""A time means the same instant in every command of Vltava, or is refused."""

import json

import pytest
from confluent_kafka import Producer

from shell import DEADLINE, Shell

#: 2026-01-31T12:00:00Z.
NOON = 1_769_860_800_000
SELECTING = ["consume t --from", "consume t --until", "purge t --execute --before", "groups reset g --to",
             "queues reset q --to", "queues create q --topic t --from", "queues redrive q --from",
             "queues redrive q --until", "streams reset a --to", "restore --at"]


@pytest.fixture(autouse=True)
def in_new_york(monkeypatch):
    monkeypatch.setenv("TZ", "EST5EDT,M3.2.0,M11.1.0")


@pytest.fixture
def refusal(bootstrap):
    return lambda line: Shell(bootstrap).run(line, code=2).stderr


@pytest.mark.parametrize("line", SELECTING)
def test_a_time_that_selects_records_needs_a_zone_outside_utc(refusal, line):
    advice = "write 2026-01-31T12:00:00-05:00 for local time, or 2026-01-31T12:00:00Z for UTC"
    assert advice in refusal(f"{line} 2026-01-31T12:00")


@pytest.mark.parametrize("line", ["events --since", "history --until", "purge t --before"])
def test_a_time_that_the_clocks_skip_or_repeat_is_refused(refusal, line):
    assert "write 2026-03-08T02:30:00-05:00 or 2026-03-08T02:30:00-04:00" in refusal(f"{line} 2026-03-08T02:30")
    assert "write 2026-11-01T01:30:00-04:00 or 2026-11-01T01:30:00-05:00" in refusal(f"{line} 2026-11-01T01:30")


def test_a_printed_time_is_the_same_instant_in_other_commands_and_kafkas_tools_keep_utc(bootstrap):
    shell = Shell(bootstrap)
    shell.run("topics create times --partitions 1 --config retention.ms=-1")
    producer = Producer({"bootstrap.servers": bootstrap})
    for hour in range(8):
        producer.produce("times", str(hour), timestamp=NOON + hour * 3_600_000)
    assert producer.flush(DEADLINE) == 0
    local = shell.run("events --since 2026-01-31T09:00 --topic absent").stderr.split()[3]
    assert local == "2026-01-31T09:00:00.000-05:00"
    record = json.loads(shell.run(f"consume times --from {local} --max 1 --output json").stdout)
    assert (record["offset"], record["time"]) == (2, "2026-01-31T14:00:00.000Z")
    assert shell.rows(f"purge times --before {record['time']}")[0]["deleted"] == 2
    assert shell.run("kafka-get-offsets --topic times --time 2026-01-31T14:00:00.000").stdout == "times:0:2\n"
