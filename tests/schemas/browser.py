"""What the console shows of a topic."""

from playwright.sync_api import Page, expect

from console.pages import visit
from harness.processes import Broker


def shown_values(page: Page, broker: Broker, topic: str, count: int) -> list[str]:
    """Opens each of the topic's `count` records, oldest first, and returns the text of its value."""
    visit(page, broker, f"topic?name={topic}&from=oldest")
    rows = page.locator("tr.record")
    expect(rows).to_have_count(count)
    for index in range(count):
        rows.nth(index).get_by_role("button").click()
    values = page.get_by_role("region", name="Value").locator("pre")
    expect(values).to_have_count(count)
    return values.all_text_contents()
