"""Each example prints what docs/develop/use-cases.md shows, and an outside project builds against the library."""

import os
import re
import shutil
import subprocess

import pytest

from harness.examples import ROOT, example_command
from security.test_cluster_secure import secure_cluster

NAMES = ["messaging", "activity_tracking", "metrics", "log_aggregation", "stream_processing", "event_sourcing"]
DOCUMENTED = dict(re.findall(r"\$ cargo run -p vltava-streams --example (\w+)\n(.*?)```",
                             (ROOT / "docs/develop/use-cases.md").read_text(), re.DOTALL))


def run_example(name, settings):
    ran = subprocess.run(example_command(name, settings), capture_output=True, text=True, timeout=300, check=False)
    # One example shows a dead letter.
    errors = re.sub(r"warning: records that went to the dead-letter topic: 1;.*\n", "", ran.stderr)
    assert (ran.returncode, errors) == (0, "")
    return ran.stdout


@pytest.mark.parametrize("name", NAMES)
def test_example_prints_its_documented_output(name, topics):
    assert run_example(name, {"bootstrap.servers": topics.cluster.bootstrap}) == DOCUMENTED[name]


def test_an_example_runs_on_a_broker_with_default_settings(make_cluster):
    assert run_example("metrics", {"bootstrap.servers": make_cluster(1).bootstrap}) == DOCUMENTED["metrics"]


@pytest.mark.long
def test_an_exactly_once_example_runs_with_tls_and_sasl(tmp_path):
    with secure_cluster(tmp_path):
        lines = (tmp_path / "vltava-cluster/client.properties").read_text().splitlines()
        settings = dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))
        assert settings["security.protocol"] == "SASL_SSL"
        assert run_example("stream_processing", settings) == DOCUMENTED["stream_processing"]


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_a_project_outside_the_checkout_builds_by_git_url(tmp_path_factory):
    project = tmp_path_factory.mktemp("outside")
    [manifest] = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/develop/streams.md").read_text(), re.DOTALL)
    head = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=ROOT, text=True).strip()
    manifest, replaced = re.subn(r'path = "[^"]+"', f'git = "file://{ROOT}", rev = "{head}"', manifest)
    assert replaced == 1
    (project / "Cargo.toml").write_text("[workspace]\n" + manifest)
    (project / "src").mkdir()
    shutil.copy(ROOT / "crates/streams/examples/word_count.rs", project / "src/main.rs")
    environment = {**os.environ, "CARGO_TARGET_DIR": str(project / "target")}
    subprocess.run(["cargo", "check", "--quiet"], cwd=project, env=environment, timeout=1800, check=True)
    shutil.rmtree(project / "target")
