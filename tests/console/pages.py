"""What the console's tests share: the browser, the API without one, and data to look at."""

import json
import os
import shutil
import urllib.error
import urllib.request
from collections.abc import Iterator
from typing import Any

from confluent_kafka import Consumer, TopicPartition
from playwright.sync_api import Browser, Locator, Page, Playwright

from harness.processes import Broker, Cluster, wait_for

TIMEOUT_MS = 60_000


def launch(playwright: Playwright) -> Browser:
    """The Chromium that CHROMIUM names, or the one on the PATH."""
    program = os.environ.get("CHROMIUM") or shutil.which("chromium")
    assert program, "Chromium is needed (on Debian: apt-get install chromium)"
    return playwright.chromium.launch(executable_path=program, args=["--disable-gpu", "--disable-quic"])


def visit(page: Page, broker: Broker, route: str = "") -> None:
    page.goto(f"http://127.0.0.1:{broker.http_port}/#/{route}")


def click(scope: Page | Locator, name: str) -> None:
    scope.get_by_role("button", name=name, exact=True).click()


def row(page: Page | Locator, text: str) -> Locator:
    """The cells of the table row that contains a text."""
    return page.get_by_role("row").filter(has_text=text).get_by_role("cell")


def actions(page: Page) -> Locator:
    """The buttons beside the page's title."""
    return page.locator(".heading").get_by_role("button")


def offsets(page: Page) -> Locator:
    """The offsets of the records shown."""
    return page.locator("tr.record td:nth-child(4)")


def numbers(first: int, end: int, step: int = 1) -> list[str]:
    return [str(number) for number in range(first, end, step)]


def request(broker: Broker, path: str, body: object = None, **headers: str) -> tuple[int, str]:
    """The status and text of a GET, or of a POST if there is a body."""
    data = None if body is None else json.dumps(body).encode()
    named = {"content-type": "application/json", **{name.replace("_", "-"): value for name, value in headers.items()}}
    try:
        url = f"http://127.0.0.1:{broker.http_port}{path}"
        with urllib.request.urlopen(urllib.request.Request(url, data, named), timeout=60) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def wait_healthy(page: Page, broker: Broker, *tolerated: str) -> None:
    """Waits until the badge says so, or counts only this machine's own disk and findings with a `tolerated` text."""
    def is_healthy() -> bool:
        status, text = broker.get("/api/findings", 60)
        if status != 200 or not (verdict := json.loads(text)["verdict"]):
            return False
        expected = verdict["summary"] if verdict["findings"] else "Healthy"
        texts = ["is nearly full", *tolerated]
        return (all(any(text in finding["problem"] for text in texts) for finding in verdict["findings"])
                and page.locator("a.health").text_content() == expected)

    wait_for("a healthy cluster", is_healthy, 90)


def read_pages(broker: Broker, **query: object) -> Iterator[list[dict[str, Any]]]:
    """The records of each response of the API, following its cursors to the end."""
    cursor = None
    while True:
        status, text = request(broker, "/api/records", {"limit": 50, **query, "cursor": cursor})
        assert status == 200, text
        *lines, last = map(json.loads, text.splitlines())
        assert last == {"end": True}, last
        yield [line["record"] for line in lines if "record" in line]
        if not (cursor := lines[-1]["progress"]["cursor"]):
            return


def commit(cluster: Cluster, group: str, topic: str, offsets: list[int]) -> None:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    consumer.commit(offsets=[TopicPartition(topic, *pair) for pair in enumerate(offsets)], asynchronous=False)
    consumer.close()


def committed(cluster: Cluster, group: str, topic: str, partitions: int) -> list[int]:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": group})
    found = consumer.committed([TopicPartition(topic, index) for index in range(partitions)], 60)
    consumer.close()
    return [partition.offset for partition in found]


def first_record(cluster: Cluster, topic: str, partition: int = 0) -> Any:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, partition, 0)])
    record = wait_for("a record", lambda: consumer.consume(1, 0.2), 60)[0]
    consumer.close()
    return record


def watermarks(cluster: Cluster, topic: str, partitions: int) -> list[tuple[int, int]]:
    """Each partition's log start offset and high watermark."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "unused",
                         "isolation.level": "read_uncommitted"})
    found = [consumer.get_watermark_offsets(TopicPartition(topic, index), 60) for index in range(partitions)]
    consumer.close()
    return found
