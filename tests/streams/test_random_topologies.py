"""Seeded topologies give the test driver's final results on a cluster: as a backlog and live, and across restarts.

`crates/streams/tests/programs/pipelines.rs` builds a topology from the steps that are drawn here. The input is in
event-time order, so no record may be late.
"""

import json
import random
import shutil
import signal
import subprocess
import time
from collections import Counter

import pytest
from conftest import SMALL, Topics
from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness.examples import example_command
from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, Cluster, wait_for

IDS = 24
INTERVAL_MS = 100
# Live input is written in rounds. Within one, partitions are not in order with each other, which the grace covers.
ROUND = 20
# A third of the ids have no events in each phase. Their table entries change in its middle.
PHASE = 100
START_MS = (int(time.time()) // 3600 - 2) * 3_600_000
EXITED = 9


class Plan:
    """The steps of a topology, and its topics. Their names begin with `name`."""

    def __init__(self, name):
        self.name, self.steps = name, []
        self.topics = {"stream": [], "table": [], "through": [], "result": []}

    def topic(self, kind):
        self.topics[kind].append(f"{self.name}-{kind}-{len(self.topics[kind])}")
        return self.topics[kind][-1]

    def add(self, step, **fields):
        if step in ("records", "totals", "windows", "sessions", "timers"):
            fields["to"] = self.topic("result")
        self.steps.append({"step": step, **fields})

    def settings(self):
        return {"application.id": self.name, "plan": json.dumps(self.steps),
                "errors.dead.letter.queue.topic.name": f"{self.name}-dead"}

    def outputs(self):
        return [*self.topics["result"], f"{self.name}-dead"]

    def final(self, topic, pairs):
        """Only the last total of a key is independent of the order of its records."""
        is_table = any(step["step"] == "totals" and step["to"] == topic for step in self.steps)
        return dict(pairs) if is_table else Counter(map(tuple, pairs))


def draw_plan(name, rng):
    plan = Plan(name)

    def transform(count):
        for step in rng.choices(["filter", "map", "repeat", "reject", "key_by", "repartition", "through", "lookup"],
                                weights=[1, 1, 1, 1, 2, 1, 1, 3], k=count):
            if step in ("key_by", "lookup", "repartition", "through") and rng.random() < 0.8:
                plan.add("key_by", second=rng.random() < 0.5)
            if step == "lookup":
                plan.add(step, tables=[plan.topic("table") for _ in range(rng.randint(1, 2))],
                         is_left=rng.random() < 0.5)
            elif step == "through":
                plan.add(step, topic=plan.topic("through"))
            elif step != "key_by":
                plan.add(step)

    plan.add("source", topic=plan.topic("stream"))
    transform(rng.randint(1, 3))
    if rng.random() < 0.6:
        plan.add("source", topic=plan.topic("stream"))
        transform(rng.randint(0, 2))
        plan.add(rng.choice(["merge", "join"]))
        transform(rng.randint(0, 2))
    if rng.random() < 0.3:
        # A loop: the sub-topology reads a repartition topic that it writes.
        plan.add("copy")
        plan.add("key_by", second=True)
        plan.add("repartition")
        plan.add(rng.choice(["merge", "join"]))
    if rng.random() < 0.7:
        plan.add("key_by", second=rng.random() < 0.5)
    size = rng.choice([10, 30])
    plan.add("windows", size=size, advance=size // rng.choice([1, 2]))
    for step in rng.sample(["records", "totals", "sessions", "timers"], 2):
        plan.add(step)
    return plan


def draw_input(plan, rng, count):
    """Rounds of `(topic, key, value, time)`. The last closes the windows of every key."""
    def event(topic, first, second, amount, index):
        value = None if amount is None else json.dumps([first, second, amount], separators=(",", ":"))
        return topic, str(first), value, START_MS + index * INTERVAL_MS

    def entries(ids, index, deletions):
        return [event(table, key, key, None if rng.random() < deletions else rng.randrange(1, 1000), index)
                for table in plan.topics["table"] for key in ids]

    rounds = [entries(range(IDS), -PHASE, 0.2)]
    for start in range(0, count, ROUND):
        active = [key for key in range(IDS) if key % 3 != start // PHASE % 3]
        rounds.append(entries(set(range(IDS)) - set(active), start, 0.2) if start % PHASE == 2 * ROUND else [])
        rounds[-1] += [event(rng.choice(plan.topics["stream"]), *rng.choices(active, k=2), rng.randrange(1, 1000),
                             index) for index in range(start, start + ROUND)]
    ends = [event(topic, key, key, 0, count + 20 * PHASE) for topic in plan.topics["stream"] for key in range(IDS)]
    return [*rounds, entries(range(IDS), count + 10 * PHASE, 0), ends]


def results_in_driver(plan, rounds):
    settings = {"workload": "pipeline-in-driver", "outputs": ",".join(plan.outputs()), **plan.settings()}
    printed = subprocess.check_output(example_command("workloads", settings), text=True, timeout=300,
                                      input=json.dumps([event for events in rounds for event in events]))
    return {topic: plan.final(topic, pairs) for topic, pairs in json.loads(printed).items()}


def results(topics, plan, topic):
    return plan.final(topic, [(record.key().decode(), record.value().decode()) for record in topics.read(topic)])


class Run:
    """One instance of a plan, which is started again when it has exited."""

    def __init__(self, topics, start, plan, exits, **settings):
        self.topics, self.start, self.plan, self.exits, self.settings = topics, start, plan, exits, settings
        self.programs = []
        self.restart()

    def restart(self):
        # A static member replaces its predecessor without waiting for the session timeout.
        exit_after = {"exit.after": self.exits.pop()} if self.exits else {}
        settings = {"group_instance_id": "only", **self.plan.settings(), **self.settings, **exit_after}
        self.programs.append(self.start("workloads", workload="pipeline", **settings))

    def supervise(self):
        if self.programs[-1].process.poll() == EXITED:
            self.restart()
        elif self.programs[-1].process.returncode is not None:
            self.programs[-1].assert_running()

    def wait_until_processed(self):
        """The offsets are read before the ends, and a commit includes the output, so no record can be in between."""
        def is_processed():
            self.supervise()
            committed = self.topics.committed(self.plan.name)
            inputs = [*self.plan.topics["stream"], *self.plan.topics["table"], *self.plan.topics["through"]]
            inputs += [name for name in self.topics.names()
                       if name.startswith(f"{self.plan.name}-") and name.endswith("-repartition")]
            partitions = {TopicPartition(name, index): OffsetSpec.latest() for name in inputs for index in range(4)}
            ends = Counter()
            for partition, listed in self.topics.admin.list_offsets(partitions).items():
                if listed.exception(60):
                    return False
                ends[partition.topic] += listed.result().offset
            return ends == Counter(committed)

        wait_for("all input to be processed", is_processed, timeout=300, interval=0.1)


def check(topics, start, tmp_path, plan, rng, records, is_live, is_exactly_once, restarts, **overrides):
    print(plan.steps)
    rounds = draw_input(plan, rng, records)
    topics.create(*(name for names in plan.topics.values() for name in names), f"{plan.name}-dead", partitions=4)

    def write(events):
        for topic in dict.fromkeys(event[0] for event in events):
            topics.write(topic, [{"key": key, "value": value, "timestamp": timestamp}
                                 for name, key, value, timestamp in events if name == topic])

    if not is_live:
        write([event for events in rounds for event in events])
    # At least once, a kill repeats records. Such an instance is stopped instead, and loses its local state.
    exits = [rng.randrange(records // 8, records // 3) for _ in range(restarts * is_exactly_once)]
    settings = {"bootstrap_servers": topics.cluster.bootstrap, "state_dir": tmp_path / "state",
                "commit_interval_ms": 20,
                "processing_guarantee": "exactly_once_v2" if is_exactly_once else "at_least_once", **overrides}
    run = Run(topics, start, plan, exits, **settings)
    if is_live or (restarts and not is_exactly_once):
        write(rounds[0] if is_live else [])
        wait_for("the first commit", lambda: run.supervise() or topics.committed(plan.name), timeout=120, interval=0.02)
    half = len(rounds) // 2
    for index, events in enumerate(rounds[1:]):
        write(events if is_live else [])
        run.supervise()
        if index == half and restarts and not is_exactly_once:
            run.programs[-1].stop()
            shutil.rmtree(tmp_path / "state")
            run.restart()
    run.wait_until_processed()
    run.programs[-1].stop()

    assert len(run.programs) == 1 + (restarts if is_exactly_once else min(restarts, 1))
    assert not any("grace period" in program.log.read_text() for program in run.programs)
    for topic, expected in results_in_driver(plan, rounds).items():
        assert len(expected) > 10 or topic.endswith("-dead")
        assert results(topics, plan, topic) == expected, topic


@pytest.fixture(scope="module")
def three_brokers(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("three"), 3, **SMALL, **REPLICATED, **SHORT_REBALANCE_DELAY)
    try:
        yield Topics(cluster.start())
    finally:
        cluster.destroy()


@pytest.mark.long
@pytest.mark.parametrize("is_exactly_once", [False, True])
@pytest.mark.parametrize("records", [4_000, 30_000])
def test_an_ordered_backlog_is_not_late_after_two_repartitions(topics, start, tmp_path, records, is_exactly_once):
    plan = Plan(f"backlog-{records}-{is_exactly_once}")
    plan.add("source", topic=plan.topic("stream"))
    plan.add("key_by", second=True)
    plan.add("lookup", tables=[plan.topic("table")], is_left=True)
    plan.add("key_by", second=False)
    plan.add("windows", size=60, advance=60)
    # Full batches are sent at once and the last of each partition lingers, so the partitions fall behind each other.
    check(topics, start, tmp_path, plan, random.Random(0), records, is_live=False, is_exactly_once=is_exactly_once,
          restarts=0, batch_size=4096, linger_ms=500, commit_interval_ms=500)


@pytest.mark.long(except_ids=["exactly_once_v2"])
@pytest.mark.parametrize("guarantee", ["exactly_once_v2", "at_least_once"])
def test_a_backlog_is_not_late_when_one_instance_is_ahead_of_another(topics, start, tmp_path, guarantee):
    plan = Plan(f"ahead-{guarantee}")
    plan.add("source", topic=plan.topic("stream"))
    plan.add("key_by", second=True)
    plan.add("windows", size=10, advance=10)
    plan.add("sessions")
    rounds = draw_input(plan, random.Random(0), 2_000)
    [stream] = plan.topics["stream"]
    topics.create(stream, *plan.outputs(), partitions=4)
    fast, slow = (Run(topics, start, plan, [], state_dir=tmp_path / name, group_instance_id=name,
                      heartbeat_interval_ms=100, processing_guarantee=guarantee) for name in ("fast", "slow"))

    def is_shared():
        [group] = topics.admin.describe_consumer_groups([plan.name]).values()
        return [len(member.assignment.topic_partitions) for member in group.result(60).members] == [6, 6]

    wait_for("both instances", is_shared, timeout=120)
    wait_for("the first commits", lambda: len(topics.cluster.committed(plan.name)) == 12, timeout=120)
    for run in (fast, slow):
        run.programs[0].process.send_signal(signal.SIGSTOP)
    topics.write(stream, [{"key": key, "value": value, "timestamp": timestamp}
                          for events in rounds for _, key, value, timestamp in events])
    fast.programs[0].process.send_signal(signal.SIGCONT)
    wait_for("a head start", lambda: topics.committed(plan.name)[stream] > 400, timeout=120)
    slow.programs[0].process.send_signal(signal.SIGCONT)

    expected = results_in_driver(plan, rounds)
    fast.wait_until_processed()
    assert not any("grace period" in run.programs[0].log.read_text() for run in (fast, slow))
    wait_for("the results", lambda: {topic: results(topics, plan, topic) for topic in expected} == expected, 120)


@pytest.mark.long(except_ids=["0"])
@pytest.mark.parametrize("seed", range(48))
def test_a_random_topology_gives_the_results_of_the_test_driver(topics, start, tmp_path, request, seed):
    """Every four seeds cover both guarantees, as a backlog and live. The seeds from 24 run on three brokers."""
    rng = random.Random(seed)
    if seed >= 24:
        topics = request.getfixturevalue("three_brokers")
    check(topics, start, tmp_path, draw_plan(f"seed{seed}", rng), rng, records=1_600, is_live=seed % 2 == 1,
          is_exactly_once=seed % 4 < 2, restarts=2, max_poll_records=rng.choice([50, 200, 1000]))
