"""The packages in VLTAVA_PACKAGES, installed outside the checkout, run the manual's examples without Rust."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from harness.processes import wait_for

PAGE = Path(__file__).parents[2] / "docs/develop/testing.md"


def block(language):
    return re.search(f"```{language}\n(.*?)```", PAGE.read_text(), re.DOTALL)[1]


def package(pattern):
    (found,) = Path(os.environ["VLTAVA_PACKAGES"]).glob(pattern)
    return found


@pytest.fixture
def project():
    """A directory, and a function that runs a command there."""
    with tempfile.TemporaryDirectory() as name:
        path = [it for it in os.environ["PATH"].split(":") if not Path(it, "cargo").exists() or it == "/usr/bin"]
        environment = {it: value for it, value in os.environ.items() if not it.startswith(("VLTAVA", "PYTEST"))}
        Path(name, "tmp").mkdir()

        def run(*command, **variables):
            done = subprocess.run(command, cwd=name, env=environment | {"PATH": ":".join(path)} | variables, text=True,
                                  capture_output=True, timeout=240, check=False)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        yield Path(name), run


def test_the_wheel_passes_the_example(project):
    directory, run = project
    run(sys.executable, "-m", "venv", "venv")
    run("venv/bin/pip", "install", "--no-compile", package("*.whl"), "pytest==9.2.0", "confluent-kafka==2.16.1")
    (directory / "test_failover.py").write_text(block("python"))
    (directory / "test_errors.py").write_text("""
import gc, socket, time
import pytest
from vltava_cluster import Cluster, ClusterError

@pytest.mark.vltava(brokers=1, settings={"auto.create.topics.enable": False})
def test_errors_name_their_cause(vltava):
    assert vltava.schema_registry_url == vltava.brokers[0].schema_registry_url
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
""")
    assert "3 passed" in run("venv/bin/pytest", "--strict-markers", "-Werror", TMPDIR=str(directory / "tmp"))
    wait_for("the removal", lambda: not list(directory.glob("tmp/vltava-*")))
    assert run("venv/bin/vltava", "--version").startswith("vltava ")


def test_the_npm_package_passes_the_example(project):
    directory, run = project
    run("npm", "install", "--prefix=.", "--no-audit", "--no-fund", package("*.tgz"), "kafkajs@2.2.4")
    (directory / "failover.test.mjs").write_text(block("js"))
    assert "# pass 1" in run("node", "--test", "--test-reporter=tap", TMPDIR=str(directory / "tmp"))
    assert not list(directory.glob("tmp/vltava-*"))
    unstopped = """
        const { startCluster } = require("vltava-cluster");
        startCluster({ settings: { "vltava.unknown": 1 } }).catch((error) => console.log(error.message));
        startCluster({ brokers: 1 }).then((cluster) => cluster.leader("absent")).catch((it) => console.log(it.message));
    """
    printed = run("node", "--eval", unstopped)
    assert "vltava.unknown" in printed and "absent-0 does not exist" in printed


def test_the_npm_package_passes_the_example_under_yarn_4(project):
    """By default Yarn keeps a package in a zip file, from which no program can be started."""
    directory, run = project
    # Yarn ignores npm's settings, such as a mirror, so npm does the downloads.
    run("npm", "install", "--prefix=tools", "--no-audit", "--no-fund", "@yarnpkg/cli-dist@4.19.0")
    run("npm", "pack", "kafkajs@2.2.4")
    yarn = "tools/node_modules/.bin/yarn"
    variables = {"YARN_ENABLE_NETWORK": "0", "YARN_ENABLE_TELEMETRY": "0",
                 "YARN_GLOBAL_FOLDER": str(directory / "yarn")}
    (directory / "package.json").write_text('{"type": "module"}')
    (directory / "failover.test.mjs").write_text(block("js"))
    run(yarn, "add", f"vltava-cluster@file:{package('*.tgz')}", "./kafkajs-2.2.4.tgz", **variables)
    assert (directory / ".pnp.cjs").exists()
    assert "# pass 1" in run(yarn, "node", "--test", "--test-reporter=tap", "failover.test.mjs", **variables)
