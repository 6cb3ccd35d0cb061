"""`vltava queues redrive` sends each dead letter back once."""

import signal
import time

import pytest
from harness.processes import REPLICATED, Cluster, running, wait_for
from harness.secure import AUTHORIZER

from queueing import SMALL, Queue
from shell import DEADLINE, Shell

HEADERS_ONLY = "--config errors.deadletterqueue.copy.record.enable=false"


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("redrive"), 1, **SMALL)) as cluster:
        yield cluster.bootstrap


def letter(queue, offset, value, **changes):
    """A copied dead letter, as a broker writes it."""
    context = {"topic": queue.name, "partition": 0, "offset": offset, "group": queue.name, "vltava.copied": "true"}
    return {"value": value, "headers": [(f"__dlq.errors.{key}", str(it)) for key, it in (context | changes).items()]}


def redrive(queue, options="", code=0):
    """The totals that are not 0."""
    rows = queue.shell.rows(f"queues redrive {queue.name} {options}", code)
    totals = {name: sum(row[name] for row in rows) for name in ("sent", "duplicates", "skipped", "failed")}
    return {name: total for name, total in totals.items() if total}


@pytest.mark.parametrize(("name", "options"), [("copied", ""), ("referenced", HEADERS_ONLY)])
def test_records_return_unchanged_to_their_partitions(address, name, options):
    queue = Queue(address, name).create(options, partitions=2)
    own = [("trace", b"\xff"), ("__dlq.errors.topic", "earlier"), ("__dlq.errors.vltava.copied", "true"), ("no", None)]
    queue.produce([{"key": "k", "value": b"\x00v", "headers": own, "partition": 1},
                   {"value": None, "partition": 0}, {"key": "", "value": "", "partition": 0}])

    def contents():
        return sorted(str([it[field] for field in ("partition", "key", "value", "headers")]) for it in queue.records())

    originals, topics = contents(), queue.shell.rows("topics list")
    queue.reject(3)
    queue.expect(dead=3)
    assert redrive(queue, "--dry-run") == {"sent": 3}
    assert (contents(), queue.shell.rows("topics list")) == (originals, topics)
    assert f"other groups that read {name} get these records again" in queue.shell.run(f"queues redrive {name}").stderr
    assert redrive(queue, "--dry-run") == redrive(queue) == {}
    assert contents() == sorted(originals * 2)
    with queue.tools.background(queue.console("--reject")):
        queue.expect(dead=6)
        assert redrive(queue) == {"sent": 3}, "it ends although the records fail again"
        queue.expect(dead=9)


def test_duplicates_are_dropped_across_runs_and_other_groups_are_left(address):
    queue = Queue(address, "twice").create()
    first, second = letter(queue, 0, "a"), letter(queue, 1, "a")
    queue.produce([first, second, first, letter(queue, 2, "x", group="other"), {"value": "stray"}], "dlq.twice")
    assert redrive(queue) == {"sent": 2, "duplicates": 1}
    queue.produce([second, letter(queue, 0, "recreated")], "dlq.twice")
    assert redrive(queue) == {"sent": 1, "duplicates": 1}
    queue.shell.run("topics delete dlq.twice")
    queue.shell.run("queues configure twice --dead-letter-topic dlq.twice")
    queue.produce([letter(queue, 9, "z")], "dlq.twice")
    assert redrive(queue) == {"sent": 1}
    assert queue.take(4) == ["a", "a", "recreated", "z"]


def test_a_dead_letter_without_a_copy_is_not_read_from_a_recreated_topic(address):
    queue = Queue(address, "reborn").create(HEADERS_ONLY)
    queue.shell.run("produce reborn old old")
    queue.reject(2)
    queue.expect(dead=2)
    for line in ("topics delete reborn", "topics create reborn --partitions 1", "produce reborn failed accepted"):
        queue.shell.run(line)
    queue.reject(1)
    queue.expect(dead=1)
    assert "earlier topic named reborn" in queue.shell.run("queues redrive reborn", 1).stderr
    assert [record["value"] for record in queue.records()] == ["failed", "accepted", "failed"]


