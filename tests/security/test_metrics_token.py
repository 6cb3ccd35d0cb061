"""With ACLs, `/metrics` and `/readyz` name topics and groups only for the token, or for this machine."""

import re
import urllib.error
import urllib.request

import pytest
from harness.commands import run_vltava
from harness.processes import Cluster, wait_for

ACLS = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS", "vltava.metrics.kafka.names.extra": "confluent,bitnami"}
TOKEN = "0123456789abcdef"
WITH_TOKEN = {"Authorization": f"Bearer {TOKEN}"}
PROXIED = {"X-Forwarded-For": "192.0.2.1"}


@pytest.fixture
def start(tmp_path, request, monkeypatch):
    monkeypatch.setenv("VLTAVA_METRICS_TOKEN_FILE", str(tmp_path / "token"))
    (tmp_path / "token").write_text(f"{TOKEN}\n")

    def start(**settings):
        cluster = Cluster(tmp_path / "cluster", 1, **settings)
        request.addfinalizer(cluster.destroy)
        cluster.start()
        for command in (("topics", "create", "hidden-topic", "--partitions=3"), ("produce", "hidden-topic", "a"),
                        ("consume", "hidden-topic", "--group", "hidden-group", "--max", "1", "--timeout", "60")):
            run_vltava(*command, "--bootstrap-server", cluster.bootstrap)
        return cluster

    return start


def get(node, path, headers):
    request = urllib.request.Request(f"http://127.0.0.1:{node.http_port}{path}", headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.read().decode()


def series(text):
    return set(re.findall(r"^([^#].*) \S+$", text, re.M))


def test_only_the_token_and_this_machine_get_the_names(start, tmp_path):
    [node] = start(**ACLS).brokers
    wait_for("the group's lag", lambda: "hidden-group" in get(node, "/metrics", {}))
    complete = get(node, "/metrics", PROXIED | WITH_TOKEN)
    assert "hidden-group" in complete and "vltava_metrics_withheld 0\n" in complete
    unnamed = {one for one in series(complete) if "topic=" not in one and "group=" not in one}
    wrong = [PROXIED | {"Authorization": value} for value in ("Bearer", f"Bearer {TOKEN[:-1]}", f"Basic {TOKEN}")]
    for headers in (PROXIED, {"Host": "console.example"}, {"Forwarded": "for=192.0.2.1"}, *wrong):
        page = get(node, "/metrics", headers)
        assert "hidden" not in page and "vltava_metrics_withheld 1\n" in page and page.endswith("# EOF\n"), headers
        assert unnamed <= series(page)

    for replacement in ("another", ""):
        (tmp_path / "token").write_text(replacement)
        assert "hidden" not in get(node, "/metrics", PROXIED | WITH_TOKEN)
        presented = PROXIED | {"Authorization": f"Bearer {replacement}"}
        assert ("hidden" in get(node, "/metrics", presented)) == bool(replacement)
    assert TOKEN not in node.log_text()


def test_a_console_behind_a_proxy_needs_the_token_from_this_machine_too(start):
    [node] = start(**ACLS, vltava_console_hosts="console.example").brokers
    assert "hidden" not in get(node, "/metrics", {})
    assert "hidden-topic" in get(node, "/metrics", WITH_TOKEN)


def test_without_acls_every_scrape_is_complete(start):
    [node] = start().brokers
    assert "hidden-topic" in get(node, "/metrics", PROXIED | {"Authorization": "Bearer wrong"})


def test_readiness_names_a_partition_only_for_the_token(start):
    cluster = start(**ACLS)
    [node] = cluster.brokers
    node.stop()
    for partition in cluster.directory.glob("*/data/hidden-topic-0"):
        partition.rename(cluster.directory / "lost")
    node.start()
    wait_for("the warning", lambda: "hidden-topic" in get(node, "/readyz", PROXIED | WITH_TOKEN))
    for path in ("/readyz", "/readyz?verbose"):
        page = get(node, path, PROXIED)
        assert "need an operator; `vltava doctor`" in page and "hidden" not in page
