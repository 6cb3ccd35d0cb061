"""One Kafka cluster and one Vltava cluster with the same settings, shared by all tests."""

import random
import zlib

import pytest

from harness.kafka import KafkaCluster
from harness.plugin import LONG_TIMEOUT_SECONDS
from harness.processes import Cluster, running
from pair import SETTINGS, Pair
from scope import Scope


def pytest_addoption(parser):
    parser.addoption("--seed", type=int, default=1, help="seeds the sequences and the choice of versions")
    parser.addoption("--all-versions", action="store_true", help="send every case in every version")
    parser.addoption("--three-brokers", dest="with_long", action="store_true", help="the same as --with-long")
    parser.addoption("--sequences", type=int, default=2, help="random sequences; both clusters restart in between")
    parser.addoption("--request-memory-mib", type=int, default=16, help="the memory limit of test_limits.py")
    parser.addoption("--steps", type=int, default=60, help="requests of each workload in a sequence")


def pytest_itemcollected(item):
    """The options multiply a test's work, and so its timeout."""
    option = item.config.getoption
    if item.name == "test_random_sequences_with_restarts":
        item.add_marker(pytest.mark.timeout(option("sequences") * (150 + 2 * option("steps"))))
    elif option("all_versions"):
        item.add_marker(pytest.mark.timeout(LONG_TIMEOUT_SECONDS))


@pytest.fixture(scope="session")
def kafka(tmp_path_factory):
    with running(KafkaCluster(tmp_path_factory.mktemp("kafka"), 1, **SETTINGS)) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def vltava(tmp_path_factory):
    with running(Cluster(tmp_path_factory.mktemp("vltava"), 1, **SETTINGS)) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def pair(vltava, kafka):
    pair = Pair(kafka, vltava)
    for side in pair.sides:
        side.await_ready()
    return pair


@pytest.fixture
def scope(pair, request):
    """Names depend on the test alone, so a test sends the same requests when it runs by itself."""
    pair.prefix = f"t{zlib.crc32(request.node.name.encode()):08x}-"
    pair.mismatches = []
    yield Scope(pair)
    pair.delete_topics()
    pair.assert_alive()
    pair.assert_no_panic()


@pytest.fixture
def choose_versions(pytestconfig):
    """The versions in which a case is sent: all, or one, which is the newest for about half of the cases."""
    def choose(label, versions):
        if pytestconfig.getoption("all_versions"):
            return versions
        draw = random.Random(f"{pytestconfig.getoption('seed')} {label}")
        return [draw.choice(versions + versions[-1:] * len(versions))]

    return choose
