"""kafka-e2e-latency, beside Kafka's own."""

import json

import pytest
from conftest import run_ours
from harness.commands import run_vltava

TIMES = r"(?<=\t)[\d.]+|(?<=latency: )\d+\.\d{4}(?= ms)|(?<=th = )\d+"


def test_the_report_and_the_records(compare, bootstrap):
    out = compare("kafka-e2e-latency --topic {me}-e2e --num-records 3 --producer-acks all --record-size 5 "
                  "--record-key-size 2 --num-headers 2 --record-header-key-size 3 --record-header-size -1",
                  hide=TIMES, code=0)
    assert out.endswith("0\t…\nAvg latency: … ms\nPercentiles: 50th = …, 99th = …, 99.9th = …\n")
    for topic in ("java-e2e", "rust-e2e"):
        lines = run_vltava("consume", topic, "--output", "json", "-b", bootstrap).stdout.splitlines()
        assert [(len(record["key"]), len(record["value"]), [(len(name), value) for name, value in record["headers"]])
                for record in map(json.loads, lines)] == [(2, 5, [(3, None)] * 2)] * 3


def test_keys_are_empty_by_default_so_a_compacted_topic_takes_them(compare, bootstrap):
    run_vltava("topics", "create", "e2e-compacted", "--config", "cleanup.policy=compact", "-b", bootstrap)
    compare("kafka-e2e-latency --topic e2e-compacted --num-records 1 --producer-acks all --record-size 1",
            hide=TIMES, code=0)
    lines = run_vltava("consume", "e2e-compacted", "--output", "json", "-b", bootstrap).stdout.splitlines()
    assert [json.loads(line)["key"] for line in lines] == ["", ""]


def test_positional_arguments_of_older_releases(bootstrap):
    for _ in ("a new topic", "one with records"):
        code, out = run_ours("kafka-e2e-latency", [bootstrap, "e2e-positional", "2", "1", "10"])
        assert code == 0 and "Percentiles: " in out


@pytest.mark.parametrize("options", [
    "--topic t",
    "--topic t --num-records 1 --producer-acks 0 --record-size 1",
    "--topic t --num-records 0 --producer-acks 1 --record-size 1",
    "--topic t --num-records 1 --producer-acks 1 --record-size -1",
])
def test_mistakes(compare, options):
    compare(f"kafka-e2e-latency {options}", code=1)
