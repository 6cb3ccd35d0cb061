"""Types the commands of the README and of the introductory pages in order. Every command must succeed."""

import os
import re
import subprocess
import tomllib
from pathlib import Path

import pytest
from harness.processes import binary, wait_for

ROOT = Path(__file__).resolve().parents[2]

#: Other stages of CI run these, or the container and Kubernetes suites do.
RUN_ELSEWHERE = ("cargo test --workspace", "docker ", "kubectl ")
CARGO_RUN = "cargo run --profile quick --"


def output_pattern(shown: str) -> str:
    """Numbers and spacing may differ, and an ellipsis stands for any text."""
    words = (re.sub(r"\d+", r"\\d+", re.escape(word)).replace("…", ".*") for word in shown.split())
    return r"\s*".join(words)


@pytest.fixture
def type_page(machine, pytestconfig):
    """Runs every `sh` block, and stops the server where the text says "Press Ctrl-C". Returns the output.

    A `text` block that follows without a blank line must be in the output of those commands.
    """

    def link_quick_build(program: Path):
        (machine.directory / "target/quick").mkdir(parents=True)
        (machine.directory / "target/quick/vltava").symlink_to(program)

    def type_block(block: str) -> str:
        if block.startswith("export PATH="):
            machine.environment["PATH"] = machine.run(f"{block.splitlines()[0]}; echo $PATH").strip()
        # Builds and installers need their registries, so they run outside the namespace.
        if block.startswith(CARGO_RUN) and pytestconfig.getoption("built"):
            link_quick_build(binary().resolve())
            machine.start(block.replace(CARGO_RUN, f"'{binary().resolve()}'"))
        elif block.startswith(CARGO_RUN):
            subprocess.run(["cargo", "build", "--profile", "quick"], cwd=ROOT, check=True)
            link_quick_build(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "quick/vltava")
            # The command runs in the checkout, but must leave no data there.
            machine.start(f"{block.strip()} --data-dir '{machine.directory}/vltava-cluster'", cwd=ROOT, env=os.environ)
        elif block.startswith("cargo install") and pytestconfig.getoption("built"):
            machine.install_built_binary()
        elif block.startswith("cargo install"):
            environment = {**os.environ, "CARGO_INSTALL_ROOT": str(machine.install_root)}
            subprocess.run(["bash", "-ec", block], cwd=ROOT, env=environment, check=True)
        elif "pip install" in block:
            subprocess.run(["bash", "-ec", block], cwd=machine.directory, check=True)
        elif block.startswith(("vltava cluster", "vltava serve")):
            machine.start(block)
            return (machine.directory / "server.out").read_text()
        elif not block.startswith(RUN_ELSEWHERE):
            return machine.run(block)
        return ""

    def type_all(page: str) -> str:
        output = ""
        steps = r"^```sh\n(.*?)^```\n(?:```text\n(.*?)^```)?|Press Ctrl-C"
        for block, shown in re.findall(steps, (ROOT / page).read_text(), re.M | re.S):
            if block:
                printed = type_block(block)
                assert re.search(output_pattern(shown), printed, re.S), f"the page shows:\n{shown}"
                output += printed
            else:
                machine.interrupt()
        return output

    return type_all


def test_the_readme_ends_with_a_client_that_survives_its_leader(machine, type_page):
    output = type_page("README.md")
    assert "Nothing acknowledged was lost." in output
    assert re.findall(r"broker (\d) \S+: live", output) == ["1", "2", "3"]
    assert re.findall(r"^(\d+) order (\d+)$", output, re.M) == [(str(n), str(n)) for n in range(10)]
    assert re.findall(r"Leader: (\d)", output) in (["1", "2"], ["1", "3"])
    assert "1 of 3 brokers failed" in machine.run("cd /; vltava health", code=1)
    wait_for("the removal of the pid file", lambda: not (machine.directory / "vltava-cluster/broker-1/pid").exists())


