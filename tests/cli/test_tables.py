"""Tables sort, filter and show units, while JSON keeps its fields and plain numbers."""

import json
import re
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import wire
from harness.commands import run_vltava
from harness.processes import Cluster, running
from harness.topics import produce

from shell import Shell

OFFSET_COMMIT = 8
#: REQUEST_TIMED_OUT and COORDINATOR_NOT_AVAILABLE.
RETRIABLE = (7, 15)
RECORDS = {"t9": 40, "t10": 2, "t100": 10}


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("tables"), 1)) as cluster:
        shell = Shell(cluster.bootstrap)
        for topic, count in RECORDS.items():
            shell.run(f"topics create {topic} --partitions 2 --config retention.ms=3d")
            produce(cluster, topic, ({"value": "x" * 1000, "partition": 0} for _ in range(count)))
            shell.run(f"groups reset of-{topic} --topic {topic} --to earliest --execute")
        shell.run("queues create jobs --topic t9 --from 35 --no-dead-letters")
        yield shell


def table(shell, line):
    return [re.split(r" {2,}", row.strip()) for row in shell.run(line).stdout.splitlines()]


def names(shell, line):
    return [row[0] for row in table(shell, line)[1:]]


def test_the_biggest_topic_comes_first(shell):
    heading, biggest, *others = table(shell, "topics list --sort -size")
    assert (heading[-1], biggest[0], [row[0] for row in others]) == ("SIZE", "t9", ["t100", "t10"])
    assert re.fullmatch(r"(39|4\d)\.\d\d KiB", biggest[-1])
    assert names(shell, "topics list --sort topic") == ["t9", "t10", "t100"]
    assert names(shell, "topics list --filter size>5kB --filter topic~T1") == ["t100"]
    assert names(shell, "topics list --filter t9") == ["t9"]
    assert [row["topic"] for row in shell.rows("topics list --sizes --sort local_bytes")] == ["t10", "t100", "t9"]


def test_the_slowest_group_comes_first(shell):
    lags = [(row[0], row[-2]) for row in table(shell, "groups list --sort -lag")[1:]]
    assert lags == [("of-t9", "40"), ("of-t100", "10"), ("jobs", "5"), ("of-t10", "2")]
    assert [row["partition"] for row in shell.rows("groups describe of-t9 --filter lag=0")] == [1]


def test_the_lag_in_time_is_the_age_of_the_oldest_unread_record(shell):
    started = time.time()
    [listed] = shell.rows("groups list --filter group=of-t10 --sort time_lag")
    behind, idle = shell.rows("groups describe of-t10 --sort partition")
    first = json.loads(shell.run("consume t10 --partition 0 --from earliest --max 1 --output json").stdout)
    for row in (listed, behind):
        assert int(started * 1000) <= first["timestamp"] + row["time_lag_ms"] <= time.time() * 1000
    assert idle["time_lag_ms"] == 0
    assert table(shell, "groups list")[0][-1] == table(shell, "groups describe of-t10")[0][-1] == "TIME LAG"


def test_json_gains_a_column_only_on_request(shell):
    assert list(shell.rows("topics list")[0]) == ["topic", "partitions", "replication_factor", "under_replicated"]
    assert list(shell.rows("groups list")[0]) == ["group", "state", "type", "protocol"]
    [size] = [row["size"] for row in shell.rows("topics list --filter size>20kB")]
    assert size == sum(row["bytes"] for row in shell.rows("log-dirs --topic t9"))


@pytest.mark.parametrize(("line", "column"), [
    ("topics describe", "partition"), ("offsets", "records"), ("log-dirs", "bytes"), ("producers t9", "partition"),
    ("queues list", "lag"), ("queues describe jobs", "waiting"), ("configs describe topic t9 --all", "read_only"),
    ("brokers", "port"), ("quorum", "node"), ("features", "max_supported"), ("clients", "connections"),
    ("events", "is_warning"), ("transactions list", "open_ms"), ("users list", "iterations"), ("quotas list", "limit"),
    ("reassign list", "partition"), ("mirror list", "topics"), ("balancer plan", "bytes"),
])
def test_a_table_sorts_and_filters(shell, line, column):
    values = [row[column] for row in shell.rows(f"{line} --sort -{column}")]
    assert values == sorted(values, reverse=True)
    assert shell.rows(f"{line} --filter no-such-text") == []
    assert 'there is no column "frob"; the columns are' in shell.run(f"{line} --sort frob", 1).stderr


def test_a_filter_cannot_seem_to_limit_a_change(shell):
    shell.run("topics delete t9 t10 --filter t10", 2)
    assert "need --list-points" in shell.run("restore --filter t10", 1).stderr


