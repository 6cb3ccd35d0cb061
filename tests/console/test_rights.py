"""Who may change what: the read-only mode, and the ACLs behind purges, broker configs and connectors."""

import json
import re
from pathlib import Path

from playwright.sync_api import expect

from console.pages import commit, request, visit
from console.workers import running_worker, worker_get
from harness.processes import free_ports, wait_for
from harness.topics import create_topic, produce

ROUTER = Path(__file__).parents[2] / "crates/console/src/api.rs"
READS = {"login", "logout", "records", "connect", "connect/plugins", "connect/plugin", "connector/status",
         "connector/config", "connector/topics", "connector/offsets"}


def test_a_read_only_console_refuses_every_change_and_offers_none(page, new_cluster, tmp_path):
    [port] = free_ports(1)
    cluster = new_cluster(vltava_console_read_only="true", vltava_console_connect_url=f"http://127.0.0.1:{port}")
    broker = cluster.start().brokers[0]
    create_topic(cluster, "orders")
    produce(cluster, "orders", [{"value": "visible"}])
    commit(cluster, "readers", "orders", [0])
    posts = set(re.findall(r'\.route\("/api/([^"]+)".*post\(', ROUTER.read_text()))
    assert {"produce", "topic/purge", "connector/change", "mirror/promote", "queue/redrive", *READS} <= posts
    assert {"balancer/pause", "balancer/resume"} <= posts
    for route in posts:
        answer = request(broker, f"/api/{route}", {"name": "orders", "confirmation": "orders"})
        assert (answer == (403, "this console is read-only (vltava.console.read.only)")) == (route not in READS), route
    assert cluster.topic("orders")

    harmless = {"Read", "Export", "Previous page", "Next page", "›"}
    with running_worker(tmp_path, cluster.bootstrap, port):
        for route, text in [
            ("topics", "orders"), ("topic?name=orders", "1 record"),
            ("topic?name=orders&tab=partitions", "Leader epoch"),
            ("topic?name=orders&tab=configuration", "retention.ms"),
            ("broker?id=1&tab=configuration", "node.id"),
            ("group?name=readers", "Committed"), ("security?tab=users", "No SCRAM users"), ("connect", "RUNNING"),
            ("connector?name=lines", "Task 0"), ("connector?name=lines&tab=configuration", "connector.class"),
            ("connector?name=lines&tab=offsets", '"offsets"'), ("queues", "no queues"), ("mirrors", "No other"),
            ("balancer", "Nothing is being moved"),
        ]:
            visit(page, broker, route)
            expect(page.get_by_role("main")).to_contain_text(text)
            buttons = page.get_by_role("main").get_by_role("button").and_(page.locator(":not(.sort)"))
            assert set(buttons.all_inner_texts()) <= harmless | {"Cancel"}, route
    expect(page.get_by_text("Read-only")).to_be_visible()


def test_each_action_needs_its_acl(new_cluster, tmp_path):
    [port, users_port] = free_ports(2)
    cluster = new_cluster(vltava_console_connect_url=f"http://127.0.0.1:{port}")
    broker = cluster.brokers[0]
    broker.settings["listeners"] += f",USERS://127.0.0.1:{users_port}"
    broker.settings |= {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.users.plain.sasl.jaas.config":
            'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="a" user_alice="a";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:admin",
    }
    cluster.start()
    create_topic(cluster, "orders")
    produce(cluster, "orders", [{"value": "x"}])
    logins = [{"mechanism": "PLAIN", "user": user, "password": "a"} for user in ("admin", "alice")]
    admin, alice = (json.loads(request(broker, "/api/login", login)[1])["token"] for login in logins)

    def needs(operation, resource, route, body=None):
        """The request is refused until alice gets exactly this right."""
        def ask():
            return request(broker, f"/api/{route}", body, x_vltava_session=alice)

        status, text = ask()
        assert status == 403 and "AUTHORIZATION_FAILED" in text, (route, text)
        acl = {"principal": "User:alice", "host": "*", "permission": "ALLOW", "operation": operation,
               "resource_type": {"orders": "TOPIC", "workers": "GROUP"}.get(resource, "CLUSTER"),
               "resource_name": resource, "pattern_type": "LITERAL"}
        assert request(broker, "/api/acls", acl, x_vltava_session=admin)[0] == 200
        return json.loads(wait_for(route, lambda: (answer := ask())[0] == 200 and answer[1], 60))

    preview = needs("DESCRIBE", "orders", "topic/purge/preview", {"name": "orders", "before": "end"})
    needs("DELETE", "orders", "topic/purge",
          {"name": "orders", "confirmation": "orders", "topic_id": preview["topic_id"], "offsets": [[0, "1"]]})
    queue = {"name": "workers", "topics": ["orders"], "to": "earliest", "settings": {}}
    assert request(broker, "/api/queues/create", queue, x_vltava_session=admin)[0] == 200
    anything = queue | {"dry_run": False, "force": True, "quiet_seconds": 0, "confirmation": "workers", "job": ""}
    for route in ("queues/create", "queue/configure", "queue/redrive", "mirror/pause", "mirror/resume", "mirror/delete",
                  "mirror/verify", "mirror/promote/preview", "mirror/promote"):
        body = anything | {"topics": None} if route.startswith("mirror") else anything
        assert request(broker, f"/api/{route}", body, x_vltava_session=alice)[0] == 403, route
    for route, body in [("balancer", None), ("balancer/plan", None), ("balancer/pause", {}), ("balancer/resume", {})]:
        assert request(broker, f"/api/{route}", body, x_vltava_session=alice)[0] == 403, route
    for route in ("mirrors/assess", "mirrors/create", "mirror/update"):
        assert request(broker, f"/api/{route}", {"name": "old"}, x_vltava_session=alice)[0] == 403, route
    job = json.loads(request(broker, "/api/queue/redrive", anything | {"dry_run": True}, x_vltava_session=admin)[1])
    polls = [request(broker, f"/api/job?job={job['job']}", x_vltava_session=user)[0] for user in (admin, alice)]
    assert polls == [200, 404]
    assert not any(needs("DESCRIBE", "workers", "group/offers?name=workers").values())
    needs("DELETE", "workers", "queue/delete", {"name": "workers"})
    with running_worker(tmp_path, cluster.bootstrap, port):
        assert not needs("DESCRIBE", "kafka-cluster", "connector/status", {"name": "lines"})["may_change"]
        assert not json.loads(request(broker, "/api/balancer", x_vltava_session=alice)[1])["may_change"]
        assert request(broker, "/api/balancer/pause", {}, x_vltava_session=alice)[0] == 403
        assert request(broker, "/api/broker/configs?id=1", x_vltava_session=alice)[0] == 403
        needs("DESCRIBE_CONFIGS", "kafka-cluster", "connector/config", {"name": "lines"})
        needs("ALTER_CONFIGS", "kafka-cluster", "broker/configs", {"id": 1, "config": "log.roll.ms", "value": "9000"})
        needs("ALTER", "kafka-cluster", "connector/change", {"name": "lines", "action": "delete"})
        assert worker_get(port, "/connectors") == []
