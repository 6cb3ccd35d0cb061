"""`vltava init`: its files, and clusters that run on them. tests/readme/test_production.py installs them on hosts."""

import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import urllib.error
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import pytest
from harness.certificates import EC, RSA, Authority, openssl, run
from harness.kafka import QUICK_START_JVM, class_path
from harness.processes import binary, free_ports, wait_for

HERE = Path(__file__).parent
HOSTS = ("a.example.com=zone-a", "b.example.com=zone-b", "10.0.0.3=zone-c")
FIRST = "hosts/a.example.com"
ISSUING = "/DC=com/DC=example/O=Shop+OU=Platform/CN=Issuing"


def vltava(*arguments, code=0):
    done = subprocess.run([binary(), *arguments], capture_output=True, text=True, timeout=120, umask=0)
    assert code in (None, done.returncode), done.stdout + done.stderr
    return done.stdout + (done.stderr if code else "")


class Setup:
    def __init__(self, root):
        self.root = root

    def __truediv__(self, name):
        return self.root / name

    def files(self):
        return {str(path.relative_to(self.root)): path.read_bytes() for path in self.root.rglob("*") if path.is_file()}

    def init(self, *arguments):
        """Returns the files that the run created or changed."""
        before = self.files()
        self.said = vltava("init", "--dir", self.root, *arguments)
        return {name for name, _ in self.files().items() ^ before.items()}

    def refused(self, *arguments, code=1):
        before = self.files()
        said = vltava("init", "--dir", self.root, *arguments, code=code)
        assert self.files() == before
        return said

    def verify(self, store, purpose="sslserver", trusted="ca.pem"):
        command = ["openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile", self / trusted]
        return subprocess.run([*command, "-untrusted", self / store, self / store], capture_output=True).returncode == 0

    def subject(self, store):
        return openssl("x509", "-in", self / store, "-noout", "-subject", "-nameopt", "RFC2253").strip()


@pytest.fixture
def setup(tmp_path):
    return Setup(tmp_path / "setup")


def intermediate(directory, key=RSA, *extensions):
    """The options for a team's intermediate authority. Its key is in the traditional form, as Vault exports it."""
    root = Authority(directory, "root")
    chain, key_file = directory / "chain.pem", directory / "issuing.key"
    extra = [word for it in ("keyUsage=critical,keyCertSign", *extensions) for word in ("-addext", it)]
    openssl("req", "-x509", *key, "-nodes", "-multivalue-rdn", "-subj", ISSUING, "-days", "20", "-CA", root.certificate,
            "-CAkey", root.key, *extra, "-keyout", key_file, "-out", chain)
    chain.write_text(chain.read_text() + root.certificate.read_text())
    if "ed25519" not in key:
        key_file.write_text(openssl("pkey", "-in", key_file, "-traditional"))
    return "--authority", chain, "--authority-key", key_file


def test_later_runs_change_only_what_they_are_asked_to(setup):
    setup.init(*HOSTS)
    modes = {(path.name == "install" or path.is_dir(), path.stat().st_mode & 0o777) for path in setup.root.rglob("*")}
    assert modes == {(True, 0o700), (False, 0o600)} and setup.root.stat().st_mode & 0o777 == 0o700
    assert (setup / FIRST / "vltava.service").read_text() == (HERE / "../../deploy/systemd/vltava.service").read_text()
    assert setup.init(*HOSTS) == setup.init() == set()

    assert {name.rpartition("/")[0] or name for name in setup.init("2001:db8::4=zone-a")} == {
        "cluster.json", "hosts/2001:db8::4"}
    assert "node.id=4\nprocess.roles=broker\n" in (setup / "hosts/2001:db8::4/server.properties").read_text()
    assert {name.rpartition("/")[0] for name in setup.init("--client", "shop")} == {"clients/shop"}

    stores = {name for name in setup.files() if name.endswith(("node.pem", "client.pem"))}
    assert setup.init("--renew") == stores and len(stores) == 5
    assert all(setup.verify(store, "sslclient") for store in stores)

    with (setup / "common.properties").open("a") as common:
        common.write("num.partitions=7\n")
    assert {Path(name).name for name in setup.init()} == {"server.properties"}
    (setup / "admin.password").write_text("mine\n")
    assert {Path(name).name for name in setup.init()} == {"admin.password", "admin.properties"}
    assert (setup / FIRST / "admin.password").read_text() == "mine"


