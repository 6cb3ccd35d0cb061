"""One browser for the suite, and a page that fails its test on a script error or a request to another host."""

import pytest
from playwright.sync_api import expect, sync_playwright

from console.pages import TIMEOUT_MS, launch
from harness.processes import Cluster, running

SMALL = {"offsets_topic_num_partitions": "3", "transaction_state_log_num_partitions": "3"}

expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture(scope="session")
def browser():
    with sync_playwright() as playwright:
        yield launch(playwright)


@pytest.fixture
def page(browser, tmp_path):
    context = browser.new_context(timezone_id="UTC", viewport={"width": 1360, "height": 900})
    context.set_default_timeout(TIMEOUT_MS)
    page, problems = context.new_page(), []
    page.on("pageerror", lambda error: problems.append(error.stack))
    page.on("dialog", lambda dialog: (problems.append(f"a script ran: {dialog.message}"), dialog.dismiss()))
    page.on("request", lambda request: "//127.0.0.1:" in request.url or problems.append(request.url))
    page.on("console", lambda message: "Content Security" in message.text and problems.append(message.text))
    yield page
    page.screenshot(path=tmp_path / "last.png")
    context.close()
    assert not problems


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """One broker that the tests share. Each uses topics and groups of its own."""
    with running(Cluster(tmp_path_factory.mktemp("shared"), 1, **SMALL)) as cluster:
        yield cluster


@pytest.fixture
def broker(cluster):
    return cluster.brokers[0]


@pytest.fixture
def new_cluster(new_cluster):
    """One broker by default, with small internal topics."""
    return lambda brokers=1, **settings: new_cluster(brokers, **SMALL, **settings)
