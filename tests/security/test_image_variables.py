"""Users and stores from variables and JAAS files that are written for Apache's, Confluent's and Bitnami's images."""

import json
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from harness import certificates, sasl, secure, wire
from harness.kafka import QUICK_START_JVM, java_command
from harness.processes import Cluster, Home, binary, wait_for

PLAIN = f"{sasl.MODULES}.plain.PlainLoginModule"
FILE_OPTION = "-Djava.security.auth.login.config"
READY = "Kafka Server started"

#: Values of KAFKA_LISTENER_NAME_<listener>_PLAIN_SASL_JAAS_CONFIG.
VARIABLES = {
    "CONTINUED": f'{PLAIN} required \\\n  username="a" \\\n  password="b" \\\n  user_alice="secret";\n',
    "WINDOWS": f'{PLAIN} required \\\r\n  user_alice="sec\\\r\n   ret";\r\n',
    "FOLDED": f'{PLAIN} required \\ user_alice="secret" \\ user_bob="other";\n',
    "ESCAPED": PLAIN + r' required user_alice=\"secret\" user_bob="back\\\\slash" user_carol="\u017e\\t";',
    "UNQUOTED": f"{PLAIN} Required user_alice.b=p$s-w_rd.1 user_bob='it\"s';",
    "CURLY": f"{PLAIN} required user_alice=\u201csecret\u201d;",
    "COMMENTED": f'{PLAIN} /* who */ required user_alice="a//b"; // the end',
}

#: Sections `<listener>.KafkaServer` of one file.
SECTIONS = {
    "KERBEROS": f"""com.sun.security.auth.module.Krb5LoginModule required keyTab="${{user.home}}${{/}}kafka.keytab";
                    {PLAIN} required user_alice="secret";""",
    "SEVERAL": f"""{sasl.MODULES}.scram.ScramLoginModule required user_nobody="ignored";
                   {PLAIN} optional user_alice="first"; {PLAIN} sufficient user_alice="second" user_bob=word;""",
    "SLASH": f'/ one slash begins a comment\n {PLAIN} required user_alice="secret";',
    "UNCLOSED": f'{PLAIN} required user_alice="secret\n user_bob="two\\\nlines";',
    "EXPANDED": f'{PLAIN} required user_alice="a${{pin}}" user_bob="${{{{kept}}}}" user_carol="$x";',
    "SYMBOLS": f'{PLAIN} required user_\u017eofie=heslo\u20ac "user_a@b"="\\101\\q";',
}


@pytest.fixture
def cluster(tmp_path, nodes):
    cluster = Cluster(tmp_path, brokers=1)
    nodes.extend(cluster.nodes)
    return cluster


def set_variables(node, variables):
    node.home = Home("127.0.0.1", ("env", *(f"{name}={value}" for name, value in variables.items())))


def start(cluster):
    """Waits as Testcontainers does, and for nothing else."""
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        wait_for("the start", lambda node=node: READY in node.log_text() or not node.runs(), timeout=60)
        assert node.runs(), node.log_text()


def accepts(port, user, password, mechanism="PLAIN"):
    with wire.Connection(port, 30) as connection:
        return sasl.log_in(connection, mechanism, user, password).error == 0


def check(variables):
    return subprocess.run([binary(), "serve", "--check"], env=variables, capture_output=True, text=True)


@pytest.mark.long
def test_every_user_that_kafka_finds_logs_in(cluster, tmp_path):
    file = tmp_path / "jaas.conf"
    sections = "".join(f"{name.lower()}.KafkaServer {{\n{text}\n}};\n" for name, text in SECTIONS.items())
    zookeeper = 'Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="a" password="b"; };'
    file.write_bytes(b"// caf\xe9\n" + f"{sections}{zookeeper}\n/* never closed".encode())
    options = [f"{FILE_OPTION}={file}", "-Dpin=7"]
    listeners = json.dumps(VARIABLES | dict.fromkeys(SECTIONS))
    oracle = java_command(str(Path(__file__).with_name("JaasUsers.java")), listeners,
                          jvm_options=[*QUICK_START_JVM, *options, "-Dfile.encoding=UTF-8", "-Dstdout.encoding=UTF-8"])
    expected = json.loads(subprocess.check_output(oracle))

    (broker,) = cluster.brokers
    ports = {name: sasl.add_listener(broker, name) for name in expected}
    entries = {f"KAFKA_LISTENER_NAME_{name}_PLAIN_SASL_JAAS_CONFIG": value for name, value in VARIABLES.items()}
    set_variables(broker, entries | {"KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN", "KAFKA_OPTS": " ".join(options)})
    start(cluster)
    for name, users in expected.items():
        assert users, name
        for user, password in users.items():
            assert accepts(ports[name], user, password), (name, user, password)
            assert not accepts(ports[name], user, password + "x"), (name, user)
    assert not accepts(ports["SEVERAL"], "nobody", "ignored")