def test_the_nodes_share_a_name_that_no_client_and_no_other_cluster_gets(setup, tmp_path):
    setup.init(*HOSTS, "--client", "a.example.com")
    (subject,) = {setup.subject(store) for store in setup.root.glob("hosts/*/node.pem")}
    name = subject.removeprefix("subject=CN=")
    assert f"vltava.node.principals=User:CN={name}\n" in (setup / FIRST / "server.properties").read_text()
    for wish in (name, name.upper(), f" {name}", f"x,CN={name}", "node-1", "../hosts/x", ""):
        assert "--client" in setup.refused("--client", wish, code=2)
    assert not setup.verify("clients/a.example.com/client.pem", "sslserver")

    other = Setup(tmp_path / "other")
    other.init(*HOSTS)
    assert other.subject(f"{FIRST}/node.pem") != subject


def test_mistakes_change_nothing(setup, tmp_path):
    assert "name the hosts" in setup.refused()
    for word in ("a.example.com", "a.example.com:9092=x", "../a=x", "*.example.com=x", "10.0.0.256=x", "a=x\ny=z"):
        assert "HOST=RACK" in setup.refused(word, code=2)
    assert "named twice" in setup.refused("a=x", "A=y")
    setup.init(*HOSTS)
    team = Authority(tmp_path / "team")
    assert "--replace-authority trust" in setup.refused("--authority", team.certificate, "--authority-key", team.key)
    for lost, advice in {"authorities/1.pem": "from a backup", "cluster.json": "restore that file"}.items():
        (setup / lost).rename(tmp_path / "lost")
        assert advice in setup.refused(*HOSTS, "--renew")
        (tmp_path / "lost").rename(setup / lost)


@pytest.mark.parametrize(("line", "message"), [
    ("log.retention.hours=2d", "Invalid value 2d"),
    ("vltava.durabilty=flush", "did you mean vltava.durability?"),
    ("min.insync.replica=3", "did you mean min.insync.replicas?"),
    ("vltava.remote.storage.secret.acess.key=${directory:/etc/vltava:key}", "is not a Vltava setting"),
    ("a=\\u12", "needs four hex digits"),
    *((line, "sets for each host") for line in ("node.id=1", "broker.id : 1", "broker.rack=zone-a",
                                                "process.roles=broker", "controller.quorum.voters=1@a:9093",
                                                "advertised.listeners=CLIENT://old.example.com:9092")),
    ("vltava.http.listener=a.example.com:9644", "every host would listen on a.example.com:9644"),
    ("listeners=CLIENT://10.0.0.3:9092,CONTROLLER://:9093,CERTIFICATE://:9094", "every host would listen on 10.0.0.3"),
    ("listeners=CLIENT://old.example.com:9092,CONTROLLER://:9093,CERTIFICATE://:9094", "would listen on old.example"),
    ("listeners=CLIENT://:9092,CONTROLLER://:19093,CERTIFICATE://:9094", "the controller listener cannot be on"),
    ("listeners=CLIENT://:9092,CONTROLLER://localhost:9093,CERTIFICATE://:9094", "controller listener cannot be on"),
])
def test_broken_and_per_host_common_settings_reach_no_host(setup, line, message):
    setup.init(*HOSTS)
    with (setup / "common.properties").open("a") as common:
        common.write(f"{line}\n")
    said = setup.refused("--renew")
    assert "common.properties" in said and said.count(message) == 1


