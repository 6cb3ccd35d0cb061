"""Exactly-once totals on three brokers, while instances are killed, wiped and frozen."""

import json
import shutil
import signal
from collections import Counter

import pytest
from conftest import SMALL, Topics

from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, Cluster, wait_for

ACCOUNTS = 4000
PARTITIONS = 4


@pytest.fixture
def topics(tmp_path):
    cluster = Cluster(tmp_path / "cluster", 3, **SMALL, **REPLICATED, **SHORT_REBALANCE_DELAY)
    try:
        yield Topics(cluster.start())
    finally:
        cluster.destroy()


def test_totals_are_exact_while_instances_and_a_broker_fail(topics, start, tmp_path):
    topics.create("payments", "totals", partitions=PARTITIONS)
    payments = []

    def pay(count=100):
        """Amounts are distinct, so each step of a total identifies its payment."""
        new = [(f"account-{amount * 7919 % ACCOUNTS}", amount) for amount in range(len(payments) + 1,
                                                                                   len(payments) + count + 1)]
        payments.extend(new)
        topics.write("payments", [{"value": f"{account}:{amount}", "partition": amount % PARTITIONS}
                                  for account, amount in new])

    def start_instance(name):
        return start("workloads", workload="totals", application_id="bank", state_dir=tmp_path / name,
                     processing_guarantee="exactly_once_v2", memory_budget_bytes=1 << 20, session_timeout_ms=4000,
                     heartbeat_interval_ms=200, transaction_timeout_ms=5000)

    def metrics(instance):
        return json.loads(instance.ask(""))

    def pay_until_assigned(instances):
        """Each of the two sub-topologies has a task for each partition."""
        def is_assigned():
            pay()
            states = [(each["state"], each["tasks"]) for each in map(metrics, instances)]
            return states == [("Running", 2 * PARTITIONS // len(instances))] * len(instances)

        wait_for(f"{len(instances)} running instances", is_assigned, timeout=180, interval=0.2)

    def wait_for_totals(instances):
        def is_complete():
            for instance in instances:
                instance.assert_running()
            return len(topics.read("totals")) >= len(payments)

        wait_for("all totals", is_complete, timeout=180, interval=0.3)

    first, second = start_instance("first"), start_instance("second")
    pay_until_assigned([first, second])
    pay(ACCOUNTS)
    wait_for_totals([first, second])

    pay(2000)
    second.kill()
    shutil.rmtree(tmp_path / "second")
    pay_until_assigned([first])
    second = start_instance("second")
    pay_until_assigned([first, second])
    assert metrics(second)["restored"] >= ACCOUNTS // 3

    # A frozen instance wakes up with stale state and an aborted transaction.
    pay(2000)
    first.process.send_signal(signal.SIGSTOP)
    pay_until_assigned([second])
    first.process.send_signal(signal.SIGCONT)
    pay_until_assigned([first, second])

    # The transaction coordinator dies together with an instance, which restarts on its state file.
    pay(2000)
    topics.cluster.leader("__transaction_state").kill()
    first.kill()
    first = start_instance("first")
    pay_until_assigned([first, second])
    wait_for_totals([first, second])

    totals, steps = Counter(), []
    for record in topics.read("totals"):
        account, total = record.key().decode(), int(record.value())
        steps.append((account, total - totals[account]))
        totals[account] = total
    assert sorted(steps) == sorted(payments)

    pay_until_assigned([first, second])
    wait_for_totals([first, second])
    for account in ("account-1", "account-2", "account-3"):
        answers = sorted((json.loads(instance.ask(account)) for instance in (first, second)), key=str)
        assert answers[0] == sum(amount for name, amount in payments if name == account)
        assert "which is not assigned to this instance" in answers[1]
    for instance in (first, second):
        assert metrics(instance)["cached"] < 1 << 19
        instance.stop()
