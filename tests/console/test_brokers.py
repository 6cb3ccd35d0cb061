"""A broker's page."""

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource
from playwright.sync_api import expect

from console.pages import click, row, visit
from harness.processes import REPLICATED, wait_for
from harness.topics import create_topic


@pytest.mark.long
def test_another_brokers_configs_are_shown_and_changed(page, new_cluster):
    cluster = new_cluster(3, ssl_key_password="not-for-pages", **REPLICATED).start()
    own, other = cluster.brokers[:2]
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})

    def wait_for_values(*expected):
        def value(broker):
            [described] = admin.describe_configs([ConfigResource("broker", str(broker.node_id))]).values()
            return described.result(60)["log.retention.bytes"].value
        wait_for(f"the values {expected}", lambda: (value(own), value(other)) == expected, 60)

    visit(page, own, "brokers")
    page.get_by_role("link", name=other.address).click()
    page.get_by_role("link", name="Configuration").click()
    expect(row(page, "node.id").nth(1)).to_have_text(str(other.node_id))
    expect(row(page, "node.id").get_by_role("button")).to_have_count(0)
    expect(row(page, "ssl.key.password")).to_contain_text(["ssl.key.password", "hidden", "static"])
    assert "not-for-pages" not in page.content()
    expect(row(page, "num.io.threads").first).to_have_text("num.io.threads no effect")

    page.get_by_label("Filter configs").fill("log.retention.bytes")
    form, shown = page.get_by_role("dialog"), row(page, "log.retention.bytes")
    click(page, "Edit log.retention.bytes")
    form.get_by_role("textbox").fill("much")
    click(form, "Save")
    expect(form.get_by_role("alert")).to_contain_text("much")
    click(form, "Cancel")
    for scope, value, source in [("All brokers", "9007199254740993", "cluster"),
                                 (f"Broker {other.node_id}", "7", "broker")]:
        click(page, "Edit log.retention.bytes")
        form.get_by_role("textbox").fill(value)
        form.get_by_label("Applies to").select_option(scope)
        click(form, "Save")
        expect(shown).to_contain_text(["log.retention.bytes", value, source])
    wait_for_values("9007199254740993", "7")
    for source, value in [("cluster", "9007199254740993"), ("default", "-1")]:
        click(page, "Reset log.retention.bytes")
        click(form, "Reset")
        expect(shown.nth(2)).to_have_text(source)
        wait_for_values(value, value)

    page.get_by_role("link", name="Storage").click()
    expect(row(page, "Online").first).to_have_text(str(other.data))
    other.kill()
    expect(page.get_by_role("alert")).to_have_text(f"Broker {other.node_id} is down.")
    visit(page, own, "broker?id=9&tab=configuration")
    expect(page.get_by_role("alert")).to_have_text("The cluster has no broker 9.")


def test_the_only_broker_cannot_stop(page, cluster, broker):
    create_topic(cluster, "a-needed-topic")
    visit(page, broker, "broker?id=1")
    page.get_by_role("link", name="Stopping").click()
    expect(row(page, "quorum")).to_have_text(["the metadata quorum would be lost: 0 of 1 voters would be left"])
    expect(row(page, "a-needed-topic")).to_contain_text("would be offline in partition 0")