def test_common_settings_may_come_from_providers_and_unknown_ones_warn(setup):
    setup.init(*HOSTS)
    with (setup / "common.properties").open("a") as common:
        for name in ("broker.rack", "listeners", "advertised.listeners", "log.retention.hours"):
            common.write(f"{name}=${{directory:/etc/vltava:{name}}}\n")
        common.write("num.partition=3\n")
    setup.init()
    assert re.findall(r"warning: (\S+)", setup.said) == ["num.partition"]


def test_a_later_run_adds_the_metrics_token_and_changes_no_setting(setup, tmp_path):
    setup.init(*HOSTS)
    for token in list(setup.root.rglob("metrics.token")):
        token.unlink()
    assert {Path(name).name for name in setup.init()} == {"metrics.token"}
    assert "metrics.token to Prometheus" in setup.said
    assert not install(setup / FIRST, tmp_path / "host")
    token = (setup / "metrics.token").read_text()
    assert len(token) == 32 and (tmp_path / "host/etc/vltava/metrics.token").read_text() == token


def test_a_host_names_topics_only_for_the_token_on_the_consoles_port(setup, loopback):
    setup.init("127.0.0.1=zone-a")
    loopback.start("127.0.0.1")
    loopback.wait_ready("127.0.0.1")
    admin = loopback.login("admin.properties")
    wait_for("the login", lambda: "admin" in vltava("users", "list", *admin, code=None))
    vltava("topics", "create", "hidden-topic", *admin)
    context = ssl.create_default_context(cafile=setup / "ca.pem")
    token = {"Authorization": f"Bearer {(setup / 'metrics.token').read_text()}"}

    def get(url, headers):
        request = urllib.request.Request(url, headers=headers)
        with urllib.request.urlopen(request, timeout=60, context=context) as answer:
            return answer.read().decode()

    console = f"https://127.0.0.1:{loopback.ports[9645]}"
    wait_for("the topic's series", lambda: "hidden-topic" in get(f"{console}/metrics", token))
    anonymous = get(f"{console}/metrics", {})
    assert "hidden-topic" not in anonymous and 'store="keystore"' in anonymous
    with pytest.raises(urllib.error.HTTPError, match="401"):
        get(f"{console}/api/topics", token)


def test_a_removed_host_stays_removed_and_keeps_its_id(setup):
    setup.init(*HOSTS, "d=zone-a")
    assert "is a voter" in setup.refused("--remove", "a.example.com")
    assert {name.rpartition("/")[0] or name for name in setup.init("--remove", "d")} == {"cluster.json", "hosts/d"}
    assert setup.init() == set() and not (setup / "hosts/d").exists()
    assert "no host d" in setup.refused("--remove", "d")
    setup.init("e=zone-a")
    assert "(node 5 in zone-a)" in setup.said


def test_a_cluster_that_grew_from_one_host_is_warned_until_it_is_redundant(setup):
    for host in HOSTS:
        setup.init(host)
    setup.init()
    assert "loss of one voter" in setup.said and "one replica" not in setup.said
    with (setup / "common.properties").open("a") as common:
        common.write("default.replication.factor=1\n")
    setup.init()
    assert "one replica" in setup.said
    (setup / "cluster.json").write_text((setup / "cluster.json").read_text().replace("false", "true"))
    with (setup / "common.properties").open("a") as common:
        common.write("default.replication.factor=3\n")
    setup.init()
    assert "warning" not in setup.said


def test_due_certificates_are_named_and_only_the_named_are_renewed(setup):
    setup.init(*HOSTS, "--client", "billing")
    assert setup.init("--client", "billing", "--renew", "--days", "10") == {"clients/billing/client.pem"}
    assert setup.init(HOSTS[0], "--renew") == {f"{FIRST}/node.pem"}
    assert re.findall(r"certificate of (\S+) expires", setup.said) == ["billing"]


def test_lost_settings_and_an_empty_password_are_reported(setup):
    setup.init(*HOSTS)
    assert "profile create" in setup.said and "warning" not in setup.said
    (setup / "common.properties").unlink()
    (setup / "admin.password").write_text("\n")
    setup.init()
    for text in ("common.properties was missing", "admin.password had no password", "profile set"):
        assert text in setup.said


