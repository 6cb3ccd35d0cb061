"""The programs of the page on transactions give each order one invoice, although they are killed."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from harness.kafka import java_command
from harness.topics import consume, create_topic, produce

PAGE = (Path(__file__).resolve().parents[2] / "docs/develop/transactions.md").read_text()
ORDERS_PER_RUN = 3000


@pytest.mark.long
@pytest.mark.parametrize("language", ["java", "python"])
def test_each_order_gets_one_invoice(language, make_cluster, tmp_path):
    cluster = make_cluster(1)
    create_topic(cluster, "orders", 2)
    create_topic(cluster, "invoices")
    [source] = re.findall(rf"^```{language}\n(.*?)^```", PAGE, re.M | re.S)
    file = tmp_path / f"Billing.{language}"
    file.write_text(source.replace("localhost:9092", cluster.bootstrap))
    command = java_command(str(file)) if language == "java" else [sys.executable, file]
    expected = []
    for run in range(3):
        orders = [b"%d" % (run * ORDERS_PER_RUN + number) for number in range(ORDERS_PER_RUN)]
        produce(cluster, "orders", [{"key": order, "value": order} for order in orders])
        # The first two runs are killed once they have committed one of their orders.
        awaited = len(expected) + (ORDERS_PER_RUN if run == 2 else 1)
        expected += [b"invoice for " + order for order in orders]
        with subprocess.Popen(command) as program:
            try:
                invoices = consume(cluster, "invoices", awaited)
            finally:
                program.kill()
    assert sorted(invoice.value() for invoice in invoices) == sorted(expected)
