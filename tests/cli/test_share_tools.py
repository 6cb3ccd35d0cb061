"""The tools for share groups, compared with Kafka's."""

import pytest

from conftest import JAVA, RUST
from queueing import Queue

GROUPS = "kafka-share-groups"


@pytest.fixture
def twins(bootstrap):
    """Makes a queue of five records for each side."""
    def create(name):
        queues = [Queue(bootstrap, f"{side}-{name}").create(partitions=2) for side in (JAVA, RUST)]
        for queue in queues:
            queue.produce([{"key": "k", "value": f"v{number}", "partition": 0} for number in range(5)])
        return queues

    return create


def test_views_with_and_without_members(compare, twins):
    _, queue = twins("share-views-with-a-long-name")

    def views():
        for view in ("", "--members", "--state"):
            for verbose in ("", "--verbose"):
                compare(f"{GROUPS} --describe --group {queue.name} {view} {verbose}", code=0)
        for options in ("--list", "--list --state", "--list --state stable", "--describe --all-groups"):
            compare(f"{GROUPS} {options}", unordered=True, code=0)

    views()
    with queue.tools.background(queue.console("")) as member:
        queue.expect(lag=0, members=1)
        views()
        assert "is not EMPTY" in compare(f"{GROUPS} --delete --group {queue.name}")
        compare(f"{GROUPS} --reset-offsets --group {queue.name} --all-topics --to-earliest --execute", code=1)
        compare(f"{GROUPS} --delete-offsets --group {queue.name} --topic {queue.name}")
        member.terminate()
        assert member.wait(60) == 0
    assert "share-views" in compare("kafka-groups --list --share", unordered=True)
    assert "share-views" not in compare("kafka-consumer-groups --list", unordered=True)
    compare(f"kafka-consumer-groups --describe --group {queue.name}")


@pytest.mark.long
def test_resets_and_deletions(compare, twins):
    twins("share-reset")
    name = "{me}-share-reset"
    for options in ("--all-topics --to-latest --dry-run", f"--topic {name}:0 --to-latest --execute",
                    f"--topic {name} --to-earliest --execute",
                    f"--topic {name}:0 --to-datetime 2020-01-01T00:00:00.000 --execute",
                    f"--topic {name}:9 --to-earliest --execute"):
        compare(f"{GROUPS} --reset-offsets --group {name} {options}", unordered=True, code=0)
        compare(f"{GROUPS} --describe --group {name}")
    assert "Successful" in compare(f"{GROUPS} --delete-offsets --group {name} --topic {name} --topic absent")
    assert "no offset information" in compare(f"{GROUPS} --describe --group {name}")
    assert "deleted successfully" in compare(f"{GROUPS} --delete --group {name} --group absent")
    compare(f"{GROUPS} --describe --group {name}")
    compare(f"{GROUPS} --delete-offsets --group {name} --topic {name}")


def test_the_resets_that_are_newer_than_kafkas_tools_of_this_suite(bootstrap, tmp_path):
    queue = Queue(bootstrap, "share-export").create(partitions=2)
    queue.produce([{"value": "v", "partition": 0}] * 5)
    reset, file = f"{GROUPS} --reset-offsets --group {queue.name}", tmp_path / "offsets.csv"
    queue.tools.run(f"{reset} --all-topics --to-offset 2 --execute")
    file.write_text(queue.tools.run(f"{reset} --all-topics --to-current --dry-run --export").stdout)
    assert file.read_text() == "share-export,0,2\nshare-export,1,0\n\n"
    queue.take(3)
    queue.tools.run(f"{reset} --from-file {file} --execute")
    queue.expect(lag=3)


@pytest.mark.long
def test_the_console_share_consumer(compare, twins):
    queues = twins("share-console")
    line = "kafka-console-share-consumer --topic {me}-share-console --group {me}-share-console --timeout-ms 60000"
    shown = " ".join(f"--formatter-property print.{field}=true" for field in ("delivery", "offset", "key"))
    assert compare(f"{line} --max-messages 5 --release --property print.delivery=true").endswith("Delivery:1\tv4\n")
    assert compare(f"{line} --max-messages 2 {shown}") == "Offset:0\tDelivery:2\tk\tv0\nOffset:1\tDelivery:2\tk\tv1\n"
    assert compare(f"{line} --max-messages 1 --reject") == "v2\n"
    number = "org.apache.kafka.common.serialization.LongDeserializer"
    assert compare(f"{line} --max-messages 2 --reject-message-on-error --value-deserializer {number}", code=0) == ""
    for queue in queues:
        queue.expect(lag=0, dead=3)


@pytest.mark.long
def test_the_performance_test(compare, twins):
    queues = twins("share-perf")
    line = "kafka-share-consumer-perf-test --topic {me}-share-perf --group {me}-share-perf"
    times_and_rates = r"(?m)\d{4}-\d\d-\d\d [\d:]{12}|\d+\.\d{4}|\d+$"
    out = compare(f"{line} --messages 5 --timeout 60000 --show-consumer-stats", hide=times_and_rates, code=0)
    assert out.endswith("…, 5, …\n")
    for queue in queues:
        queue.expect(lag=0)
    out = queues[1].tools.run(f"{line.format(me=RUST)} --num-records 1 --timeout 500 --threads 2 --show-consumer-stats")
    assert "WARNING: Exiting before" in out.stdout and "perf-share-consumer-client-2 " in out.stdout
    queues[1].produce([{"value": "abc"}] * 2)
    out = queues[1].tools.run(f"{line.format(me=RUST)} --num-records 2 --timeout 60000 --print-metrics").stdout
    metrics = {row.split(":")[1]: float(row.split()[-1]) for row in out.splitlines() if "{client-id=" in row}
    assert (metrics["records-consumed-total"], metrics["bytes-consumed-total"]) == (2, 6)


@pytest.mark.parametrize("line", [
    f"{GROUPS} --describe", f"{GROUPS} --list --state rebalancing", f"{GROUPS} --delete --group g --topic t",
    f"{GROUPS} --reset-offsets --group g --all-topics --to-earliest", f"{GROUPS} --list --members",
    "kafka-console-share-consumer --topic t --reject --release",
    "kafka-console-share-consumer --topic t --group a --command-property group.id=b",
    "kafka-share-consumer-perf-test --topic t",
])
def test_wrong_command_lines(compare, line):
    compare(line, code=1)