@pytest.mark.parametrize("successor", ["generated", "team"])
def test_an_expired_authority_is_replaced(setup, tmp_path, successor):
    old = Authority(tmp_path / "old")
    setup.init(*HOSTS, "--authority", old.certificate, "--authority-key", old.key)
    openssl("x509", "-in", old.certificate, "-signkey", old.key, "-days", "-1", "-out", setup / "authorities/1.pem")
    for store in setup.root.glob("hosts/*/node.pem"):
        shutil.copy(setup / "authorities/1.pem", store)
    assert "--replace-authority trust" in setup.refused("--authority-key", old.key)
    assert "with --authority," in setup.refused("--replace-authority", "trust", "--authority-key", old.key)
    assert "issues no certificates" in setup.refused("--replace-authority", "trust", "--client", "shop")
    team = intermediate(tmp_path / "team", EC) if successor == "team" else ()
    for step in ("trust", "issue", "retire"):
        setup.init("--replace-authority", step, *team)
    assert setup.verify(f"{FIRST}/node.pem")


def install(files, host, *options):
    """Runs a host's script below the directory `host`, without root. Returns the refusal, if any."""
    script = (files / "install").read_text().replace("$(id -u)", "0")
    script = re.sub(r'-g "\$4"|-o vltava -g vltava|id vltava .*', "", script)
    script = re.sub(r"/(etc|var|usr)/", rf"{host}/\1/", script)
    before = Setup(host).files()
    done = subprocess.run(["sh", "-c", script, files / "install", *options], capture_output=True, text=True, timeout=60)
    assert (done.returncode, Setup(host).files()) == (1, before) if done.stderr else done.returncode == 0, done.stderr
    return done.stderr


def test_install_refuses_the_files_of_another_setup_or_node(setup, tmp_path):
    other, host, team = Setup(tmp_path / "other"), tmp_path / "host", intermediate(tmp_path / "team", EC)
    settings = host / "etc/vltava/server.properties"
    for each in (setup, other):
        each.init(*HOSTS, *team)
    assert not install(setup / FIRST, host)
    settings.write_text("# Edited\n")
    assert not install(setup / FIRST, host) and settings.read_text() == "# Edited\n"
    for options in ((), ("--one-step",)):
        assert "another cluster" in install(other / FIRST, host, *options)
    assert "for node 2" in install(other / "hosts/b.example.com", host, "--force")
    assert not install(other / FIRST, host, "--force")
    assert settings.read_text() == (other / FIRST / "server.properties").read_text()
    assert "another cluster" in install(setup / FIRST, host)


@pytest.mark.parametrize(("installed", "rounds"), [((), 3), (("trust",), 2)])
def test_install_refuses_to_skip_a_step_and_catches_up_in_safe_rounds(setup, tmp_path, installed, rounds):
    host, etc = tmp_path / "host", tmp_path / "host/etc/vltava"
    setup.init(*HOSTS)
    assert not install(setup / FIRST, host)
    for step in ("trust", "issue", "retire"):
        setup.init("--replace-authority", step)
        assert step not in installed or not install(setup / FIRST, host)
    assert "--one-step" in install(setup / FIRST, host)
    for number in range(rounds):
        old = shutil.copytree(etc, tmp_path / str(number))
        assert not install(setup / FIRST, host, "--one-step")
        assert setup.verify(old / "node.pem", trusted=etc / "ca.pem")
        assert setup.verify(etc / "node.pem", trusted=old / "ca.pem")
    assert all((etc / name).read_text() == (setup / FIRST / name).read_text() for name in ("ca.pem", "node.pem"))


