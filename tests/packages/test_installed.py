"""The packages in VLTAVA_PACKAGES, installed outside the checkout, run their READMEs' examples without Rust.

Each also runs the tests of its options, from the folder of its language.
"""

import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from pathlib import Path
from xml.etree import ElementTree

import pytest

from harness.processes import wait_for

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
LOG_OF_A_KILLED_BROKER = r"(?s)the end of the log of broker 1 \(signal: 9 \(SIGKILL\)\) ---.*INFO"


def readme(folder):
    return (ROOT / "deploy/packages" / folder / "README.md").read_text()


def example(folder, language, index=0):
    return re.findall(f"```{language}\n(.*?)```", readme(folder), re.DOTALL)[index]


def package(pattern):
    (found,) = Path(os.environ["VLTAVA_PACKAGES"]).glob(pattern)
    return found


@pytest.fixture
def project():
    """A directory, and a function that runs a command there. No cluster's files may remain."""
    with tempfile.TemporaryDirectory() as name:
        path = [it for it in os.environ["PATH"].split(":") if not Path(it, "cargo").exists() or it == "/usr/bin"]
        environment = {it: value for it, value in os.environ.items() if not it.startswith(("VLTAVA", "PYTEST"))}
        environment |= {"PATH": ":".join(path), "TMPDIR": f"{name}/tmp"}
        Path(name, "tmp").mkdir()
        Path(name, "cluster.yaml").write_text("topics:\n  - {name: applied, partitions: 4}\n")

        def run(*command, code=0, **variables):
            done = subprocess.run(command, cwd=name, env=environment | variables, text=True, stdout=subprocess.PIPE,
                                  stderr=subprocess.STDOUT, timeout=280, check=False)
            assert done.returncode == code, done.stdout
            return done.stdout

        yield Path(name), run
        wait_for("the removal", lambda: not list(Path(name).glob("tmp/vltava-*")))


def test_the_manual_has_the_examples_of_the_readmes():
    blocks = re.findall("```.*?```", (ROOT / "docs/develop/testing.md").read_text(), re.DOTALL)
    readmes = "".join(map(readme, ["python", "npm", "java", "go"]))
    assert blocks and [block for block in blocks if block not in readmes] == []


def test_the_wheel_passes_the_example(project):
    directory, run = project
    run(sys.executable, "-m", "venv", "venv")
    run("venv/bin/pip", "install", "--no-compile", package("*.whl"), "pytest==9.2.0", "confluent-kafka==2.16.1")
    (directory / "test_failover.py").write_text(example("python", "python"))
    shutil.copy(HERE / "python/test_options.py", directory)
    printed = run("venv/bin/pytest", "--strict-markers", "-Werror", code=1)
    assert "1 failed, 5 passed, 1 error in" in printed, printed
    assert "FAILED test_options.py::test_fails_on_purpose" in printed and printed.count("Vltava's brokers") == 2
    assert re.search(LOG_OF_A_KILLED_BROKER, printed)
    assert run("venv/bin/vltava", "--version").startswith("vltava ")
    assert readme("python") in next(directory.glob("venv/lib/*/*/vltava_cluster-*/METADATA")).read_text()


def test_the_npm_package_passes_the_example(project):
    directory, run = project
    run("npm", "install", "--prefix=.", "--no-audit", "--no-fund", package("*.tgz"), "kafkajs@2.2.4")
    assert (directory / "node_modules/vltava-cluster/README.md").read_text() == readme("npm")
    (directory / "failover.test.mjs").write_text(example("npm", "js"))
    assert "# pass 1" in run("node", "--test", "--test-reporter=tap")
    assert not list(directory.glob("tmp/vltava-*"))
    unstopped = """
        const { startCluster } = require("vltava-cluster");
        startCluster({ settings: { "vltava.unknown": 1 } }).catch((error) => console.log(error.message));
        startCluster({ brokers: 1 }).then((cluster) => cluster.leader("absent")).catch((it) => console.log(it.message));
    """
    printed = run("node", "--eval", unstopped)
    assert "vltava.unknown" in printed and "absent-0 does not exist" in printed


@pytest.mark.long
def test_the_options_of_the_npm_package(project):
    directory, run = project
    clients = ["kafkajs@2.2.4", "@kafkajs/confluent-schema-registry@4.1.0"]
    run("npm", "install", "--prefix=.", "--no-audit", "--no-fund", package("*.tgz"), *clients)
    shutil.copy(HERE / "node/options.test.mjs", directory)
    printed = run("node", "--test", "--test-reporter=tap", code=1)
    failed = re.findall(r"not ok \d+ - (.*)", printed)
    assert "# pass 4" in printed and failed == ["times out on purpose", "fails on purpose"], printed
    assert re.search(LOG_OF_A_KILLED_BROKER, printed) and "the end of the log of broker 3" in printed


