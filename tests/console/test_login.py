"""The console of a secured cluster."""

import json
import os
import re
import subprocess
from types import SimpleNamespace

import pytest
from playwright.sync_api import expect

from console.pages import click, request, row, visit
from harness import certificates
from harness.processes import binary, free_ports, wait_for

MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")
ROUTES = {
    None: ["events",
           "cluster", "throughput", "topics", "topics/lag?names=a", "topic?name=a", "topic/configs?name=a", "groups",
           "group?name=a", "clients", "transactions", "users", "acls", "quotas", "broker/configs?id=1",
           "broker/directories?id=1", "subjects", "subject?name=a", "mirrors", "queues", "queue?name=a",
           "queue/configs?name=a", "mirror?name=a", "job?job=a", "schema?id=1", "cluster/offers",
           "topic/offers?name=a", "group/offers?name=a", "findings", "broker/can-stop?id=1",
           "group/history?name=a", "group/retention?name=a"],
    "POST": ["topics/create", "topic/configs", "topic/partitions", "topic/delete", "records", "produce",
             "group/preview", "group/reset", "group/delete", "transactions/abort", "users", "acls", "acls/delete",
             "connect", "connect/plugins", "connect/plugin", "connector/status", "connector/config", "connector/topics",
             "connector/offsets", "connector/change", "broker/configs", "topic/purge/preview", "topic/purge",
             "subject/check", "subject/register", "subject/delete", "subject/delete/preview", "compatibility",
             "queues/create", "queue/configure", "queue/delete", "queue/redrive", "mirrors/assess", "mirrors/create",
             "mirror/update", "mirror/pause", "mirror/resume", "mirror/delete", "mirror/verify", "mirror/promote",
             "mirror/promote/preview", "forecast"],
}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """`vltava cluster --secure` with one broker, found by the address that it prints."""
    directory = tmp_path_factory.mktemp("secured")
    output = directory / "output"
    for _ in range(5):
        with output.open("w") as file:
            process = subprocess.Popen(
                [binary(), "cluster", "--secure", "--brokers", "1", "--data-dir", directory / "data",
                 "--base-port", str(free_ports(1)[0])], stdout=file, stderr=file, env={**os.environ, "NO_COLOR": "1"})
        wait_for("the address", lambda p=process: "console at" in output.read_text() or p.poll() is not None, 90)
        if "cannot be used" not in output.read_text():
            break
    try:
        printed = re.search(r"console at http://127.0.0.1:(\d+)/", output.read_text())
        assert printed, output.read_text()
        password = (directory / "data/secrets/admin.password").read_text().strip()
        yield SimpleNamespace(http_port=int(printed[1]), password=password, secrets=directory / "data/secrets")
    finally:
        process.terminate()
        process.wait(60)


def log_in(page, user, password):
    page.get_by_label("User name").fill(user)
    page.get_by_label("Password").fill(password)
    click(page, "Log in")


def token_of(secured, user, password):
    status, text = request(secured, "/api/login", {"mechanism": "SCRAM-SHA-512", "user": user, "password": password})
    assert status == 200, text
    return json.loads(text)["token"]


def test_nothing_is_shown_without_a_session(secured):
    ended = token_of(secured, "admin", secured.password)
    assert request(secured, "/api/cluster", x_vltava_session=ended)[0] == 200
    request(secured, "/api/logout", {}, x_vltava_session=ended)
    for token in ("", "invented", ended):
        for method, routes in ROUTES.items():
            for route in routes:
                answer = request(secured, f"/api/{route}", method and {}, x_vltava_session=token)
                assert answer == (401, "log in to continue"), route
    assert json.loads(request(secured, "/api/session")[1]) == {"mechanisms": ["SCRAM-SHA-512", "SCRAM-SHA-256"]}
    assert request(secured, "/api/login", {"mechanism": "SCRAM-SHA-512", "user": "", "password": ""})[0] == 400