def test_the_next_run_completes_one_that_stopped_at_any_file(setup, tmp_path):
    for number, name in enumerate(sorted(setup.init(HOSTS[0]))):
        stopped = Setup(tmp_path / str(number))
        obstacle = stopped / f"{name}.tmp"
        obstacle.mkdir(parents=True)
        if name.startswith("hosts/"):
            # The hosts' directories never exist before cluster.json.
            shutil.copytree(setup / "authorities", stopped / "authorities")
            shutil.copy(setup / "cluster.json", stopped.root)
        assert "cannot write" in vltava("init", "--dir", stopped.root, HOSTS[0], code=1)
        obstacle.rmdir()
        obstacle.write_text("half")
        written = stopped.files().keys() - {f"{name}.tmp"}
        assert not stopped.init(HOSTS[0]) & written
        assert stopped.files().keys() == setup.files().keys() and stopped.verify(f"{FIRST}/node.pem")


def test_at_each_step_of_a_replacement_old_and_new_files_trust_each_other(setup, tmp_path):
    setup.init(*HOSTS, "--client", "shop")
    assert "begin with" in setup.refused("--replace-authority", "issue")
    team = intermediate(tmp_path / "team", EC)
    for step in ("trust", "issue", "retire"):
        old = tmp_path / step
        shutil.copytree(setup.root, old)
        assert "authorities/1.pem" not in setup.init("--replace-authority", step, *team)
        assert setup.init("--replace-authority", step, *team) == set()
        for store in (f"{FIRST}/node.pem", "clients/shop/client.pem"):
            assert setup.verify(old / store, "sslclient") and setup.verify(store, "sslclient", old / "ca.pem")
        if step == "trust":
            assert "--replace-authority issue" in setup.refused("--replace-authority", "retire")
    assert not setup.verify(tmp_path / "trust" / FIRST / "node.pem")


