"""A migration in the console, and what its forms cannot make the brokers read."""

import pytest
from playwright.sync_api import expect

from console.pages import actions, click, commit, committed, request, row, visit, watermarks
from console.test_narrow import OUTSIDE
from harness.processes import free_ports, wait_for
from harness.topics import create_topic, produce


def start_form(page, target, address, topics):
    visit(page, target.brokers[0], "mirrors")
    click(page, "Create mirror")
    form = page.get_by_role("dialog")
    form.get_by_label("Name", exact=True).fill("old")
    form.get_by_label("Source brokers").fill(address)
    form.get_by_label("Topics").fill(topics)
    return form


def preview_promotion(page, force=False):
    form = page.get_by_role("dialog")
    click(page, "Promote")
    form.get_by_label("Seconds without").fill("0")
    form.get_by_label("Force").set_checked(force)
    click(form, "Preview")
    form.get_by_label("Type the mirror's name").fill("old")


@pytest.mark.long
def test_a_promotion_misses_no_late_record_and_needs_no_page(page, cluster, new_cluster, tmp_path):
    target = new_cluster().start()
    [broker], state = target.brokers, page.locator(".tile strong").first
    create_topic(cluster, "migrated")
    produce(cluster, "migrated", [{"value": "x"}] * 30)
    commit(cluster, "migrants", "migrated", [7])
    form = start_form(page, target, f"PLAINTEXT://{cluster.bootstrap}", "migrated")
    click(form, "Preview")
    expect(form).to_contain_text("for all replicas")
    page.screenshot(path=tmp_path / "assessed.png")
    assert request(broker, "/api/mirror?name=old")[0] == 404
    click(form, "Create")
    expect(state).to_have_text("caught up")
    expect(actions(page)).to_have_text(["Pause", "Configure", "Verify", "Promote"])

    visit(page, broker, "topic?name=migrated&tab=configuration")
    expect(actions(page)).to_have_text(["Delete topic"])
    expect(page.get_by_role("button", name="Edit vltava.durability")).to_be_visible()
    expect(page.get_by_role("button", name="Edit retention.ms")).to_have_count(0)
    page.get_by_role("link", name="Read-only copy in mirror old").click()
    click(page, "Pause")
    expect(state).to_have_text("paused")
    click(page, "Resume")
    expect(state).to_have_text("caught up")
    click(page, "Configure")
    form.get_by_label("Bytes per second").fill("1048576")
    click(form, "Save")
    expect(row(page, "1 MiB/s").nth(1)).to_have_text("migrated")
    expect(state).to_have_text("caught up")
    click(page, "Verify")
    click(form, "Verify")
    expect(page.get_by_text("Equal on both sides: 1 partition with 30 records.")).to_be_visible()

    preview_promotion(page)
    form.get_by_label("Type the mirror's name").fill("other")
    click(form, "Promote")
    expect(form.get_by_role("alert")).to_have_text("Type the mirror's name to confirm.")
    produce(cluster, "migrated", [{"value": "after the preview"}])
    form.get_by_label("Type the mirror's name").fill("old")
    click(form, "Promote")
    outcome = page.get_by_role("region", name="Your last promotion")
    expect(outcome.locator(".bad")).to_contain_text("migrated-0")
    expect(state).to_have_text("caught up")
    page.screenshot(path=tmp_path / "refused.png")

    preview_promotion(page)
    with page.expect_response("**/mirror/promote") as started:
        click(form, "Promote")
    confirmation = started.value.request.post_data_json
    page.goto("about:blank")
    wait_for("the promotion", lambda: '"produce":true' in request(broker, "/api/topic/offers?name=migrated")[1], 90)
    assert watermarks(target, "migrated", 1) == [(0, 31)]
    assert committed(target, "migrants", "migrated", 1) == [7]
    assert request(broker, "/api/mirror/promote", confirmation)[0] == 409
    visit(page, broker, "mirror?name=old")
    expect(outcome).to_contain_text("Now writable: 1 topic")
    expect(actions(page)).to_have_text(["Delete mirror"])
    click(page, "Delete mirror")
    click(form, "Delete")
    expect(page.get_by_text("No other cluster is mirrored")).to_be_visible()


@pytest.mark.long
def test_a_password_is_literal_and_a_forced_promotion_lists_its_losses(page, new_cluster, tmp_path):
    source, target, [port] = new_cluster(), new_cluster().start(), free_ports(1)
    source.brokers[0].settings["listeners"] += f",USERS://127.0.0.1:{port}"
    source.brokers[0].settings |= {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config":
            'org.apache.kafka.common.security.plain.PlainLoginModule required user_copier="s3cret";',
    }
    create_topic(source.start(), "orders")
    produce(source, "orders", [{"value": "x"}] * 5)
    (tmp_path / "secrets").write_text("password=s3cret")
    form = start_form(page, target, f"127.0.0.1:{port}", "")
    form.get_by_label("Security protocol").select_option("SASL_PLAINTEXT")
    form.get_by_label("Mechanism").select_option("PLAIN")
    form.get_by_label("User").fill("copier")
    form.get_by_label("Password").fill(f"${{file:{tmp_path}/secrets:password}}")
    click(form, "Preview")
    expect(form.get_by_role("alert")).to_contain_text("Invalid username or password")
    form.get_by_label("Password").fill("s3cret")
    click(form, "Preview")
    click(form, "Create")
    expect(row(page.get_by_role("region", name="Partitions"), "orders").nth(2)).to_have_text("5")
    assert "s3cret" not in request(target.brokers[0], "/api/mirror?name=old")[1]

    preview_promotion(page, force=True)
    create_topic(source, "later")
    wait_for("the new topic", lambda: "later" in request(target.brokers[0], "/api/mirror?name=old")[1], 90)
    click(form, "Promote")
    expect(page.get_by_role("region", name="Your last promotion")).to_contain_text("has found topic later meanwhile")
    assert "promoting" not in request(target.brokers[0], "/api/mirror?name=old")[1]

    source.brokers[0].kill()
    page.set_viewport_size({"width": 390, "height": 844})
    preview_promotion(page, force=True)
    loss = "orders-0: records from offset 5 may be missing"
    expect(form).to_contain_text(loss)
    assert page.evaluate(OUTSIDE) == []
    page.screenshot(path=tmp_path / "forced.png")
    click(form, "Promote")
    expect(page.get_by_role("region", name="Your last promotion")).to_contain_text(loss)
    produce(target, "orders", [{"value": "writable"}])


@pytest.mark.parametrize("source, cause", [
    ({"protocol": "SSL", "ssl.keystore.location": "keystore.p12"}, "unknown field"),
    ({"protocol": "SASL_PLAINTEXT", "mechanism": "PLAIN", "user": " ", "password": "a"}, "enter the user name"),
    ({"protocol": "SASL_PLAINTEXT", "mechanism": "OAUTHBEARER", "user": "a", "password": "a"}, "PLAIN or SCRAM"),
    ({}, "the security protocol is"),
])
def test_a_source_cannot_use_files_or_credentials_of_the_broker(broker, source, cause):
    for route in ("mirrors/assess", "mirrors/create", "mirror/update"):
        status, text = request(broker, f"/api/{route}", {"name": "old", "source": {"address": broker.address} | source})
        assert status in (400, 422) and cause in text, text
