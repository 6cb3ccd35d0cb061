"""The timeline of events."""

import pytest
from playwright.sync_api import expect

from console.pages import visit
from harness import wire


@pytest.mark.long
def test_a_topic_links_to_its_events_in_which_a_client_id_stays_text(page, broker):
    with wire.Connection(broker.port, client_id="<img src=x onerror=alert(1)>") as connection:
        wire.metadata(connection, ["eventful"], create=True)
    visit(page, broker, "topic?name=eventful")
    page.get_by_role("main").get_by_role("link", name="Events").click()
    expect(page.get_by_text("<img src=x onerror=alert(1)>): automatically create topic eventful")).to_be_visible()
    page.get_by_label("Kind or category").fill("topic-deleted")
    page.get_by_role("button", name="Filter").click()
    expect(page.get_by_text("No event matches")).to_be_visible()