def test_kafkas_dead_letters_do_not_stand_for_the_records_of_a_recreated_topic(address):
    queue, kafkas = Queue(address, "imported").create(), {"vltava.copied": "false"}
    queue.shell.run("configs set group imported vltava.redrive.trust.offsets=false")
    queue.produce([letter(queue, 0, "copy", **kafkas), *[letter(queue, 1, None, **kafkas)] * 2], "dlq.imported")
    queue.shell.run("produce imported new new")
    assert "0:1: Apache Kafka wrote it with only an offset" in queue.shell.run("queues redrive imported", 1).stderr
    assert values(queue) == ["new", "new", "copy"]
    queue.produce([letter(queue, 0, "copy", **kafkas)], "dlq.imported")
    assert redrive(queue, code=1) == {"sent": 1, "failed": 2}, "each may name another record"


def test_the_offsets_of_kafkas_dead_letters_are_trusted_by_default(address):
    queue, now = Queue(address, "ahead").create(), int(time.time() * 1000)
    queue.produce([{"value": "early", "timestamp": now + 10_000}], "ahead")
    dead = letter(queue, 0, None, **{"vltava.copied": "false"})
    queue.produce([dead | {"timestamp": now + delay} for delay in (0, 15_000)], "dlq.ahead")
    assert "such as 0:0, name only an offset" in queue.shell.run("queues redrive ahead --dry-run").stderr
    assert redrive(queue) == {"sent": 1, "duplicates": 1}


@pytest.mark.long
@pytest.mark.parametrize(("name", "copy"), [("offset", None), ("content", "job")])
def test_kafkas_dead_letter_is_no_duplicate_of_one_from_an_earlier_topic(address, name, copy):
    queue = Queue(address, name).create()
    dead = letter(queue, 0, copy, **{"vltava.copied": "false"})
    for _ in range(2):
        queue.shell.run(f"produce {name} job")
        for expected in ("sent", "duplicates", "duplicates"):
            queue.produce([dead], f"dlq.{name}")
            assert redrive(queue, f"--allow-topic {name}") == {expected: 1}
        assert values(queue) == ["job", "job"]
        queue.shell.run(f"topics delete {name}")
        queue.shell.run(f"topics create {name} --partitions 1")


@pytest.mark.long
def test_a_duplicate_of_kafkas_dead_letter_is_named_unless_its_topic_is_gone(address):
    queue = Queue(address, "refilled").create()
    queue.shell.run("produce refilled job")
    dead, beyond = (letter(queue, offset, None, **{"vltava.copied": "false"}) for offset in (0, 1))
    queue.produce([letter(queue, 9, "own"), beyond, dead, dead], "dlq.refilled")
    assert redrive(queue, "--from 1 --until 3 --skip-failed") == {"skipped": 1, "sent": 1}
    assert redrive(queue, "--until 1") == {"sent": 1}
    assert "0:3 is not sent, because an earlier one names offset 0" in queue.shell.run("queues redrive refilled").stderr
    queue.shell.run("topics delete refilled")
    queue.produce([dead], "dlq.refilled")
    assert redrive(queue, code=1) == {"failed": 1}


@pytest.mark.long
def test_kafkas_dead_letters_of_an_earlier_topic_are_still_duplicates_of_each_other(address):
    queue = Queue(address, "behind").create()
    first, last = (letter(queue, offset, "job", **{"vltava.copied": "false"}) for offset in (0, 1))
    queue.produce([first, first, last, letter(queue, 0, None, topic="x" * 40_000, **{"vltava.copied": "false"})],
                  "dlq.behind")
    assert redrive(queue, "--from 2 --skip 0:3") == {"sent": 1, "skipped": 1}
    queue.shell.run("topics delete behind")
    queue.shell.run("topics create behind --partitions 1")
    assert redrive(queue, "--allow-topic behind --until 1") == {"sent": 1}
    assert redrive(queue, "--allow-topic behind") == {"duplicates": 1}


