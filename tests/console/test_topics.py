"""Administering topics, and using the console without a mouse."""

import re
import time

import pytest
from confluent_kafka.admin import AdminClient, ConfigResource
from playwright.sync_api import expect

from console.pages import click, commit, request, row, visit
from harness.processes import wait_for
from harness.topics import create_topic, produce


def test_a_topic_is_created_configured_grown_and_deleted(page, cluster, broker):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})

    def config(name):
        [described] = admin.describe_configs([ConfigResource("topic", "life")]).values()
        return described.result(60)[name].value

    visit(page, broker, "topics")
    click(page, "Create topic")
    form = page.get_by_role("dialog")
    form.get_by_label("Name", exact=True).fill("life")
    form.get_by_label("Partitions").fill("2")
    form.get_by_label("Configs").fill("retention.ms=soon")
    click(form, "Create")
    expect(form.get_by_role("alert")).to_contain_text("retention.ms")
    form.get_by_label("Configs").fill("retention.ms=9223372036854775807")
    click(form, "Create")

    page.get_by_role("link", name="Configuration").click()
    expect(row(page, "9223372036854775807").first).to_have_text("retention.ms")
    click(page, "Edit retention.bytes")
    form.get_by_label("Value").fill("9007199254740993")
    click(form, "Save")
    wait_for("the new config", lambda: config("retention.bytes") == "9007199254740993")
    expect(row(page, "9007199254740993").first).to_have_text("retention.bytes")
    click(page, "Reset retention.ms")
    click(form, "Reset")
    wait_for("the default", lambda: config("retention.ms") == "604800000")

    page.get_by_role("link", name="Partitions").click()
    click(page, "Add partitions")
    click(form, "Add")
    expect(page.locator("tbody tr")).to_have_count(3)

    click(page, "Delete topic")
    form.get_by_role("textbox").fill("lif")
    click(form, "Delete")
    expect(form.get_by_role("alert")).to_have_text("Type the topic's name to confirm.")
    assert len(cluster.topic("life")) == 3
    form.get_by_role("textbox").fill("life")
    click(form, "Delete")
    expect(page.get_by_role("heading", name="Topics")).to_be_visible()
    wait_for("the deletion", lambda: not cluster.topic("life"))

    visit(page, broker, "topic?name=life")
    expect(page.get_by_role("alert")).to_have_text("No such topic or partition.")
    assert not cluster.topic("life"), "looking at a topic does not create it"


def test_a_harmful_change_is_made_only_after_its_forecast(page, cluster, broker, tmp_path):
    create_topic(cluster, "slip")
    produce(cluster, "slip", [{"value": "x", "timestamp": int(time.time() - 60) * 1000}] * 5)
    commit(cluster, "slipping", "slip", [2])
    visit(page, broker, "topic?name=slip&tab=configuration")
    form, shown = page.get_by_role("dialog"), row(page, "retention.ms").filter(has_text="30d")
    click(page, "Delete topic")
    expect(form).to_contain_text("Topic slip will lose all 5 records")
    click(form, "Cancel")

    click(page, "Edit retention.ms")
    form.get_by_label("Value").fill("30")
    click(form, "Save")
    expect(form).to_contain_text(re.compile("retention of 30ms, topic slip will lose all 5 .* 3 by group slipping"))
    expect(form.get_by_role("button", name="Save anyway")).to_be_visible()
    page.screenshot(path=tmp_path / "forecast.png")
    form.get_by_label("Value").fill("30d")
    click(form, "Save")
    expect(shown).to_have_count(1)

    click(page, "Edit retention.ms")
    form.get_by_label("Value").fill("30")
    click(form, "Save")
    expect(form).to_contain_text("vltava configs set topic slip retention.ms=2592000000")
    click(form, "Cancel")

    status, text = request(broker, "/api/topic/configs", {"name": "slip", "config": "retention.ms", "value": "30"})
    assert status == 428 and "will lose all 5 records" in text and "allow_destructive" in text, text
    page.route("**/api/forecast", lambda route: route.abort())
    click(page, "Edit retention.ms")
    form.get_by_label("Value").fill("30")
    click(form, "Save")
    expect(form).to_contain_text("topic slip will lose all 5")
    expect(shown).to_have_count(1)
    click(form, "Save anyway")
    expect(shown).to_have_count(0)

    click(page, "Delete topic")
    form.get_by_role("textbox").fill("slip")
    click(form, "Delete")
    wait_for("the deletion without a forecast", lambda: not cluster.topic("slip"))


def test_a_near_miss_of_a_protective_broker_config_is_refused(broker):
    status, text = request(broker, "/api/broker/configs", {"id": 1, "config": "log.retention.days", "value": "30"})
    assert status == 400 and "did you mean log.retention.hours?" in text, text


@pytest.mark.long
def test_the_keyboard_is_enough_and_the_theme_is_kept(page, cluster, broker):
    def tab_to(name):
        for _ in range(40):
            page.keyboard.press("Tab")
            if page.evaluate("document.activeElement.textContent") == name:
                return page.keyboard.press("Enter")
        raise AssertionError(f"the Tab key does not reach {name}")

    page.emulate_media(color_scheme="dark")
    visit(page, broker)
    expect(page.get_by_role("region", name="Timeline")).to_be_visible()
    expect(page.locator("html")).to_have_attribute("data-theme", "dark")
    tab_to("Topics")
    tab_to("Theme")
    tab_to("Create topic")
    page.keyboard.type("typed\n")
    expect(page.get_by_role("heading", name="typed")).to_be_visible()

    visit(page, broker, "topics")
    expect(page.get_by_role("link", name="typed")).to_be_visible()
    page.keyboard.type("/TYP")
    expect(page).to_have_url(re.compile(r"#/topics\?q=TYP$"))
    page.reload()
    expect(page.locator("tbody a")).to_have_text(["typed"])
    expect(page.locator("html")).to_have_attribute("data-theme", "light")
    page.get_by_role("link", name="typed").focus()
    for _ in range(2):
        with page.expect_response("**/api/topics?*"):
            pass
    expect(page.get_by_role("link", name="typed")).to_be_focused()
