"""The page of clients."""

import pytest
from playwright.sync_api import expect

from console.pages import row, visit
from harness import wire
from harness.topics import create_topic, produce


@pytest.mark.long
def test_clients_fit_the_window_and_their_ids_stay_text(page, cluster, broker):
    create_topic(cluster, "invoices")
    produce(cluster, "invoices", [{"value": b"x" * 1000}] * 3, client_id="billing-service-producer-1")
    with wire.Connection(broker.port, client_id="<img src=x onerror=alert(1)>") as connection:
        wire.metadata(connection, ["_missing"])
    visit(page, broker, "clients")
    expect(row(page, "<img src=x onerror=alert(1)>").filter(has_text="UNKNOWN_TOPIC_OR_PARTITION")).to_be_visible()
    assert page.locator(".scroll").evaluate("table => table.scrollWidth <= table.clientWidth")
    page.get_by_role("link", name="invoices").click()
    expect(row(page, "<img")).to_have_count(0)
    expect(row(page, "billing-service-producer-1").first).to_contain_text("confluent-kafka-python")
