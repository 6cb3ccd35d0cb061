"""The Mirrors page follows a mirror from its creation to its promotion."""

import re
import subprocess

import pytest
from playwright.sync_api import expect

from console.pages import row, visit
from harness.processes import binary
from harness.topics import create_topic, produce


@pytest.mark.long
def test_state_lag_and_problems_are_shown(page, cluster, new_cluster, tmp_path):
    target = new_cluster().start()

    def mirror(line):
        subprocess.run([binary(), "mirror", *line.split(), "-b", target.bootstrap, "--timeout", "60"], check=True)

    visit(page, target.brokers[0], "mirrors")
    expect(page.get_by_text("No other cluster is mirrored")).to_be_visible()
    create_topic(cluster, "moved-orders", 2)
    for side in (cluster, target):
        create_topic(side, "moved-taken")
    produce(cluster, "moved-orders", [{"value": "x"}] * 30)
    mirror(f"create old --source {cluster.bootstrap} --topics moved-.*")
    cells, duration = row(page, "moved-orders"), re.compile(r"\d")
    expect(cells).to_have_text(["moved-orders", "old", "2", "caught up", "0", duration, "100 %"])
    expect(page.get_by_text("topic moved-taken is not followed")).to_be_visible()
    mirror("pause old")
    expect(cells.nth(3)).to_have_text("paused")
    produce(cluster, "moved-orders", [{"value": "x"}] * 10)
    expect(cells).to_have_text(["moved-orders", "old", "2", "paused", "10", duration, "75 %"])
    page.screenshot(path=tmp_path / "paused.png")
    mirror("resume old")
    mirror("update old --exclude moved-taken")
    mirror("promote old --yes --quiet-period 0")
    expect(row(page, cluster.bootstrap).nth(3)).to_have_text("promoted")
    expect(cells).to_have_count(0)
