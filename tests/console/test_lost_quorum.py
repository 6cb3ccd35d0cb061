"""Every page says when the quorum is lost."""

import pytest
from playwright.sync_api import expect

from console.pages import visit, wait_healthy
from harness.processes import REPLICATED, kill_together
from harness.topics import create_topic

ROUTES = ["findings", "topics", "topic?name=orders", "groups", "queues", "transactions", "security", "connect", ""]


@pytest.mark.long
def test_every_page_says_that_it_is_stale(page, new_cluster):
    cluster = new_cluster(3, **REPLICATED).start()
    create_topic(cluster, "orders")
    watcher = cluster.broker(cluster.controller())
    visit(page, watcher)
    wait_healthy(page, watcher)
    kill_together(cluster.others(watcher))

    banner = page.locator(".banner")
    expect(banner).to_contain_text("The metadata quorum is lost")
    page.reload()
    for route in ROUTES:
        visit(page, watcher, route)
        expect(banner).to_contain_text("What this page shows is stale")
        expect(page.locator(".health")).to_have_text("Quorum lost")
    expect(page.locator(".tile").filter(has_text="Offline")).to_contain_text("unknown")
    expect(page.get_by_text("Up", exact=True)).to_have_count(0)

    cluster.others(watcher)[0].start()
    expect(banner).to_have_count(0)
    expect(page.locator(".tile").filter(has_text="Brokers")).to_contain_text("2 of 3")