SASL_LISTENER = {"KAFKA_LISTENERS": "SASL_PLAINTEXT://localhost:9092", "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN"}


def test_the_last_variable_that_names_a_jaas_file_wins(tmp_path):
    order = ["JAVA_TOOL_OPTIONS", "KAFKA_HEAP_OPTS", "KAFKA_JMX_OPTS", "KAFKA_OPTS", "EXTRA_ARGS", "_JAVA_OPTIONS"]
    file = tmp_path / "with blank.conf"
    file.write_text(f'KafkaServer {{ {PLAIN} required user_alice="secret"; }};')
    for index, variable in enumerate(order):
        earlier = {name: f"{FILE_OPTION}={tmp_path}/missing" for name in order[:index]}
        done = check(SASL_LISTENER | earlier | {variable: f'-Xmx1G {FILE_OPTION}="{file}" -Dother=1'})
        assert done.returncode == 0, (variable, done.stderr)


def test_a_missing_jaas_file_matters_only_if_a_listener_needs_it(tmp_path):
    variables = SASL_LISTENER | {"KAFKA_OPTS": f"{FILE_OPTION}={tmp_path}/missing"}
    assert "missing: cannot read the file" in check(variables).stderr
    entry = {"KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG": VARIABLES["CONTINUED"]}
    assert check(variables | entry).returncode == 0
    bitnami = {"KAFKA_CFG_LISTENER_NAME_SASL_PLAINTEXT_PLAIN_SASL_JAAS_CONFIG": VARIABLES["CONTINUED"]}
    assert check(variables | bitnami).returncode == 0


def test_a_named_jaas_file_wins_over_bitnamis_users(tmp_path):
    file = tmp_path / "jaas.conf"
    variables = SASL_LISTENER | {"KAFKA_OPTS": f"{FILE_OPTION}={file}", "KAFKA_CLIENT_PASSWORDS": "secret"}
    assert "plain.sasl.jaas.config" in check(variables).stdout
    file.write_text(f'KafkaServer {{ {PLAIN} required user_alice="secret"; }};')
    done = check(variables)
    assert done.returncode == 0 and "plain.sasl.jaas.config" not in done.stdout


def test_the_check_warns_of_unsigned_tokens():
    done = check(SASL_LISTENER | {"KAFKA_SASL_ENABLED_MECHANISMS": "OAUTHBEARER",
                                  "KAFKA_VLTAVA_SASL_OAUTHBEARER_ALLOW_UNSIGNED_TOKENS": "true"})
    assert done.returncode == 0 and "anyone can log in" in done.stderr, done.stderr