@pytest.mark.long
def test_shared_clusters_do_not_accumulate_under_jest(project):
    directory, run = project
    run("npm", "install", "--prefix=.", "--no-audit", "--no-fund", package("*.tgz"), "jest@29.7.0")
    for name in ["first", "second"]:
        shutil.copy(HERE / "node/shared.jest.js", directory / f"{name}.test.js")
    assert "2 passed" in run("node_modules/.bin/jest", "--runInBand")


@pytest.mark.long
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
    (directory / "failover.test.mjs").write_text(example("npm", "js"))
    run(yarn, "add", f"vltava-cluster@file:{package('*.tgz')}", "./kafkajs-2.2.4.tgz", **variables)
    assert (directory / ".pnp.cjs").exists()
    assert "# pass 1" in run(yarn, "node", "--test", "--test-reporter=tap", "failover.test.mjs", **variables)


def maven_test(project, folder, examples):
    """Returns the number of tests, and the report of each one that has failed."""
    directory, run = project
    shutil.copytree(HERE / "java" / folder, directory, dirs_exist_ok=True)
    jar = shutil.copy(package("*.jar"), directory)
    with zipfile.ZipFile(jar) as archive:
        assert archive.read("META-INF/maven/io.vltava/vltava-cluster/README.md").decode() == readme("java")
    dependency = example("java", "xml").replace("VERSION", Path(jar).name.split("-")[2])
    pom = directory / "pom.xml"
    pom.write_text(pom.read_text().replace("</dependencies>", f"{dependency}</dependencies>"))
    for name, text in examples.items():
        (directory / "src/test/java" / name).write_text(text)
    variables = {
        "JAVA_TOOL_OPTIONS": f"-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Djava.io.tmpdir={directory}/tmp",
        "MAVEN_OPTS": f"-Dmaven.repo.local={os.environ['MAVEN_REPOSITORY']}",
    }
    run("sh", "-ec", example("java", "sh"), **variables)
    run("mvn", "--batch-mode", "--no-transfer-progress", "test", "-Dmaven.test.failure.ignore", **variables)
    reports = map(ElementTree.parse, directory.glob("target/*/TEST-*.xml"))
    cases = [case for report in reports for case in report.iter("testcase")]
    failed = [case for case in cases if {"failure", "error", "skipped"} & {child.tag for child in case}]
    return len(cases), {case.get("name").split("(")[0]: "".join(case.itertext()) for case in failed}


@pytest.mark.long
def test_the_jar_passes_the_example(project):
    count, failed = maven_test(project, "plain", {"FailoverTest.java": example("java", "java")})
    assert (count, set(failed)) == (6, {"failsOnPurpose", "failsToStart"}), "\n".join(failed.values())
    assert re.search(LOG_OF_A_KILLED_BROKER, failed["failsOnPurpose"])
    assert "vltava.unknown" in failed["failsToStart"]


@pytest.mark.long
def test_the_jar_passes_the_example_for_spring_boot(project):
    source = f"package shop;\n{example('java', 'java', 1)}"
    count, failed = maven_test(project, "spring", {"shop/SpringFailoverTest.java": source})
    assert (count, set(failed)) == (4, {"failsOnPurpose"}), "\n".join(failed.values())
    assert failed["failsOnPurpose"].count("the end of the log of broker") == 3


@pytest.mark.long
def test_the_go_module_passes_verification(project):
    path = "vltava.test/cluster"
    directory, run = project
    shutil.copytree(ROOT / "deploy/packages/go", directory / "vltava-cluster-go")
    (directory / "orders.go").write_text(f'package orders\n\nimport vltava "{path}"\n\nvar _ = vltava.Start\n')
    run("go", "mod", "init", "example.com/orders")
    run("go", "mod", "edit", f"-replace={path}=./vltava-cluster-go")
    run("go", "mod", "tidy")
    run("go", "mod", "verify")


@pytest.mark.long
def test_the_go_module_passes_the_example(project):
    directory, run = project
    with tarfile.open(shutil.copy(package("*-go-*.tar.gz"), directory)) as archive:
        assert archive.extractfile("vltava-cluster-go/README.md").read().decode() == readme("go")
    (directory / "failover_test.go").write_text(example("go", "go"))
    shutil.copy(HERE / "go/options_test.go", directory)
    run("go", "mod", "init", "example.com/orders")
    run("go", "mod", "edit", "-require=github.com/twmb/franz-go@v1.22.2")
    run("sh", "-ec", example("go", "sh"))
    run("go", "mod", "verify")
    printed = run("go", "test", "-v", "-vet=off", code=1)
    failed = re.findall(r"--- FAIL: (\w+)", printed)
    assert (printed.count("--- PASS"), failed) == (3, ["TestFailsOnPurpose", "TestFailsToStart"]), printed
    assert re.search(LOG_OF_A_KILLED_BROKER, printed) and "vltava.unknown" in printed
    # With a package as its argument, `go test` caches a success.
    cached = ["go", "test", "-vet=off", "-run=TestTheSingleRegistryURL", "."]
    run(*cached)
    (directory / "cluster.yaml").write_text("tropics: []\n")
    assert "tropics" in run(*cached, code=1)