@pytest.mark.long
def test_what_cannot_be_sent_is_named(address):
    queue = Queue(address, "gone").create()
    queue.produce([letter(queue, 7, None, **{"vltava.copied": "false"}), letter(queue, 1, "b", topic="absent"),
                   letter(queue, "x", "c"), letter(queue, 3, "d")], "dlq.gone")
    said = queue.shell.run("queues redrive gone", 1).stderr
    for cause in ("0:0: it has no copy, and gone-0 no longer has offset 7", "0:1: absent-0", "0:2: its headers"):
        assert cause in said
    assert redrive(queue, code=1) == {"failed": 3}
    assert redrive(queue, "--skip-failed") == {"skipped": 3}
    assert redrive(queue) == {}

    queue.shell.run("configs set topic gone max.message.bytes=200 --allow-destructive")
    queue.produce([letter(queue, 4, "e"), letter(queue, 5, bytes(range(256))), letter(queue, 6, "g")], "dlq.gone")
    assert "add --skip 0:5" in queue.shell.run("queues redrive gone", 1).stderr
    warnings = queue.shell.run("queues redrive gone --dry-run --skip 0:5 --skip 0:99").stderr
    assert "cannot skip 0:99" in warnings and "cannot skip 0:5" not in warnings
    assert redrive(queue, "--skip 0:5") == {"sent": 2, "skipped": 1}
    assert queue.take(3) == ["d", "e", "g"]


def values(queue):
    return [record["value"] for record in queue.records()]


@pytest.mark.long
def test_only_the_queues_topics_are_read_and_written(address):
    queue, other = Queue(address, "own").create(), Queue(address, "foreign").create()
    other.shell.run("produce foreign secret")
    queue.produce([letter(queue, 0, "a"), letter(queue, 1, "b", topic="foreign"), letter(queue, 2, "c"),
                   letter(queue, 0, None, topic="foreign", **{"vltava.copied": "false"})], "dlq.own")
    assert "0:1: own does not read foreign" in queue.shell.run("queues redrive own", 1).stderr
    assert redrive(queue, "--to own --from 3", 1) == {"failed": 1}
    assert (values(queue), values(other)) == (["a", "c"], ["secret"])
    assert redrive(queue, "--allow-topic foreign") == {"sent": 2}
    assert values(other) == ["secret", "b", "secret"]


@pytest.mark.long
def test_a_compacted_topic_gets_old_values_only_on_request(address):
    queue, other = Queue(address, "table").create(), Queue(address, "retries").create()
    queue.shell.run("configs set topic table cleanup.policy=compact,delete --allow-destructive")
    queue.produce([letter(queue, offset, "old") | {"key": "k"} for offset in range(2)], "dlq.table")
    for options, cause in [("--dry-run", "is compacted"), ("", "is compacted"), ("--to table", "is compacted"),
                           ("--to absent", "does not exist"), ("--to dlq.table", "belongs to the redrive")]:
        assert cause in queue.shell.run(f"queues redrive table {options}", 1).stderr
    assert redrive(queue, "--to retries --until 1") == {"sent": 1}
    assert (values(queue), [(it["key"], it["value"]) for it in other.records()]) == ([], [("k", "old")])
    assert redrive(queue, "--allow-compacted") == {"sent": 1}


