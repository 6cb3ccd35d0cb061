"""Profiles: which cluster a command reaches, and where its credentials go."""

import json
import shlex
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.connect import write_properties
from harness.processes import binary, free_ports, wait_for
from harness.secure import password

SECRET = password("alice")


@pytest.fixture
def run(tmp_path):
    """Runs a command of a user with an empty home. No output may contain the password."""
    def run(line, code=0, cwd=tmp_path, is_stdout=False, **variables):
        done = subprocess.run([binary(), *shlex.split(line)], input=SECRET, capture_output=True, text=True, cwd=cwd,
                              timeout=120, env={"HOME": str(tmp_path), **variables})
        assert done.returncode == code and SECRET not in done.stdout + done.stderr, done
        return done.stderr if code and not is_stdout else done.stdout

    return run


@pytest.fixture
def prod(run, every_login, tmp_path):
    """The file of the current profile."""
    write_properties(tmp_path / "client.properties", every_login.properties("PLAIN"))
    run("profile create prod --command-config client.properties")
    return tmp_path / ".config/vltava/profiles/prod.properties"


def settings(run):
    return {row["name"]: row["value"] for row in json.loads(run("profile show -o json"))}


def test_a_profile_logs_in_and_keeps_its_secret(run, prod, every_login, tmp_path):
    run("topics create profiled --timeout 60")
    assert settings(run)["sasl.jaas.config"] == "[hidden]"
    (tmp_path / "trust").symlink_to(settings(run)["ssl.truststore.location"])
    run("profile set prod --user alice sasl.mechanism=SCRAM-SHA-512 ssl.truststore.location=trust")
    assert settings(run)["sasl.password"] == "[hidden]" and "sasl.jaas.config" not in settings(run)
    run("produce profiled hello --timeout 60", cwd="/")
    run("perf produce profiled --records 1 --timeout 60")
    assert run("consume profiled --values --max 1 --timeout 60") == "hello\n"
    assert "profiled" in run(f"kafka-topics --list --bootstrap-server {every_login.bootstrap} --command-config {prod}")
    assert [path.stat().st_mode & 0o777 for path in (prod, prod.parent)] == [0o600, 0o700]


def test_the_option_precedes_the_variable_which_precedes_the_current_profile(run, prod, every_login):
    run(f"profile create plain -b {every_login.bootstrap}")
    assert "profile plain: cannot authenticate" in run("brokers", 1)
    assert "profile plain: cannot authenticate" in run("doctor", 1, is_stdout=True)
    run("brokers", VLTAVA_PROFILE="prod")
    run("brokers --profile prod", VLTAVA_PROFILE="plain")
    run(f"brokers --profile prod -b SASL_SSL://{every_login.bootstrap}")
    run("brokers", VLTAVA_COMMAND_CONFIG="client.properties")
    run("profile use prod")
    run("brokers")
    assert "the listener uses TLS" in run("brokers", 1, VLTAVA_BOOTSTRAP_SERVER=every_login.bootstrap)
    assert "the listener uses TLS" in run(f"brokers --profile '' -b {every_login.bootstrap}", 1, VLTAVA_PROFILE="prod")
    run("profile delete prod")
    assert [(row["name"], row["in_use"]) for row in json.loads(run("profile list -o json"))] == [("plain", False)]
    assert "there is no profile prod" in run("brokers --profile prod", 1)


def test_credentials_reach_no_other_server(run, prod, every_login):
    run(f"profile set prod basic.auth.user.info=alice:{SECRET}")
    [port] = free_ports(1)
    other = f"127.0.0.1:{port}"
    with socket.create_server(("127.0.0.1", port)) as server, ThreadPoolExecutor() as pool:
        for line in (f"brokers --profile prod -b {every_login.bootstrap},{other}",
                     f"consume t --set bootstrap.servers={other}", f"perf produce t --set bootstrap.servers={other}"):
            assert "profile prod is for" in run(line, 1)
        assert "profile prod is for" in run("doctor", 1, VLTAVA_PROFILE="prod", VLTAVA_BOOTSTRAP_SERVER=other)
        assert "conflicts with" in run("brokers --profile prod --command-config client.properties", 1)
        assert "vltava profile set" in run(f"consume t --set sasl.oauthbearer.token.endpoint.url=http://{other}", 1)

        listing = pool.submit(run, f"schemas list --schema-registry http://{other} --timeout 60", 1)
        server.settimeout(60)
        with server.accept()[0] as connection, connection.makefile("rb") as request:
            assert request.read(4) == b"GET "
            while header := request.readline().strip():
                assert not header.lower().startswith(b"authorization")
            connection.sendall(b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n")
        assert "401" in listing.result()


def test_a_refused_change_leaves_the_file_as_it_was(run, prod):
    before = prod.read_bytes()
    for line, cause in {
        "create prod": "exists", "create new": "--bootstrap-server", "create ../up": "a profile's name",
        "set prod -b no-port": "Invalid url", f"set prod {SECRET}": "NAME=VALUE", "set prod --unset absent": "lacks",
        "set prod security.protocol=TLS": "must be one of", "use absent": "no profile absent",
    }.items():
        assert cause in run(f"profile {line}", 1)
    assert prod.read_bytes() == before and list(prod.parent.parent.rglob("*.properties")) == [prod]


def test_concurrent_changes_are_all_kept(run, prod):
    names = [f"setting.{index}" for index in range(8)]
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: run(f"profile set prod {name}=1"), names))
    assert set(names) <= set(settings(run))


def test_a_reference_to_a_file_works_in_every_directory(run, prod, tmp_path):
    (tmp_path / "ids").write_text("id=me")
    run("profile set prod config.providers=file client.id=${file:ids:id} "
        "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider")
    run("brokers --timeout 60", cwd=prod.parent)


def test_a_current_profile_is_named_beside_a_local_cluster(run, prod, every_login, tmp_path):
    # Only the HTTP listener of the local cluster is asked, so a running one stands in for it.
    directory = tmp_path / "vltava-cluster/broker-1"
    directory.mkdir(parents=True)
    write_properties(directory / "server.properties", {
        "controller.quorum.voters": "1@local:1", "advertised.listeners": "PLAINTEXT://local:2",
        "vltava.http.listener": f"127.0.0.1:{every_login.brokers[0].http_port}"})
    wait_for("the warning", lambda: "using profile prod" in run("topics describe absent", 1), 60)
    assert "using profile" not in run("topics describe absent --profile prod", 1)
