"""Deleting a topic's oldest records."""

import json

from playwright.sync_api import expect

from console.pages import click, numbers, offsets, request, row, visit, watermarks
from harness.topics import create_topic, produce


def test_only_what_the_confirmed_preview_showed_is_deleted(page, cluster, broker):
    create_topic(cluster, "purged", 2, retention_ms="-1")
    produce(cluster, "purged", ({"value": "x", "partition": partition, "timestamp": 1_700_000_000_000 + index * 1000}
                                for index in range(10) for partition in (0, 1)))
    visit(page, broker, "topic?name=purged&partition=1&from=oldest")
    form = page.get_by_role("dialog")

    def confirm():
        form.get_by_label("Type the topic's name").fill("purged")
        click(form, "Purge")
        expect(form).to_have_count(0)

    click(page, "Purge records")
    form.get_by_label("Delete").select_option("Before an offset")
    form.get_by_role("textbox", name="Offset").fill("11")
    click(form, "Preview")
    expect(form.get_by_role("alert")).to_have_text("The offset must be between 0 and 10, the end of partition 1.")
    form.get_by_role("textbox", name="Offset").fill("4")
    click(form, "Preview")
    expect(row(form, "purged-")).to_have_text(["purged-1", "4", "4", "6"])
    click(form, "Purge")
    expect(form.get_by_role("alert")).to_have_text("Type the topic's name to confirm.")
    assert watermarks(cluster, "purged", 2) == [(0, 10), (0, 10)]
    confirm()
    expect(offsets(page)).to_have_text(numbers(4, 10))
    assert watermarks(cluster, "purged", 2) == [(0, 10), (4, 10)]

    click(page, "Purge records")
    click(form, "Preview")
    expect(row(form, "purged-")).to_have_text(["purged-1", "10", "6", "0"])
    form.get_by_label("Partition").fill("")
    form.get_by_label("Delete").select_option("Before a time")
    form.get_by_label("Local time").fill("2023-11-14 22:13:22")
    click(form, "Preview")
    confirm()
    assert watermarks(cluster, "purged", 2) == [(2, 10), (4, 10)]

    click(page, "Purge records")
    form.get_by_label("Partition").fill("")
    click(form, "Preview")
    expect(row(form, "purged-")).to_have_count(8)
    produce(cluster, "purged", [{"value": "after the preview", "partition": 1}])
    confirm()
    assert watermarks(cluster, "purged", 2) == [(10, 10), (10, 11)]


def test_refusals_name_their_cause(cluster, broker):
    create_topic(cluster, "kept", cleanup_policy="compact")
    produce(cluster, "kept", [{"key": "k", "value": "x"}])
    preview = json.loads(request(broker, "/api/topic/purge/preview", {"name": "kept", "before": "end"})[1])
    purge = {"name": "kept", "confirmation": "kept", "topic_id": preview["topic_id"], "offsets": [[0, "1"]]}
    for change, status, cause in [
        ({}, 400, "cleanup.policy must include delete"),
        ({"topic_id": "of-an-earlier-topic"}, 409, "created again after the preview"),
        ({"offsets": [[0, "-1"]]}, 400, "no negative offset"),
    ]:
        answer = request(broker, "/api/topic/purge", purge | change)
        assert answer[0] == status and cause in answer[1], answer
    assert watermarks(cluster, "kept", 1) == [(0, 1)]