@pytest.mark.long
@pytest.mark.parametrize("mechanism", ["PLAIN", "SCRAM-SHA-512"])
def test_bitnamis_users_log_in_to_a_cluster_whose_nodes_log_in_too(tmp_path, nodes, mechanism):
    cluster = Cluster(tmp_path, brokers=2, separate_controller=mechanism != "PLAIN")
    nodes.extend(cluster.nodes)
    (tmp_path / "passwords").write_text("a\\b]$; second\n")
    ports = [sasl.add_listener(broker, "CLIENT") for broker in cluster.brokers]
    for node in cluster.nodes:
        set_variables(node, {
            "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP":
                "PLAINTEXT:SASL_PLAINTEXT,CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": mechanism,
            "KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL": mechanism,
            "KAFKA_CLIENT_USERS": "alice@example.com,bob",
            "KAFKA_CLIENT_PASSWORDS_FILE": tmp_path / "passwords",
            "KAFKA_INTER_BROKER_USER": "broker",
            "KAFKA_INTER_BROKER_PASSWORD": "broker-secret",
            "KAFKA_CONTROLLER_PASSWORD": "controller-secret",
        })
    start(cluster)
    for broker, port in zip(cluster.brokers, ports, strict=True):
        for enabled in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"):
            assert accepts(port, "alice@example.com", "a\\b]$", enabled)
            assert accepts(port, "bob", "second", enabled)
            assert not accepts(port, "user", "bitnami", enabled)
            assert not accepts(port, "controller_user", "controller-secret", enabled)
        assert accepts(broker.port, "broker", "broker-secret", mechanism)
        # As in Kafka, SCRAM users belong to the cluster, so they are also clients of the controller's listener.
        controller_port = secure.listener_port(cluster.nodes[0], "CONTROLLER")
        assert accepts(controller_port, "bob", "second", mechanism) == (mechanism != "PLAIN")
        assert "-secret" not in broker.log_text() and "not a broker setting" not in broker.log_text()


@pytest.mark.parametrize(("variables", "cause"), [
    ({"KAFKA_CLIENT_USERS": "a,b", "KAFKA_CLIENT_PASSWORDS": "hunter2"}, "give each user one password"),
    ({"KAFKA_CLIENT_PASSWORDS": 'hunter2" user_x="y'}, "must not contain a double quote"),
    ({"KAFKA_CLIENT_PASSWORDS_FILE": "hunter2"}, "must name a readable text file"),
    ({"KAFKA_CFG_NODE_ID": "0"}, "no default user"),
])
def test_a_mistake_in_bitnamis_variables_is_explained_without_the_password(variables, cause):
    done = check({"KAFKA_CFG_LISTENERS": "SASL_PLAINTEXT://localhost:9092"} | variables)
    assert done.returncode == 1 and cause in done.stderr and "hunter2" not in done.stderr, done.stderr


@pytest.mark.parametrize(("kind", "variables", "needs_certificate"), [
    ("PEM", {"KAFKA_TLS_TYPE": "pem"}, True),
    ("PKCS12", {"KAFKA_CERTIFICATE_PASSWORD": certificates.PASSWORD, "KAFKA_TLS_CLIENT_AUTH": "none"}, False),
    ("PEM", {"KAFKA_TLS_CLIENT_AUTH": "none", "KAFKA_TLS_SECURE_CLIENT_AUTH": "required"}, True),
])
def test_bitnamis_stores_are_found(cluster, tmp_path, authority, kind, variables, needs_certificate):
    identity = authority.issue("node-1")
    pem = {"keystore.pem": identity.certificate, "keystore.key": identity.key, "truststore.pem": authority.certificate}
    (tmp_path / "certs").mkdir()
    for name, file in (pem if kind == "PEM" else {"keystore.jks": identity.key_store(kind)}).items():
        shutil.copyfile(file, tmp_path / f"certs/kafka.{name}")
    (broker,) = cluster.brokers
    port = sasl.add_listener(broker, "SECURE")
    protocols = {"KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:SSL"}
    set_variables(broker, variables | protocols | {"KAFKA_MOUNTED_CONF_DIR": tmp_path})
    start(cluster)

    def is_served(user):
        try:
            with secure.Access("SSL", user).connect(port) as connection:
                return wire.metadata(connection, [])["brokers"] == [1]
        except (OSError, wire.ConnectionClosed):
            return False

    assert is_served("alice")
    assert is_served(None) != needs_certificate
    if "KAFKA_TLS_TYPE" in variables:
        renewed = authority.issue("node-2")
        shutil.copyfile(renewed.key, tmp_path / "certs/kafka.keystore.key")
        shutil.copyfile(renewed.certificate, tmp_path / "certs/kafka.keystore.pem")
        expected = renewed.certificate.read_text()
        wait_for("the renewed certificate", lambda: ssl.get_server_certificate(("127.0.0.1", port)) == expected)
