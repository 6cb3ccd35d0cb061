"""The manual's commands name the cause of each staged incident, and a healthy cluster gives no warning."""

import re
import time
from contextlib import ExitStack

import pytest
from confluent_kafka import Producer

from harness import doctor
from harness.commands import run_vltava
from harness.incidents import Site, assigned, staged
from harness.processes import REPLICATED, wait_for

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

#: The site, the command, and what one line of its output must say.
ANSWERS = {
    "killed_broker": ("shop", "events --broker 2", r"broker-fenced.*broker 2"),
    "slow_processing": ("shop", "doctor", r"billing keeps rebalancing.*billing-2.*max\.poll\.interval\.ms"),
    "frozen_member": ("shop", "groups describe search", r"indexer-7.*session timeout"),
    "stuck_member": ("shop", "groups describe shipping", r"shipper-a.*has yet to rejoin"),
    "different_assignors": ("shop", "groups describe mailer", r"mailer-new.*cooperative-sticky.*range"),
    "shared_instance_id": ("shop", "groups describe warehouse", r"pod-a.*warehouse-0.*FENCED_INSTANCE_ID"),
    "producer_per_record": ("shop", "doctor", r"webhook.*producer"),
    "forgotten_quota": ("shop", "events --kind client", r"exporter.*throttled"),
    "large_records": ("shop", "doctor", r"uploader.*MESSAGE_TOO_LARGE"),
    "slow_transaction": ("shop", "events --topic ledger", r"ledger-tx.*transaction\.timeout\.ms"),
    "short_retention": ("bank", "events --topic orders", r"User:bob.*604800000.* -> 86400"),
    "deleted_topic": ("bank", "events --topic customers", r"User:alice at 127\.0\.0\.1.*delete topic customers"),
    "wrong_password": ("bank", "doctor", r"alice.*wrong password"),
    "missing_acl_now": ("bank", "doctor", r"pricing.*denied by ACLs: WRITE"),
    "missing_acl": ("bank", "events --topic prices", r"User:bob.*denied WRITE"),
    "wrong_advertised_port": ("laptop", "doctor", r"broker 1 .*advertised address"),
}


@pytest.fixture(scope="class")
def sites(tmp_path_factory):
    with staged(tmp_path_factory.mktemp("incidents")) as sites:
        yield sites


class TestIncidents:
    @pytest.mark.parametrize(("site", "command", "cause"), ANSWERS.values(), ids=ANSWERS)
    def test_one_command_names_the_cause(self, sites, site, command, cause):
        def is_named():
            done = run_vltava(*command.split(), *sites[site].options(), code=None)
            return re.search(cause, done.stdout + done.stderr)

        wait_for(f"`{command}` to say {cause}", is_named, timeout=300, interval=3)


def test_a_healthy_busy_cluster_gives_no_warning(make_cluster):
    cluster = make_cluster(**REPLICATED)
    logged_at_start = [len(broker.log_text()) for broker in cluster.brokers]
    with ExitStack() as cleanup:
        site = Site(cluster, cleanup)
        site.run("topics create orders --partitions 30")
        for number in range(5):
            site.write("orders", f"writer-{number}", 100_000, enable_idempotence=True)
        site.write("created-on-first-use", "newcomer")
        transactions = Producer(site.settings("accountant", transactional_id="books"))
        transactions.init_transactions(90)

        def transact():
            transactions.begin_transaction()
            transactions.produce("orders", b"x")
            transactions.commit_transaction(90)

        site.repeat(transact, 0.1)
        # Instances are added one by one, and console consumers come and go.
        for number in range(4):
            for protocol in ("classic", "consumer"):
                site.read(site.join(protocol, "orders", f"reader-{number}", group_protocol=protocol))
            with ExitStack() as visit:
                assigned(Site(cluster, visit).join(f"console-{number}", "orders", "console"))
            time.sleep(15)
            assert [line for line in doctor.findings(cluster.bootstrap) if re.search(doctor.ANY_FAULT, line)] == []

        logs = [broker.log_text()[start:] for broker, start in zip(cluster.brokers, logged_at_start, strict=True)]
        assert any("group-rebalanced" in log for log in logs)
        assert [line for log in logs for line in log.splitlines() if re.search(r" (WARN|ERROR) ", line)] == []
