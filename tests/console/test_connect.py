"""The status of a real Connect worker."""

import subprocess

import pytest
from playwright.sync_api import expect

from console.pages import click, row, visit
from harness.processes import binary, free_ports


@pytest.mark.long
def test_connectors_are_shown_after_the_workers_own_login(page, new_cluster, tmp_path):
    [port] = free_ports(1)
    cluster = new_cluster(vltava_console_connect_url=f"http://127.0.0.1:{port}").start()
    visit(page, cluster.brokers[0], "connect")
    expect(page.get_by_role("alert")).to_contain_text(f"Cannot read Connect's status at http://127.0.0.1:{port}")

    files = {
        "users": "operator=secret\n",
        "lines.txt": "one\n",
        "worker.properties": f"bootstrap.servers={cluster.bootstrap}\nlisteners=http://127.0.0.1:{port}\n"
                             "vltava.rest.credentials.file=users\noffset.storage.file.filename=offsets\n"
                             "key.converter=org.apache.kafka.connect.storage.StringConverter\n"
                             "value.converter=org.apache.kafka.connect.storage.StringConverter\n",
        "source.properties": "name=lines\nconnector.class=FileStreamSource\nfile=lines.txt\ntopic=lines\n",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    worker = subprocess.Popen([binary(), "connect-standalone", "worker.properties", "source.properties"],
                              cwd=tmp_path)
    try:
        click(page, "Log in to Connect")
        form = page.get_by_role("dialog")
        form.get_by_label("User name").fill("operator")
        form.get_by_label("Password").fill("wrong")
        click(form, "Log in")
        expect(form.get_by_role("alert")).to_have_text("Connect refused the login.")
        form.get_by_label("Password").fill("secret")
        click(form, "Log in")
        expect(row(page, "lines")).to_contain_text(["lines", "source", "RUNNING", "Task 0RUNNING", "ago"])
    finally:
        worker.kill()
        worker.wait()
