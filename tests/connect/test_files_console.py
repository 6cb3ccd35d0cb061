"""File connectors without a file, as in Kafka's connect-console-*.properties."""

import subprocess

from records import expect_text

from harness.connect import write_properties
from harness.processes import binary, free_ports


def test_lines_go_from_the_standard_input_to_the_standard_output(cluster, tmp_path, name):
    files = {
        "worker": {
            "bootstrap.servers": cluster.bootstrap,
            "offset.storage.file.filename": "offsets",
            "listeners": f"http://127.0.0.1:{free_ports(1)[0]}",
        },
        "source": {"name": f"{name}-source", "connector.class": "FileStreamSource", "topic": name},
        "sink": {"name": f"{name}-sink", "connector.class": "FileStreamSink", "topics": name},
    }
    for file, settings in files.items():
        write_properties(tmp_path / f"{file}.properties", settings)
    command = [binary(), "connect-standalone", *(f"{file}.properties" for file in files)]
    lines = [f"line {number}" for number in range(100)]
    with (
        (tmp_path / "out").open("wb") as out,
        subprocess.Popen(command, cwd=tmp_path, stdin=subprocess.PIPE, stdout=out) as worker,
    ):
        try:
            worker.stdin.write("\r\n".join(lines).encode())
            worker.stdin.close()
            expect_text(tmp_path / "out", "\n".join(lines) + "\n")
        finally:
            worker.terminate()
    assert worker.returncode == 0
