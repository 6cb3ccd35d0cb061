"""Run in order. The last two tests fail on purpose."""

import base64
import gc
import socket
import ssl
import time
import urllib.request
from unittest.mock import Mock

import pytest
from confluent_kafka.admin import AdminClient
from vltava_cluster import Cluster, ClusterError

seen = []


def partition_counts(cluster):
    admin = AdminClient(cluster.client_config)
    return {name: len(topic.partitions) for name, topic in admin.list_topics(timeout=60).topics.items()}


@pytest.mark.vltava(brokers=1, settings={"auto.create.topics.enable": False})
def test_errors_name_their_cause(vltava):
    assert vltava.schema_registry_url == vltava.brokers[0].schema_registry_url
    assert vltava.login is None
    with pytest.raises(ClusterError, match="absent-0 does not exist"):
        vltava.leader("absent")
    vltava.stop()
    with pytest.raises(ClusterError, match="stopped"):
        vltava.brokers[0].kill()
    with pytest.raises(ClusterError, match="vltava.unknown"):
        Cluster(settings={"vltava.unknown": 1})


def test_a_cluster_needs_no_reference_and_warns_of_a_typo():
    with pytest.warns(UserWarning, match="num.partitions"):
        host, port = Cluster(1, {"num.partition": 6}, 60.0).bootstrap_servers.split(":")
    gc.collect()
    time.sleep(0.5)
    socket.create_connection((host, port)).close()


@pytest.mark.vltava(shared=True, secure=True, apply="cluster.yaml", topics={"orders": 2})
def test_the_single_registry_url_survives_a_kill(vltava):
    seen.append(vltava)
    vltava.brokers[0].kill()
    login = base64.b64encode(f"{vltava.login.username}:{vltava.login.password}".encode()).decode()
    request = urllib.request.Request(f"{vltava.single_registry_url}/subjects")
    request.add_header("Authorization", f"Basic {login}")
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=vltava.login.ca_file)) as response:
        assert response.read() == b"[]"


@pytest.mark.vltava(3, shared=True, secure=True, apply="cluster.yaml", topics={"payments": 3})
def test_the_next_test_gets_the_recovered_cluster(vltava):
    assert seen == [vltava]
    assert vltava.logs().count("(running) ---") == 3
    assert partition_counts(vltava).items() >= {"orders": 2, "payments": 3, "applied": 4}.items()


@pytest.fixture
def fake():
    return Mock(spec=Cluster)


@pytest.mark.vltava(brokers=1)
def test_fails_on_purpose(vltava, fake):
    vltava.brokers[0].kill()
    pytest.fail("on purpose")


@pytest.fixture
def application(vltava):
    pytest.fail("on purpose")


@pytest.mark.vltava(brokers=1)
def test_a_fixture_fails_on_purpose(application):
    pytest.fail("the fixture has not failed")
