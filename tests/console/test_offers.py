"""The pages offer no change that the broker always refuses."""

import json
import subprocess

import pytest
from playwright.sync_api import expect

from console.pages import actions, click, commit, request, visit
from harness.processes import binary
from harness.topics import create_topic
from upgrade import archives, fixture


@pytest.mark.long
def test_the_buttons_depend_on_the_topic(page, cluster, broker):
    create_topic(cluster, "offered")
    create_topic(cluster, "offered-compacted", cleanup_policy="compact")
    commit(cluster, "offered", "offered", [0])
    visit(page, broker, "topic?name=offered")
    expect(actions(page)).to_have_text(["Delete topic", "Purge records", "Produce record"])
    visit(page, broker, "topic?name=offered-compacted")
    expect(actions(page)).to_have_text(["Delete topic", "Produce record"])
    click(page, "Produce record")
    expect(page.locator("input[name=key]:invalid")).to_be_visible()
    internal = json.loads(request(broker, "/api/topic/offers?name=__consumer_offsets")[1])
    assert not any(internal[change] for change in ("produce", "purge", "add_partitions", "delete"))


@pytest.mark.long
def test_the_buttons_depend_on_the_brokers_settings(page, new_cluster):
    cluster = new_cluster(delete_topic_enable="false").start()
    [broker] = cluster.brokers
    create_topic(cluster, "kept")
    visit(page, broker, "topic?name=kept")
    expect(actions(page)).to_have_text(["Purge records", "Produce record"])
    visit(page, broker, "security")
    expect(page.get_by_role("alert")).to_contain_text("No Authorizer")
    expect(page.get_by_role("main").get_by_role("button")).to_have_count(0)
    visit(page, broker, "broker?id=1&tab=configuration")
    expect(page.get_by_role("button", name="Edit log.retention.bytes")).to_be_visible()
    for config in ("node.id", "listeners"):
        expect(page.get_by_role("button", name=f"Edit {config}", exact=True)).to_have_count(0)
        status, text = request(broker, "/api/broker/configs", {"id": 1, "config": config, "value": "1"})
        assert status == 400 and "Cannot update" in text, text
    click(page, "Edit unclean.leader.election.enable")
    expect(page.get_by_role("dialog").get_by_role("option")).to_have_text(["All brokers"])


@pytest.mark.long
def test_the_buttons_depend_on_the_finalized_features(page, tmp_path):
    archives.unpack("d515edb", tmp_path)
    cluster = fixture.single_broker(tmp_path / "stopped")
    try:
        [broker] = cluster.start().brokers
        offers = json.loads(request(broker, "/api/cluster/offers")[1])
        assert offers == {"configure": True, "queues": False, "mirrors": False, "security": False}
        visit(page, broker, "balancer")
        expect(page.get_by_role("main")).to_contain_text("This cluster has no balancer")
        with page.expect_response("**/api/cluster/offers*"):
            visit(page, broker, "queues")
        expect(actions(page)).to_have_count(0)
        subprocess.run([binary(), "features", "upgrade", "-b", broker.address, "--timeout", "60"], check=True)
        expect(actions(page)).to_have_text(["Create queue"])
    finally:
        cluster.destroy()
