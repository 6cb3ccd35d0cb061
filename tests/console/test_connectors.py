"""Managing connectors: with a real worker, and with a stand-in that answers as Kafka's does."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from console.pages import click, first_record, request, row, visit, watermarks
from console.workers import running_worker, worker_get
from harness.processes import free_ports, wait_for

NAME = "copy ž+?#%"


@pytest.mark.long
def test_a_connectors_life(page, new_cluster, tmp_path):
    [port] = free_ports(1)
    cluster = new_cluster(vltava_console_connect_url=f"http://127.0.0.1:{port}").start()
    form, path = page.get_by_role("dialog"), f"/connectors/{quote(NAME)}"

    def act(button, confirmation=None, state=None):
        click(page, button)
        if confirmation:
            click(form, confirmation)
            expect(form).to_have_count(0)
        if state:
            expect(page.locator(".tile").first).to_contain_text(state)
            assert worker_get(port, f"{path}/status")["connector"]["state"] == state

    def edit(old, new):
        form.get_by_role("textbox").fill(form.get_by_role("textbox").input_value().replace(old, new))

    with running_worker(tmp_path, cluster.bootstrap, port):
        visit(page, cluster.brokers[0], "connect")
        click(page, "Create connector")
        form.get_by_label("Template").select_option("FileStreamSourceConnector")
        expect(form.get_by_text("Settings of this plugin")).to_be_visible()
        config = json.loads(form.get_by_label("Configuration").input_value())
        config |= {"topic": "copy", "file": str(tmp_path / "lines.txt"), "tasks.max": "many"}
        form.get_by_label("Configuration").fill(json.dumps({"name": NAME, "config": config}))
        click(form, "Create")
        expect(form.get_by_role("alert")).to_contain_text("tasks.max")
        form.get_by_label("Configuration").fill(json.dumps({"name": NAME, "config": config | {"tasks.max": 1}}))
        click(form, "Create")
        expect(row(page, "Task 0").nth(1)).to_have_text("RUNNING")
        wait_for("the offsets", lambda: '"position": 4' in json.dumps(worker_get(port, f"{path}/offsets")), 60)

        act("Pause", state="PAUSED")
        act("Resume", state="RUNNING")
        act("Restart", "Restart", "RUNNING")
        act("Restart task 0", "Restart", "RUNNING")
        page.get_by_role("link", name="Offsets").click()
        expect(page.get_by_role("region", name="Committed offsets")).to_contain_text('"position": 4')
        for label in ("Edit offsets", "Reset offsets"):
            expect(page.get_by_role("button", name=label)).to_be_disabled()
        act("Stop", "Stop", "STOPPED")
        click(page, "Edit offsets")
        edit('"position": 4', '"position": 2')
        click(form, "Save")
        expect(page.get_by_role("region", name="Committed offsets")).to_contain_text('"position": 2')
        act("Reset offsets", "Reset")
        act("Resume", state="RUNNING")
        wait_for("a second copy", lambda: watermarks(cluster, "copy", 1) == [(0, 2)], 60)

        page.get_by_role("navigation", name="Sections").get_by_role("link", name="Topics").click()
        expect(page.get_by_role("link", name="copy", exact=True)).to_be_visible()
        act("Reset list", "Reset")
        expect(page.get_by_text("The connector has used no topic yet.")).to_be_visible()
        page.get_by_role("link", name="Configuration").click()
        click(page, "Edit configuration")
        edit('"copy"', '"moved"')
        click(form, "Save and restart")
        expect(row(page, "moved").first).to_have_text("topic")
        with (tmp_path / "lines.txt").open("a") as lines:
            lines.write("two\n")
        wait_for("the new topic", lambda: cluster.topic("moved"), 60)
        assert first_record(cluster, "moved").value() == b"two"

        act("Delete", "Cancel")
        assert worker_get(port, path)
        act("Delete", "Delete")
        expect(page.locator("tbody a")).to_have_text(["lines"])
        assert worker_get(port, "/connectors") == ["lines"]


def test_clear_passwords_stay_out_of_the_page_and_long_numbers_stay_exact(new_cluster):
    config = {"connector.class": "Jdbc", "connection.password": "first", "wallet": "second", "table": "a"}
    offsets = '{"offsets":[{"partition":{},"offset":{"lsn":18446744073709551617}}]}'
    answers = {
        "/connect/connectors/db/config": json.dumps(config),
        "/connect/connectors/db/offsets": offsets,
        "/connect/connector-plugins/Jdbc/config": '[{"name":"wallet","type":"PASSWORD","required":false}]',
    }
    changes = []

    class Worker(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(answers[self.path].encode())

        def change(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            changes.append((self.command, self.path, body.decode()))
            self.send_response(204)
            self.end_headers()

        do_PUT = do_PATCH = do_POST = change

    with ThreadingHTTPServer(("127.0.0.1", free_ports(1)[0]), Worker) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/connect/"
        broker = new_cluster(vltava_console_connect_url=url).start().brokers[0]

        def ask(route, **body):
            status, text = request(broker, f"/api/connector/{route}", {"name": "db", **body})
            assert status == 200, text
            return json.loads(text)

        shown = ask("config")["config"]
        assert shown == config | {"connection.password": "[hidden]", "wallet": "[hidden]"}
        ask("change", action="configure", config=shown | {"table": "b"})
        assert json.loads(changes.pop()[2]) == config | {"table": "b"}
        ask("change", action="alter_offsets", offsets=ask("offsets")["offsets"])
        ask("change", action="restart", only_failed=True)
        ask("change", action="restart_task", task=3)
        assert changes == [
            ("PATCH", "/connect/connectors/db/offsets", offsets),
            ("POST", "/connect/connectors/db/restart?includeTasks=true&onlyFailed=true", ""),
            ("POST", "/connect/connectors/db/tasks/3/restart", ""),
        ]
        server.shutdown()


@pytest.mark.long
def test_gaps_and_skipped_records_are_shown_as_text(page, new_cluster):
    message = "<b>offsets 3 to 9</b> were deleted"
    task = {"id": 0, "state": "RUNNING", "skipped_records": 1234, "gaps": 1,
            "last_gap": {"time_ms": 1_769_860_800_000, "message": message}}
    status = {"name": "db", "connector": {"state": "RUNNING"}, "tasks": [task]}
    answers = {"/connectors?expand=status": {"db": {"status": status}}, "/connectors/db/status": status}

    class Worker(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answers[self.path]).encode())

    with ThreadingHTTPServer(("127.0.0.1", free_ports(1)[0]), Worker) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        cluster = new_cluster(vltava_console_connect_url=f"http://127.0.0.1:{server.server_port}").start()
        visit(page, cluster.brokers[0], "connect")
        expect(page.locator("tbody .badge.warn")).to_have_text(["1 gap", "1,234 skipped records"])
        page.get_by_role("link", name="db", exact=True).click()
        expect(page.locator('td[data-label="Skipped records"]')).to_have_text("1,234")
        expect(page.locator('td[data-label="Gaps"]')).to_have_text("1")
        expect(page.locator('td[data-label="Last gap"]')).to_contain_text(message)
        server.shutdown()