@pytest.mark.long(except_ids=["Ed25519"])
@pytest.mark.parametrize("key", [RSA, ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-384"), ("-newkey", "ed25519")],
                         ids=["RSA", "P-384", "Ed25519"])
def test_a_teams_intermediate_authority_signs_and_its_key_is_not_copied(setup, tmp_path, key):
    team = intermediate(tmp_path / "team", key)
    setup.init(*HOSTS, *team)
    assert "the authority expires in 19 days" in setup.said
    assert (setup / "ca.pem").read_text() == (tmp_path / "team/root.crt").read_text()
    assert setup.verify(f"{FIRST}/node.pem")
    assert "PRIVATE" not in (setup / "authorities/1.pem").read_text()
    assert setup.init() == setup.init(*HOSTS, *team) == set()
    assert "add --authority-key" in setup.refused("--renew")

    openssl("pkey", "-in", team[3], "-aes256", "-passout", "pass:open sesame", "-out", tmp_path / "encrypted.key")
    (tmp_path / "password").write_text("open sesame\n")
    setup.init("--client", "shop", "--authority-key", tmp_path / "encrypted.key",
               "--authority-key-password-file", tmp_path / "password")
    assert setup.verify("clients/shop/client.pem", "sslclient")


def test_an_authority_that_cannot_serve_the_hosts_is_refused(setup, tmp_path):
    for number, limit in enumerate(["extendedKeyUsage=serverAuth", "nameConstraints=permitted;DNS:example.org"]):
        assert "nodes would refuse" in setup.refused(*HOSTS, *intermediate(tmp_path / str(number), EC, limit))
    team = Authority(tmp_path / "team")
    leaf = team.issue("leaf")
    assert "does not belong" in setup.refused(*HOSTS, "--authority", team.certificate, "--authority-key", leaf.key)
    assert "CA:TRUE" in setup.refused(*HOSTS, "--authority", leaf.certificate, "--authority-key", leaf.key)

    openssl("req", "-x509", "-key", team.key, "-subj", "/CN=Without key usage", "-out", tmp_path / "lax.pem")
    setup.init(*HOSTS, "--authority", tmp_path / "lax.pem", "--authority-key", team.key)
    assert "Python 3.13" in setup.said


class Loopback:
    """Runs hosts that are named by loopback addresses. Only paths, ports and the addresses to bind are replaced."""

    def __init__(self, setup, cleanup):
        self.setup, self.cleanup = setup, cleanup
        self.ports = dict(zip((9092, 9093, 9094, 9644, 9645), free_ports(5), strict=True))

    def localized(self, name, text):
        path = self.setup.root.parent / name
        path.write_text(re.sub(r":(909[234]|964[45])\b", lambda port: f":{self.ports[int(port[1])]}", text))
        return path

    def start(self, host):
        own, address = self.setup / "hosts" / host, socket.gethostbyname(host)
        text = (own / "server.properties").read_text().replace("/etc/vltava", str(own))
        text = text.replace("/var/lib/vltava", str(self.setup.root.parent / host))
        text = text.replace("://:", f"://{address}:").replace("0.0.0.0", address)
        shutil.copy(own / "metrics.token", self.setup.root.parent)
        serve = [binary(), "serve", self.localized(f"{host}.properties", text), "--parent", str(os.getpid())]
        node = self.cleanup.enter_context(subprocess.Popen(serve, umask=0o027))
        self.cleanup.callback(node.kill)

    def wait_ready(self, host):
        probe = ("health", "--ready", "--address", f"{host}:{self.ports[9644]}")
        wait_for(host, lambda: vltava(*probe, code=None) == "ready\n", 120, 0.2)

    def login(self, file):
        return "--command-config", self.localized(Path(file).name, (self.setup / file).read_text())


@pytest.fixture
def loopback(setup):
    with ExitStack() as cleanup:
        yield Loopback(setup, cleanup)


@pytest.mark.long
def test_the_cluster_passes_the_checklist_takes_a_host_and_serves_a_client(setup, loopback):
    hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    setup.root.mkdir()
    (setup / "admin.password").write_text("a+b/c-d_e.f==\n")
    setup.init(*(f"{host}=zone-{host}" for host in hosts))
    for host in hosts:
        loopback.start(host)
    for host in hosts:
        loopback.wait_ready(host)

    setup.init("127.0.0.4=zone-127.0.0.1", "--client", "shop")
    loopback.start("127.0.0.4")
    loopback.wait_ready("127.0.0.4")
    admin, shop = loopback.login("admin.properties"), loopback.login("clients/shop/client.properties")
    vltava("topics", "create", "orders", "--partitions", "4", *admin)
    vltava("topics", "create", "other", *shop, code=1)
    vltava("kafka-acls", "--bootstrap-server", f"127.0.0.1:{loopback.ports[9092]}", "--add", "--producer",
           "--allow-principal", "User:CN=shop", "--topic", "orders", *admin)
    wait_for("the client's record", lambda: subprocess.run([binary(), "produce", "orders", "x", *shop]).returncode == 0)

    rows = json.loads(vltava("doctor", "--production", "--timeout", "60", "-o", "json", *admin, code=None))
    for check in ("replication", "racks", "security"):
        assert {row["severity"] for row in rows if row["check"] == check} == {"ok"}, rows


@pytest.mark.parametrize("authority", ["generated", "intermediate"])
@pytest.mark.long
def test_java_go_node_and_python_accept_the_certificates(setup, loopback, tmp_path, authority):
    team = intermediate(tmp_path / "team") if authority == "intermediate" else ()
    setup.init("localhost=a", "--client", "shop", *team)
    loopback.start("localhost")
    loopback.wait_ready("localhost")
    trusted, own, port = setup / "clients/shop/ca.pem", setup / "clients/shop/client.pem", loopback.ports[9094]

    # These flags are the default of Python 3.13.
    context = ssl.create_default_context(cafile=trusted)
    context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.load_cert_chain(own)
    context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname="localhost").close()

    run("node", HERE / "clients/handshake.cjs", trusted, own, str(port))
    run("go", "run", HERE / "clients/handshake.go", trusted, own, str(port))
    run("java", *QUICK_START_JVM, "-cp", class_path(), "org.apache.kafka.tools.TopicCommand", "--list",
        "--bootstrap-server", f"localhost:{port}", *loopback.login("clients/shop/client.properties"))
