"""The recipe for a data lake, with the page's own files, delivers every row once although its worker is killed."""

import ast
import os
import re
import subprocess
from pathlib import Path

import pytest

from harness.connect import TIMEOUT, JavaWorker
from harness.processes import binary, wait_for
from harness.topics import produce

PAGE = (Path(__file__).resolve().parents[2] / "docs/develop/iceberg.md").read_text()
KILLS = 3
ROWS_PER_WRITE = 500


def settings(text):
    return dict(line.split("=", 1) for line in text.splitlines())


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_every_row_arrives_once_through_kills(make_worker, cluster, tmp_path):
    page = PAGE.replace("/tmp/warehouse", str(tmp_path / "warehouse"))
    blocks = re.findall(r"^```\w+\n(.*?)^```", page, re.M | re.S)
    pom, download, worker_file, sink_file, start, write, read = blocks
    jars = Path(os.environ["CONNECT_CLASS_PATH"]).read_text().strip()
    worker = make_worker(kind=JavaWorker, mode="Standalone", jars=jars)
    addresses = {name: worker.settings[name] for name in ("bootstrap.servers", "listeners")}
    # A restarted task would wait 45 seconds for the session of its predecessor.
    quick_restart = {"consumer.session.timeout.ms": 6000}
    worker.settings = settings(worker_file) | addresses | quick_restart

    def run(command):
        variables = {"PATH": f"{binary().parent}:{os.environ['PATH']}", "VLTAVA_BOOTSTRAP_SERVER": cluster.bootstrap}
        subprocess.run(command, shell=True, cwd=worker.directory, env=os.environ | variables, check=True)

    def ids():
        done = subprocess.run([os.environ["ICEBERG_PYTHON"], "-c", read], capture_output=True, text=True, check=False)
        print(done.stderr[-300:])
        return sorted(row["id"] for row in ast.literal_eval(done.stdout or "[]"))

    expected = [1]

    def write_more():
        numbers = range(len(expected) + 1, len(expected) + 1 + ROWS_PER_WRITE)
        produce(cluster, "orders", [{"value": f'{{"id": {number}, "item": "lamp"}}'} for number in numbers])
        expected.extend(numbers)

    def expect_rows():
        found = wait_for("the rows", lambda: set(rows := ids()) >= set(expected) and rows, TIMEOUT, interval=3)
        assert found == expected

    (worker.directory / "pom.xml").write_text(pom)
    run(download)
    run(start.splitlines()[0])
    worker.start(settings(sink_file))
    run(write)
    expect_rows()
    for _ in range(KILLS):
        write_more()
        worker.kill()
        worker.start(settings(sink_file))
        write_more()
        expect_rows()