def test_a_user_can_do_what_the_acls_allow_and_no_more(page, secured):
    admin = token_of(secured, "admin", secured.password)
    for topic in ("shared", "unreadable", "hidden"):
        assert request(secured, "/api/topics/create", {"name": topic, "configs": {}}, x_vltava_session=admin)[0] == 200
        record = {"topic": topic, "value": "c2VjcmV0", "headers": []}
        wait_for("a write", lambda r=record: request(secured, "/api/produce", r, x_vltava_session=admin)[0] == 200)

    visit(page, secured, "security?tab=users")
    log_in(page, "admin", "wrong")
    expect(page.get_by_role("alert")).to_contain_text("invalid credentials")
    log_in(page, "admin", secured.password)
    form = page.get_by_role("dialog")
    click(page, "Add user")
    form.get_by_label("User name").fill("alice")
    form.get_by_label("Password").fill('pass "word";')
    click(form, "Save")
    expect(row(page, "alice").nth(1)).to_have_text("SCRAM-SHA-512")
    page.get_by_role("link", name="Quotas").click()
    expect(page.get_by_text("No quotas are set.")).to_be_visible()
    page.get_by_role("link", name="ACLs").click()
    for topic, operation in [("shared", "READ"), ("unreadable", "DESCRIBE"), ("hidden", "READ")]:
        click(page, "Add ACL")
        form.get_by_label("Principal").fill("User:alice")
        form.get_by_label("Resource name").fill(topic)
        form.get_by_label("Operation").select_option(operation)
        click(form, "Add")
        expect(row(page, topic).nth(2)).to_have_text(operation)
    click(page, "Delete ALLOW READ on TOPIC hidden for User:alice")
    click(form, "Delete")
    expect(page.locator("tbody tr")).to_have_count(2)
    click(page, "Log out")

    log_in(page, "alice", 'pass "word";')
    expect(page.get_by_role("alert")).to_contain_text("CLUSTER_AUTHORIZATION_FAILED")
    visit(page, secured)
    expect(page.locator(".map a")).to_have_text(["shared", "unreadable"])
    expect(page.get_by_text("not authorized")).to_be_visible()
    expect(page.get_by_text("The charts of brokers need Describe on the cluster")).to_be_visible()
    page.get_by_role("link", name="Not fully checked").click()
    expect(page.locator(".finding").filter(has_text="disks").first).to_contain_text("permission denied")
    visit(page, secured, "topic?name=shared")
    expect(page.locator("tr.record")).to_contain_text("secret")
    session = {"x_vltava_session": page.evaluate("localStorage['vltava-session']")}
    assert not any(json.loads(request(secured, "/api/topic/offers?name=shared", **session)[1]).values())
    expect(page.get_by_role("button", name="Produce record")).to_have_count(0)
    status, text = request(secured, "/api/produce", {"topic": "shared", "value": "", "headers": []}, **session)
    assert status == 403 and "TOPIC_AUTHORIZATION_FAILED" in text, text
    for topic in ("unreadable", "hidden"):
        visit(page, secured, f"topic?name={topic}")
        expect(page.get_by_role("heading", name=topic)).to_be_visible()
        expect(page.get_by_role("alert")).to_contain_text("TOPIC_AUTHORIZATION_FAILED")
        assert "secret" not in page.content()

    request(secured, "/api/logout", {}, x_vltava_session=page.evaluate("localStorage['vltava-session']"))
    expect(page.get_by_role("heading", name="Log in")).to_be_visible()


def test_add_user_asks_before_it_replaces_the_password_of_every_mechanism(page, secured):
    def accepts(password):
        logins = ({"mechanism": mechanism, "user": "shop", "password": password} for mechanism in MECHANISMS)
        return [request(secured, "/api/login", login)[0] == 200 for login in logins]

    admin = token_of(secured, "admin", secured.password)
    for mechanism in MECHANISMS:
        credential = {"name": "shop", "mechanism": mechanism, "password": "leaked", "replace": True}
        assert request(secured, "/api/users", credential, x_vltava_session=admin)[0] == 200
    visit(page, secured, "security?tab=users")
    log_in(page, "admin", secured.password)
    form = page.get_by_role("dialog")
    click(page, "Add user")
    form.get_by_label("User name").fill("shop")
    form.get_by_label("Password").fill("fresh")
    click(form, "Save")
    expect(form).to_contain_text("User shop already exists")
    assert accepts("leaked") == [True, True]
    click(form, "Replace password")
    expect(form).to_have_count(0)
    assert (accepts("leaked"), accepts("fresh")) == ([False, False], [True, True])


@pytest.mark.parametrize("is_created_again", [False, True])
def test_a_deleted_users_session_ends(secured, is_created_again):
    def set_password(password):
        credential = {"name": "leaver", "mechanism": "SCRAM-SHA-512", "password": password}
        assert request(secured, "/api/users", credential, x_vltava_session=admin)[0] == 200

    admin = token_of(secured, "admin", secured.password)
    set_password("same")
    session = {"x_vltava_session": token_of(secured, "leaver", "same")}
    set_password(None)
    if is_created_again:
        set_password("same")
    # This route needs nothing of the brokers.
    wait_for("the end of the session", lambda: "user" not in json.loads(request(secured, "/api/session", **session)[1]))
    assert request(secured, "/api/topics", **session) == (401, "log in to continue")


@pytest.mark.long
def test_a_listener_that_needs_a_certificate_is_not_used_with_the_nodes(page, new_cluster):
    authority = certificates.shared()
    broker = new_cluster().brokers[0]
    broker.settings |= {
        **authority.settings(), **authority.issue("console-node").settings(), "ssl.client.auth": "required",
        "listener.security.protocol.map": "PLAINTEXT:SSL,CONTROLLER:SSL",
    }
    broker.start()
    wait_for("readiness", lambda: broker.get("/readyz")[0] == 200, 60)
    visit(page, broker)
    expect(page.get_by_role("alert")).to_contain_text("needs a client certificate")
    assert request(broker, "/api/cluster")[0] == 503


@pytest.mark.long
def test_a_mirror_reaches_a_secured_source_with_pem_text(page, secured, broker):
    session = {"x_vltava_session": token_of(secured, "admin", secured.password)}
    [source] = json.loads(request(secured, "/api/cluster", **session)[1])["brokers"]
    visit(page, broker, "mirrors")
    click(page, "Create mirror")
    form = page.get_by_role("dialog")
    form.get_by_label("Security protocol").select_option("SASL_SSL")
    for label, text in [("Name", "old"), ("Source brokers", source["address"]), ("User", "admin"),
                        ("Password", secured.password),
                        ("Trusted certificates (PEM)", (secured.secrets / "ca.pem").read_text())]:
        form.get_by_label(label, exact=True).fill(text)
    click(form, "Preview")
    expect(form).to_contain_text("for all replicas")