@pytest.mark.long
def test_destinations_are_checked_for_a_user_who_may_describe_neither_the_queue_nor_their_configs(tmp_path):
    settings = {"authorizer_class_name": AUTHORIZER, "allow_everyone_if_no_acl_found": "true"}
    with running(Cluster(tmp_path, 3, **SMALL, **settings, **REPLICATED)) as cluster:
        queue, other = Queue(cluster.bootstrap, "jobs").create(), Queue(cluster.bootstrap, "foreign").create()
        table = Queue(cluster.bootstrap, "table").create()
        table.shell.run("configs set topic table cleanup.policy=compact")
        other.shell.run("topics create listed --partitions 1")
        other.shell.run("produce foreign pay")
        queue.shell.run("produce jobs referenced")
        reference = {"vltava.copied": "false"}
        queue.produce([letter(queue, 0, "forged", topic="foreign"), letter(queue, 0, "pay", topic="foreign"),
                       letter(queue, 0, None, topic="foreign", **reference), letter(queue, 0, "x", topic="hidden"),
                       letter(queue, 0, None, **reference), letter(queue, 7, "expired") | {"key": "k"}], "dlq.jobs")
        table.produce([letter(table, 0, "old") | {"key": "k"}], "dlq.table")
        for rule in ("User:ANONYMOUS --operation Read --operation Write --topic jobs --topic foreign --topic table",
                     "User:ANONYMOUS --operation DescribeConfigs --group jobs --group table",
                     "User:ANONYMOUS --operation Describe --topic listed",
                     "User:other --operation Read --topic hidden"):
            queue.tools.run(f"kafka-acls --add --allow-principal {rule}")
        for shell in (Shell(f"127.0.0.1:{broker.port}") for broker in cluster.brokers):
            wait_for("the ACLs", lambda shell=shell: "AUTHORIZATION" in shell.run("offsets hidden", 1).stderr)

        said = queue.shell.run("queues redrive jobs", 1).stderr
        assert said.count("jobs does not read foreign") == 3 and "0:3: the user lacks Read and Write on hidden" in said
        assert (values(queue), values(other)) == (["referenced", "referenced", "expired"], ["pay"])
        for options in ("", "--to table"):
            assert "table is compacted, so" in table.shell.run(f"queues redrive table {options}", 1).stderr
        assert values(table) == []
        assert redrive(table, "--to jobs") == {"sent": 1}

        # The brokers answer no question about a topic that the user may only describe.
        table.produce([letter(table, 0, "y", topic="listed")], "dlq.table")
        assert "give the user Describe on the group" in table.shell.run("queues redrive table", 1).stderr
        assert "give the user DescribeConfigs on" in table.shell.run("queues redrive table --to listed", 1).stderr


@pytest.mark.long
def test_ranges_in_any_order_send_each_record_once_at_their_rate(address):
    queue, start = Queue(address, "ranges").create(), int(time.time()) - 100
    queue.produce([letter(queue, it, str(it)) | {"timestamp": (start + it) * 1000} for it in range(12)], "dlq.ranges")
    assert "before --from" in queue.shell.run("queues redrive ranges --from 5 --until 2", 1).stderr
    assert f"is written @{start}" in queue.shell.run(f"queues redrive ranges --until {start}", 1).stderr
    assert redrive(queue, "--from now") == {}
    assert redrive(queue, f"--from @{start + 8} --until @{start + 10}") == {"sent": 2}
    assert redrive(queue, "--from 2 --until 4") == redrive(queue, "--from 3 --until 6") == {"sent": 2}
    # The command of release 0.1.2 writes its position without any header.
    position = [it for it in Queue(address, "dlq.ranges.redrive").records() if it["key"].endswith(":0")][-1]
    queue.produce([{"key": position["key"], "value": position["value"]}], "dlq.ranges.redrive")
    began = time.monotonic()
    assert redrive(queue, "--rate 4") == {"sent": 6}
    assert time.monotonic() - began >= 5 / 4
    assert redrive(queue) == {}
    assert list(map(int, values(queue))) == [8, 9, 2, 3, 4, 5, 0, 1, 6, 7, 10, 11]


@pytest.mark.long
def test_interrupted_and_fenced_runs_send_each_record_once(address):
    queue, count = Queue(address, "many").create(), 30_000
    queue.produce([letter(queue, offset, str(offset)) for offset in range(count)], "dlq.many")

    def end():
        return int(queue.tools.run("kafka-get-offsets --topic many").stdout.split(":")[-1])

    for number in (signal.SIGKILL, signal.SIGINT, signal.SIGKILL, signal.SIGSTOP):
        goal = end() + 3000
        with queue.shell.background("queues redrive many") as run:
            wait_for("some commits", lambda goal=goal, run=run: run.poll() is not None or end() > goal, 60)
            run.send_signal(number)
            if number == signal.SIGSTOP:
                assert redrive(queue).get("sent", 0) < count - 3000
                run.send_signal(signal.SIGCONT)
            print(run.communicate(timeout=DEADLINE))
    assert redrive(queue) == {}
    assert [int(record["value"]) for record in queue.records()] == list(range(count))