def test_the_quick_start(machine, type_page):
    machine.install_built_binary()
    output = type_page("docs/start/quickstart.md")
    assert "first\nsecond\nthird\n" in output
    assert "first\nsecond\nthird\nfourth\n" in output
    assert "no corruption found" in output
    assert "found no log" in machine.run("vltava log verify vltava-cluster/logs/broker-1.log", code=1)


@pytest.mark.long
def test_the_page_on_topics(machine, type_page):
    machine.install_built_binary()
    machine.start("vltava cluster")
    output = type_page("docs/start/topics.md")
    assert "orders has 6 partitions now" in output and "deleted orders-copy" in output
    # The group has gone back, and then skipped the kettle.
    assert machine.run("vltava consume orders --group billing --max 1 --values").endswith('{"item": "desk"}\n')


def test_the_command_line_reference(machine, type_page):
    machine.install_built_binary()
    assert "ahoj" in type_page("docs/reference/cli.md")


def test_health_finds_a_cluster_on_other_ports(machine):
    machine.install_built_binary()
    assert "no node answers at http://localhost:9644/livez" in machine.run("vltava health", code=1)
    machine.start("vltava cluster --brokers 1 --base-port 7000")
    for command in ("vltava health", "cd /; vltava health --data-dir ~/vltava-cluster"):
        assert machine.run(command) == "broker 1 (127.0.0.1:7002): live\n"
    machine.run("vltava health --address localhost:9644", code=1)


def test_the_version_and_the_commit_are_printed_logged_and_published(machine):
    machine.install_built_binary()
    release = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    [(version, commit)] = re.findall(r"^vltava (\S+) \((\S+)\)$", machine.run("vltava --version"))
    assert version == release

    machine.start("vltava cluster --brokers 1 --base-port 7000")
    log = machine.directory / "vltava-cluster/logs/broker-1.log"
    wait_for("the start-up line", lambda: f"vltava {version} ({commit}) starts as node 1" in log.read_text())
    scrape = "import urllib.request as r; print(r.urlopen('http://127.0.0.1:7002/metrics').read().decode())"
    metrics = machine.run(f'python3 -c "{scrape}"')
    assert f'vltava_build_info{{version="{version}"}} 1' in metrics
    assert f'vltava_commit_info{{commit="{commit}"}} 1' in metrics


def test_tools_do_not_wait_for_a_broker_that_is_not_running(machine):
    machine.install_built_binary()
    tools = [
        "topics list",
        "kafka-topics --list",
        "kafka-consumer-groups --list",
        "kafka-leader-election --election-type preferred --all-topic-partitions",
        "kafka-console-producer --topic t",
        "kafka-console-consumer --topic t",
        "kafka-share-groups --list",
        "kafka-console-share-consumer --topic t",
        "kafka-share-consumer-perf-test --topic t --num-records 1",
        "kafka-producer-perf-test --topic t --num-records 1 --throughput 1 --record-size 1",
        "kafka-consumer-perf-test --topic t --num-records 1",
    ]
    processes = [machine.spawn(f"timeout 25 vltava {tool} --broker-list localhost:9092 2>&1", stdout=subprocess.PIPE)
                 for tool in tools]
    for tool, process in zip(tools, processes, strict=True):
        assert b"is one running? try `vltava serve`" in process.communicate()[0], tool


def test_the_schema_registrys_page(machine, type_page):
    machine.install_built_binary()
    machine.start("vltava cluster")
    output = type_page("docs/develop/schemas.md")
    assert '"version":1,"id":1,' in output and '"version":3,"id":1042,' in output and "error_code" not in output


def test_the_page_on_queues(machine, type_page):
    machine.install_built_binary()
    machine.start("vltava cluster")
    output = type_page("docs/develop/queues.md")
    assert re.findall(r"^(resize|encode|publish)$", output, re.M) == ["resize", "encode", "publish", "publish"]