def test_configs_and_quotas_take_and_show_units(shell, tmp_path):
    def configs():
        return {row["config"]: row["value"] for row in shell.rows("configs describe topic t10 --timeout 1m")}

    shell.run("configs set topic t10 retention.ms=1.5d retention.bytes=10GB segment.bytes=64MiB")
    stored = {"retention.ms": "129600000", "retention.bytes": "10000000000", "segment.bytes": "67108864"}
    assert stored.items() <= configs().items()
    shown = {row[1] for row in table(shell, "configs describe topic t10")}
    assert {"129600000 (1d12h)", "10000000000 (10 GB)", "67108864 (64 MiB)"} <= shown
    assert "retention.ms=129600000 " in shell.run("kafka-configs --describe --topic t10").stdout
    for wrong in ("retention.ms=1GB", "retention.ms=1month", "retention.bytes=1G", "retention.bytes=7d"):
        assert "expected a" in shell.run(f"configs set topic t10 {wrong}", 2).stderr
    assert stored.items() <= configs().items()

    shell.run("quotas set --user alice producer_byte_rate=5MB/s")
    assert [row["limit"] for row in shell.rows("quotas list")] == [5_000_000]
    assert table(shell, "quotas list")[1][-1] == "5000000 (5 MB/s)"
    file = tmp_path / "cluster.yaml"
    file.write_text("topics:\n  - name: t10\n"
                    "    config: {retention.ms: 36h, retention.bytes: 10GB, segment.bytes: 64MiB}\n"
                    "quotas:\n  - {user: alice, limits: {producer_byte_rate: 5MB}}\n")
    assert shell.rows(f"apply --file {file} --check") == []


def test_one_command_shows_a_topic(shell):
    shown = json.loads(shell.run("topics show t9 --output json").stdout)
    assert {"retention.ms": "259200000", "cleanup.policy": "delete"}.items() <= {
        row["config"]: row["value"] for row in shown["configs"]}.items()
    assert [(row["log_start_offset"], row["log_end_offset"]) for row in shown["partitions"]] == [(0, 40), (0, 0)]
    assert shown["size"] == shown["partitions"][0]["size"] > 40_000
    assert [(row["group"], row["type"], row["lag"]) for row in shown["readers"]] == [
        ("jobs", "share", 5), ("of-t9", "classic", 40)]
    text = shell.run("topics show t9 --sort -lag").stdout
    assert re.search(r"size: \S+ KiB\n.*259200000 \(3d\).*LOG END OFFSET.*\nof-t9 .*\njobs ", text, re.DOTALL), text
    assert "cannot show nope" in shell.run("topics show nope", 1).stderr


def test_help_has_every_command_under_one_task(tmp_path):
    tasks = run_vltava("--help").stdout.partition("\nOptions:")[0]
    listed = re.findall(r"^  (\S+)  +\S", tasks, re.MULTILINE)
    run_vltava("man-pages", tmp_path)
    commands = re.findall(r"^vltava\\-(\S+)\(1\)$", (tmp_path / "vltava.1").read_text(), re.MULTILINE)
    assert sorted(listed) == sorted({name.replace("\\", "") for name in commands} - {"help"})
    assert re.search(r"^Topics and records:\n  topics ", tasks, re.MULTILINE)


@pytest.mark.long
def test_many_groups_take_few_requests(tmp_path):
    with running(Cluster(tmp_path, 1, broker_session_timeout_ms="60000")) as cluster:
        shell = Shell(cluster.bootstrap, "--timeout", "50")
        shell.run("topics create t")
        produce(cluster, "t", ({"value": "x"} for _ in range(1000)))
        shell.run("groups reset g0 --topic t --to 0 --execute")
        # A listing waits until the coordinator has loaded all its partitions.
        shell.run("groups list")

        def commit(first):
            with wire.Connection(int(cluster.bootstrap.rpartition(":")[2]), 60) as connection:
                for number in range(first, first + 50):
                    member = wire.string(f"g{number}") + struct.pack(">ihq", -1, 0, -1)
                    offsets = struct.pack(">i", 1) + wire.string("t") + struct.pack(">iiqh", 1, 0, number, 0)
                    for _ in range(20):
                        answer = connection.call(OFFSET_COMMIT, 2, member + offsets)
                        if (error := int.from_bytes(answer.take(17)[15:])) not in RETRIABLE:
                            break
                    assert error == 0

        with ThreadPoolExecutor(20) as pool:
            list(pool.map(commit, range(0, 1000, 50)))

        def requests():
            return sum(row["total"]["requests"] for row in shell.rows("clients --filter client_id=vltava"))

        before = requests()
        assert [row["lag"] for row in shell.rows("groups list --sort lag")] == list(range(1, 1001))
        assert len(json.loads(shell.run("topics show t --output json").stdout)["readers"]) == 1000
        assert requests() - before < 300
