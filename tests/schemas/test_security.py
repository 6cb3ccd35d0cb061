"""TLS, Kafka's credentials and the ACLs of subjects."""

import base64
import http.client
import json
import ssl
from contextlib import closing

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AclBinding, AdminClient
from confluent_kafka.schema_registry import SchemaRegistryClient

from console.pages import request
from harness import certificates, sasl, wire
from harness.commands import run_vltava
from harness.every_login import SMALL_WITH_LONG_SESSION, EveryLogin
from harness.peers import Wiretap
from harness.processes import running, wait_for
from harness.secure import SecureCluster, listener_port, password
from schemas.nesting import nested_in_strings
from schemas.rest import SETTINGS, Registry, framed, record, referring


def tls(user=None):
    context = ssl.create_default_context(cafile=certificates.shared().certificate)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if user:
        identity = certificates.shared().issue(user)
        context.load_cert_chain(identity.certificate, identity.key)
    return context


def as_user(broker, user, secret=None):
    pair = base64.b64encode(f"{user}:{secret or password(user)}".encode()).decode()
    return Registry(broker, tls(), Authorization=f"Basic {pair}")


def settings(cluster):
    return {"bootstrap.servers": cluster.bootstrap, **cluster.access("admin").librdkafka()}


def add_acls(cluster, user, *acls):
    """Each is "PERMISSION OPERATION PATTERN name"."""
    admin = AdminClient(settings(cluster))
    for permission, operation, pattern, name in map(str.split, acls):
        binding = AclBinding("TOPIC", name, pattern, f"User:{user}", "*", operation, permission)
        admin.create_acls([binding])[binding].result(60)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """The nodes are not super users, and know each other by certificate only."""
    cluster = SecureCluster(tmp_path_factory.mktemp("secured"), 2, "SASL_SSL", "SSL", authorizer=True, **SETTINGS,
                            super_users="User:admin",
                            vltava_scram_initial_users=f"SCRAM-SHA-512=[name=carol,password={password('carol')}]",
                            default_replication_factor="2")
    try:
        yield cluster.start()
    finally:
        cluster.destroy()


@pytest.mark.long
def test_schemas_do_not_cross_a_plain_controller_listener(tmp_path):
    cluster = SecureCluster(tmp_path, 2, "SASL_SSL", "PLAINTEXT", **SETTINGS, default_replication_factor="2")
    with closing(Wiretap(cluster)) as wiretap, running(cluster):
        for broker in cluster.brokers:
            as_user(broker, "admin").register(f"subject-{broker.node_id}", record("Confidential"))
        assert wiretap.count(b"Confidential") == 0


def test_a_remembered_login_ends_with_its_password(secured, tmp_path):
    broker = secured.brokers[0]
    login = secured.access("admin").write(tmp_path / "admin.properties")

    def users(*arguments, **options):
        run_vltava("users", *arguments, "leaver", "-b", broker.address, "--command-config", login, **options)

    def is_accepted(secret):
        with secured.access(None).open(broker.port) as connection:
            return sasl.log_in(connection, "SCRAM-SHA-512", "leaver", secret).error == 0

    users("create", input="old")
    wait_for("the user", lambda: is_accepted("old"))
    assert as_user(broker, "leaver", "old").get("/subjects") == []
    users("delete")
    users("create", input="new")
    wait_for("the new user", lambda: is_accepted("new"))
    assert as_user(broker, "leaver", "old").refusal("GET", "/subjects").code == 40101


def test_every_broker_needs_tls_and_a_login(secured):
    for broker in secured.brokers:
        subject = f"login-{broker.node_id}"
        schema_id = as_user(broker, "admin").register(subject, record("Login"))
        assert as_user(broker, "carol").get("/subjects") == []
        for stranger in (Registry(broker, tls()), as_user(broker, "carol", "wrong"), as_user(broker, "nobody"),
                         Registry(broker, tls(), Authorization="Bearer x")):
            assert stranger.refusal("GET", f"/schemas/ids/{schema_id}").code == 40101
        with pytest.raises((OSError, http.client.HTTPException)):
            Registry(broker).get("/subjects")
        with SchemaRegistryClient({"url": broker.registry_url, "basic.auth.user.info": f"admin:{password('admin')}",
                                   "ssl.ca.location": str(certificates.shared().certificate)}) as client:
            assert client.get_versions(subject) == [1]
        wait_for("the audit event", lambda b=broker, s=subject: f"POST /subjects/{s}/versions" in b.log_text())
        assert password("admin") not in broker.log_text()


def test_without_a_login_the_cluster_id_is_confirmed_but_not_revealed(secured):
    identity = as_user(secured.brokers[0], "bob").get("/v1/metadata/id")
    query = f"?clusterId={identity['scope']['clusters']['kafka-cluster']}"
    stranger = Registry(secured.brokers[0], tls())
    assert stranger.get(f"/v1/metadata/id{query}") == identity
    for path in ("/v1/metadata/id", f"/v1/metadata/id{query}x", f"/config{query}"):
        assert stranger.refusal("GET", path).code == 40101


