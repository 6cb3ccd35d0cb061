"""Changing schemas in the console, in Chromium."""

import pytest
from playwright.sync_api import expect

from console.pages import actions, click, request, row, visit
from schemas.rest import Registry, record


@pytest.mark.long
def test_a_schema_is_checked_before_it_is_registered(page, broker, registry, tmp_path):
    form = page.get_by_role("dialog")
    registry.register("entered-part", record("Piece"))
    visit(page, broker, "schemas?q=entered")
    click(page, "Register schema")
    form.get_by_label("Subject").fill("entered")
    form.get_by_label("Definition").fill(record("Entered", piece="Piece")["schema"])
    click(form, "Preview")
    expect(form.get_by_role("alert")).to_contain_text("Piece")
    form.get_by_label("References").fill("Piece=entered-part")
    click(form, "Preview")
    expect(form).to_contain_text("starts a new subject")
    assert "entered" not in registry.get("/subjects")
    click(form, "Register")

    incompatible = record("Entered", piece="Piece", added="int")["schema"]
    click(page, "New version")
    click(form, "Preview")
    expect(form).to_contain_text("Version 1 already has this schema.")
    form.get_by_label("Definition").fill(incompatible)
    click(form, "Preview")
    expect(form.locator(".bad").first).to_contain_text("added")
    expect(form.get_by_role("button")).to_have_text(["Cancel", "Preview"])
    page.screenshot(path=tmp_path / "incompatible.png")
    click(form, "Cancel")
    click(page, "Set compatibility")
    form.get_by_label("Level").select_option("NONE")
    click(form, "Save")
    click(page, "New version")
    form.get_by_label("Definition").fill(incompatible)
    click(form, "Preview")
    click(form, "Register")
    expect(page.locator("ins")).to_contain_text('"added"')
    assert registry.get("/subjects/entered/versions") == [1, 2]


@pytest.mark.long
def test_only_the_previewed_versions_are_deleted(page, broker, registry):
    form = page.get_by_role("dialog")

    def preview(versions):
        form.get_by_label("Versions").select_option(versions)
        click(form, "Preview")
        form.get_by_label("Type the subject's name").fill("removed")

    for field in "ab":
        registry.register("removed", record("Removed", field))
    unconfirmed = {"name": "removed", "permanent": True, "versions": [1, 2], "confirmation": ""}
    assert request(broker, "/api/subject/delete", unconfirmed) == (400, "type the subject's name to confirm")
    visit(page, broker, "subject?name=removed")
    click(page, "Delete")
    preview("Version 2")
    click(form, "Delete")
    expect(page.get_by_role("region", name="Version 1", exact=True)).to_be_visible()
    click(page, "Delete")
    preview("All")
    registry.register("removed", record("Removed", "c"))
    click(form, "Delete")
    expect(form.get_by_role("alert")).to_contain_text("preview again")
    preview("All")
    expect(form).to_contain_text("This deletes 2 versions: 1, 3.")
    click(form, "Delete")
    page.get_by_label("Filter subjects").fill("removed")
    page.get_by_label("Show deleted").check()
    expect(row(page, "removed").locator(".badge")).to_have_text("deleted")
    page.get_by_role("link", name="removed").click()
    click(page, "Delete")
    preview("All")
    expect(form).to_contain_text("can no longer be decoded")
    click(form, "Delete")
    expect(form).to_have_count(0)
    assert "removed" not in registry.get("/subjects?deleted=true")


@pytest.mark.long
def test_a_read_only_registry_and_its_topic_offer_no_changes(page, new_cluster):
    [broker], form = new_cluster().start().brokers, page.get_by_role("dialog")
    registry = Registry(broker)
    schema_id = registry.register("frozen", record("Frozen"))
    visit(page, broker, "schemas")
    click(page, "Default compatibility")
    form.get_by_label("Level").select_option("FULL")
    click(form, "Save")
    expect(form).to_have_count(0)
    registry.call("PUT", "/mode", {"mode": "READONLY"})
    page.get_by_role("link", name="frozen").click()
    expect(page.locator(".tile strong").last).to_have_text("FULL")
    expect(actions(page)).to_have_count(0)
    visit(page, broker, "schemas")
    expect(actions(page)).to_have_text(["Find by id"])
    click(page, "Find by id")
    form.get_by_label("Schema id").fill(str(schema_id))
    click(form, "Find")
    expect(form).to_contain_text('"Frozen"')
    assert '"delete":false' in request(broker, "/api/topic/offers?name=_schemas")[1]
    visit(page, broker, "topic?name=_schemas&tab=configuration")
    click(page, "Edit vltava.schema.registry.deletable")
    form.get_by_label("Value").fill("true")
    click(form, "Save")
    expect(actions(page)).to_have_text(["Delete topic"])
