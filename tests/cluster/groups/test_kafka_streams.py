"""Kafka Streams with `exactly_once_v2` counts every record once while its instances and brokers are killed."""

from contextlib import ExitStack, closing

import pytest

from harness.processes import REPLICATED, wait_for
from harness.running_totals import PARTITIONS, Instance, Ledger
from harness.topics import create_topic

#: The topic whose leader is killed, and the index of the instance that is killed with it.
KILLS = [("__transaction_state", 1), ("totals", 0), ("__consumer_offsets", None), ("payments", None),
         ("__transaction_state", None)]


@pytest.mark.long
@pytest.mark.parametrize("kills", [1, len(KILLS)])
def test_totals_are_exact_while_instances_coordinators_and_leaders_are_killed(make_cluster, tmp_path, report, kills):
    # With one partition each, the leaders of the internal topics are the coordinators.
    cluster = make_cluster(transaction_state_log_num_partitions="1", offsets_topic_num_partitions="1", **REPLICATED)
    for topic in ("payments", "totals"):
        create_topic(cluster, topic, PARTITIONS)
    with closing(Ledger(cluster.bootstrap)) as ledger, ExitStack() as cleanup:
        instances = [Instance(cluster.bootstrap, tmp_path / name) for name in ("first", "second")]
        for instance in instances:
            cleanup.callback(instance.kill)

        def pay_until(what, condition):
            def step():
                ledger.pay()
                are_running = [instance.is_running() for instance in instances]
                return condition() and all(are_running)

            wait_for(what, step, timeout=180)

        def make_progress(when):
            target = ledger.payments + 100
            pay_until(f"new totals {when}", lambda: ledger.has_counted(target))

        make_progress("at the start")
        for topic, index in KILLS[:kills]:
            broker = cluster.leader(topic)
            broker.kill()
            if index is not None:
                instances[index].kill()
                instances[index].start()
            make_progress(f"without the leader of {topic}")
            broker.start()
            pay_until("the restarted broker", lambda broker=broker: broker.get("/readyz")[0] == 200)
            make_progress("after the restart")
        wait_for("the final totals", lambda: ledger.has_counted(ledger.payments), timeout=120)
        assert sum(ledger.totals.values()) == ledger.payments * (ledger.payments + 1) // 2
        report(f"{ledger.payments} payments counted exactly once")