def test_acls_decide_per_subject(secured):
    admin, alice = (as_user(secured.brokers[0], user) for user in ("admin", "alice"))
    subjects = ["team-value", "team-a-key", "team-a-value", "read-value", "one-key", "one-value"]
    ids = {subject: admin.register(subject, record("R", f"f{index}")) for index, subject in enumerate(subjects)}
    add_acls(secured, "alice", "DENY ALL LITERAL team-a-key", "ALLOW WRITE PREFIXED team-", "ALLOW READ LITERAL read",
             "ALLOW ALL LITERAL one-value")
    wait_for("the ACLs", lambda: alice.get("/subjects") == ["one-value", "read-value", "team-a-value"])
    assert [each["subject"] for each in alice.get("/schemas")] == alice.get("/subjects")
    assert alice.get(f"/schemas/ids/{ids['read-value']}/subjects") == ["read-value"]
    assert alice.register("team-a-value", record("R", "new")) > max(ids.values())
    alice.call("PUT", "/mode/one-value?force=true", {"mode": "IMPORT"})
    hidden = {"references": [{"name": "R", "subject": "one-key", "version": 1}]}
    guid = admin.get("/subjects/one-key/versions/1")["guid"]
    for denied in [
        *(("GET", f"/schemas/ids/{ids['one-key']}{end}") for end in ("", "/schema", "/subjects", "/versions")),
        *(("GET", f"/subjects/one-key/versions{end}") for end in ("", "/1", "/1/schema", "/1/referencedby")),
        ("GET", f"/schemas/guids/{guid}"), ("GET", "/subjects/absent/versions"), ("GET", "/subjects/one-key/metadata"),
        ("GET", "/config/one-key"), ("GET", "/mode/one-key"), ("POST", "/subjects/one-key", record("R")),
        ("POST", "/compatibility/subjects/one-key/versions/1", record("R")),
        ("POST", "/subjects/read-value/versions", record("R")),
        ("POST", "/subjects/team-b-value/versions", record("S", a="R") | hidden),
        ("POST", "/subjects/one-value/versions", record("R") | {"id": 2**31 - 1}),
        ("DELETE", "/subjects/team-a-value"), ("DELETE", "/subjects/team-a-value/versions/1"),
        *((method, f"/{kind}{scope}", {}) for method in ("PUT", "DELETE") for kind in ("config", "mode")
          for scope in ("", "/:.:", "/team-a-value")),
    ]:
        refused = alice.refusal(*denied)
        assert refused.code == 40301 and "User:alice" in refused.message, denied
    assert alice.call("DELETE", "/subjects/one-value") == [1]


def test_an_alias_or_a_context_gives_no_further_rights(secured):
    admin, carol = (as_user(secured.brokers[0], user) for user in ("admin", "carol"))
    hidden = [admin.register(subject, record("Hidden")) for subject in ("not-hers", ":.other:hers-a")]
    add_acls(secured, "carol", "ALLOW ALL PREFIXED hers-", "ALLOW ALL PREFIXED :.hers:")
    wait_for("the ACLs", lambda: carol.refusal("GET", "/subjects/:.hers:a/versions").code == 40401)
    carol.register(":.hers:a", record("Hers"))
    assert carol.get("/contexts") == [".", ".hers"]
    carol.call("PUT", "/config/hers-alias", {"alias": "not-hers"})
    for denied in [
        *(("GET", f"/subjects/hers-alias{end}") for end in ("/versions", "/versions/1", "/versions/1/referencedby",
                                                            "/metadata")),
        *(("POST", path, record("Hidden")) for path in ("/subjects/hers-alias", "/subjects/hers-alias/versions",
                                                        "/compatibility/subjects/hers-alias/versions")),
        ("DELETE", "/subjects/hers-alias"), ("DELETE", "/subjects/hers-alias/versions/1"),
        ("GET", "/contexts/.other/subjects/hers-a/versions"), ("GET", f"/schemas/ids/{hidden[1]}?subject=hers-a"),
        ("PUT", "/config/:.hers:", {"compatibility": "NONE"}),
    ]:
        assert carol.refusal(*denied).code == 40301, denied


def test_an_indirect_reference_must_be_readable_too(secured):
    admin, bob = (as_user(secured.brokers[0], user) for user in ("admin", "bob"))
    admin.register("private", record("Inner", salary="int"))
    admin.register("open-middle", record("Middle", inner="Inner") | referring(Inner=("private", 1)))
    admin.call("PUT", "/config/open-middle", {"compatibility": "FULL"})
    add_acls(secured, "bob", "ALLOW WRITE PREFIXED open-")
    wait_for("the ACL", lambda: "open-middle" in bob.get("/subjects"))
    outer = record("Outer", middle="Middle") | referring(Middle=("open-middle", -1))
    # The incompatibility would name the missing field.
    emptied = record("Middle", inner={"type": "record", "name": "Inner", "fields": []})
    for path, body in [("/subjects/open-middle", outer), *(
        (f"{route}/subjects/{subject}/versions?verbose=true", body)
        for route in ("", "/compatibility") for subject, body in (("open-outer", outer), ("open-middle", emptied))
    )]:
        refused = bob.refusal("POST", path, body)
        assert refused.code == 40301 and "'private'" in refused.message, path
    middle = bob.get("/subjects/open-middle/versions/1")["id"]
    for path in (f"/schemas/ids/{middle}", "/subjects/open-middle/versions/1/schema"):
        assert bob.refusal("GET", f"{path}?format=resolved").code == 40301
    add_acls(secured, "bob", "ALLOW DESCRIBE LITERAL private")
    wait_for("the ACL", lambda: "private" in bob.get("/subjects"))
    assert "salary" in bob.refusal("POST", "/subjects/open-middle/versions", emptied).message
    assert "salary" in bob.get(f"/schemas/ids/{middle}?format=resolved")["schema"]
    assert bob.register("open-outer", outer)


def test_only_a_node_gets_the_registrys_connection(secured):
    port = listener_port(secured.brokers[0], "CONTROLLER")
    with wire.Connection(port, 60) as connection, pytest.raises((OSError, wire.ConnectionClosed)):
        connection.socket = tls("alice").wrap_socket(connection.socket, server_hostname="localhost")
        connection.socket.sendall(b"VLTAVA-K")
        wire.metadata(connection, ["_schemas"])


def test_the_console_decodes_with_its_users_rights(secured):
    broker = secured.brokers[0]
    admin, producer = as_user(broker, "admin"), Producer(settings(secured) | {"enable.idempotence": True})
    for subject in ("seen-value", "unseen"):
        producer.produce("seen", framed(admin.register(subject, record(subject[:4], n="int")), b"\2"))
    assert producer.flush(60) == 0
    add_acls(secured, "bob", "ALLOW READ LITERAL seen")
    wait_for("the ACL", lambda: all(as_user(each, "bob").get("/subjects") for each in secured.brokers))
    login = {"mechanism": "PLAIN", "user": "bob", "password": password("bob")}
    session = {"x_vltava_session": json.loads(request(broker, "/api/login", login)[1])["token"]}
    text = request(broker, "/api/records", {"topic": "seen", "from": "oldest", "limit": 9}, **session)[1]
    lines = [json.loads(line) for line in text.splitlines()]
    seen, unseen = (line["record"]["value"]["schema"] for line in lines if "record" in line)
    assert base64.b64decode(seen["json"]["base64"]) == b'{"n":1}'
    assert "User:bob is denied" in unseen["error"] and any("denied" in line.get("warning", "") for line in lines)
    assert request(broker, "/api/subject?name=unseen", **session)[0] == 403
    change = {"name": "seen-value", "confirmation": "seen-value", "versions": [1], "permanent": True, "level": "NONE",
              "format": "AVRO", "text": record("seen", "m", n="int")["schema"], "references": [], "normalize": False}
    for route in ("subject/register", "subject/delete", "compatibility"):
        assert request(broker, f"/api/{route}", change, **session)[0] == 403, route

    def offers():
        return json.loads(request(broker, "/api/subject?name=seen-value", **session)[1])["offers"]

    assert offers() == {"register": False, "configure": False, "delete": False}
    add_acls(secured, "bob", "ALLOW WRITE LITERAL seen-value")
    wait_for("the offer", lambda: offers() == {"register": True, "configure": False, "delete": False})


def test_a_token_or_a_certificate_identifies_the_user(tmp_path):
    cluster = EveryLogin(tmp_path, **SMALL_WITH_LONG_SESSION)
    (broker,) = cluster.brokers
    broker.settings["vltava.schema.registry.listener"] = "127.0.0.1:0"
    try:
        cluster.start()
        token = cluster.token_file.read_text()
        assert Registry(broker, tls(), Authorization=f"Bearer {token}").register("s", record("R")) == 1
        assert Registry(broker, tls(), Authorization=f"Bearer {token[:-8]}").refusal("GET", "/subjects").code == 40101
        broker.stop()
        broker.settings["vltava.schema.registry.listener.name"] = "mutual"
        cluster.start()
        assert [Registry(broker, tls(user)).get("/subjects") for user in ("alice", "bob")] == [["s"], []]
        with pytest.raises(OSError):
            Registry(broker, tls()).get("/subjects")
    finally:
        cluster.destroy()


def test_json_within_a_tokens_strings_does_not_overflow_the_stack(tmp_path):
    header = json.dumps({"alg": "RS256", "a": nested_in_strings()})
    cluster = EveryLogin(tmp_path, **SMALL_WITH_LONG_SESSION)
    try:
        broker = cluster.start().brokers[0]
        for text in [header, header.replace("$", "\\u0024")]:
            token = base64.urlsafe_b64encode(text.encode()).decode().rstrip("=") + ".e30.AA"
            with wire.Connection(listener_port(broker, "CLIENT"), 60) as connection:
                connection.socket = tls().wrap_socket(connection.socket, server_hostname="localhost")
                assert sasl.log_in(connection, "OAUTHBEARER", "", token).error
        assert broker.runs()
    finally:
        cluster.destroy()
