"""The file connectors against the real logrotate."""

import gzip
import socket
import subprocess
import time

import pytest
from confluent_kafka import Producer
from records import append, file_sink, file_source, wait_for_commit

from harness.connect import TIMEOUT
from harness.processes import wait_for
from harness.topics import consume

STYLES = {
    "create": ["create"],
    "nocreate": ["nocreate", "compress"],
    "delayed": ["create", "compress", "delaycompress"],
    "dated": ["create", "compress", "dateext", "dateformat -%s"],
    "extension": ["create", "compress", "extension .log"],
    "truncated": ["copytruncate", "compress"],
    "moved": ["renamecopy", "olddir old", "createolddir"],
    "deleted": ["create", "compress", "rotate 1"],
}
ROTATIONS = 3
LINES = 50


def write_lines(log, part):
    append(log, "".join(f"line {part * LINES + number}\n" for number in range(LINES)))


def rotate(directory, logs):
    config = directory / "logrotate.conf"
    blocks = ["\n".join([f'"{logs[style]}" {{', "rotate 9", *options, "}\n"]) for style, options in STYLES.items()]
    config.write_text("".join(blocks))
    config.chmod(0o644)
    command = ["logrotate", "--force", "--state", directory / "logrotate.state", config]
    # The date suffix has to be a new one.
    time.sleep(1.1)
    subprocess.run(command, check=True, timeout=TIMEOUT)


@pytest.mark.long
def test_rotations_while_the_worker_is_down_lose_nothing_in_silence(make_worker, cluster, tmp_path, name):
    logs = {style: tmp_path / style / "app.log" for style in STYLES}
    settings = {"value.converter": "StringConverter", "vltava.rotated.directory": "old"}
    sources = [file_source(f"{name}-{style}", log) | settings for style, log in logs.items()]
    for log in logs.values():
        log.parent.mkdir(mode=0o700)
        write_lines(log, 0)
    worker = make_worker({"exactly.once.source.support": "enabled", "offset.storage.topic": f"{name}-offsets"})
    worker.start(*sources)
    for style in STYLES:
        consume(cluster, f"{name}-{style}", LINES)
    worker.kill()

    for part in range(1, ROTATIONS + 2):
        if part > 1:
            rotate(tmp_path, logs)
        for log in logs.values():
            write_lines(log, part)
    worker.start(*sources)

    for style in STYLES:
        parts = [0, ROTATIONS, ROTATIONS + 1] if style == "deleted" else range(ROTATIONS + 2)
        expected = [f"line {part * LINES + number}".encode() for part in parts for number in range(LINES)]
        assert [record.value() for record in consume(cluster, f"{name}-{style}", len(expected))] == expected, style
        if style != "deleted":
            assert worker.task(f"{name}-{style}-source")["gaps"] == 0, style
    gap = wait_for("the gap", lambda: worker.task(f"{name}-deleted-source")["last_gap"], TIMEOUT)
    assert f"{logs['deleted']} was truncated, replaced or deleted" in gap["message"]


@pytest.mark.long
def test_a_rotation_and_a_crash_before_the_first_record_lose_nothing(make_worker, cluster, tmp_path, name):
    logs = {style: tmp_path / style / "app.log" for style in STYLES}
    settings = {"value.converter": "StringConverter", "vltava.rotated.directory": "old"}
    sources = [file_source(f"{name}-{style}", log) | settings for style, log in logs.items() if style != "extension"]
    for log in logs.values():
        log.parent.mkdir(mode=0o700)
        write_lines(log, 0)
    offsets = tmp_path / "offsets"
    with socket.create_server(("127.0.0.1", 0)) as silent:
        broker = f"127.0.0.1:{silent.getsockname()[1]}"
        worker = make_worker({"offset.storage.file.filename": offsets, "producer.bootstrap.servers": broker})
        worker.launch(*sources)
        count = len(sources)
        wait_for("the offsets", lambda: offsets.exists() and offsets.read_text().count("filename") == count, TIMEOUT)
        worker.kill()
    rotate(tmp_path, logs)
    for log in logs.values():
        write_lines(log, 1)
    worker = make_worker({"offset.storage.file.filename": offsets}).start(*sources)
    expected = [f"line {number}".encode() for number in range(2 * LINES)]
    for source in sources:
        assert [record.value() for record in consume(cluster, source["topic"], len(expected))] == expected, source
    assert worker.task(f"{name}-create-source")["gaps"] == 0


@pytest.mark.long
@pytest.mark.parametrize("method", ["copytruncate", "create", "renamecopy"])
def test_a_backdated_copy_is_found(make_worker, cluster, tmp_path, name, method):
    """logrotate gives the compressed file the time that the log had before `prerotate`."""
    log, config = tmp_path / "logs" / "app.log", tmp_path / "logrotate.conf"
    log.parent.mkdir(mode=0o700)
    config.write_text(f'"{log}" {{\nrotate 9\n{method}\ncompress\nprerotate\necho waiting; read line\nendscript\n}}\n')
    config.chmod(0o644)
    write_lines(log, 0)
    source = file_source(name, log) | {"value.converter": "StringConverter"}
    worker = make_worker().start(source)
    command = ["logrotate", "--force", "--state", tmp_path / "state", config]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as rotation:
        assert rotation.stdout.readline() == b"waiting\n"
        write_lines(log, 1)
        consume(cluster, name, 2 * LINES)
        worker.stop()
        write_lines(log, 2)
        rotation.communicate(b"\n", TIMEOUT)
    assert rotation.returncode == 0
    write_lines(log, 3)
    worker.start(source)
    expected = [f"line {number}".encode() for number in range(4 * LINES)]
    wait_for("the last line", lambda: consume(cluster, name)[-1].value() == expected[-1], TIMEOUT)
    assert [record.value() for record in consume(cluster, name)] == expected
    assert worker.task(f"{name}-source")["gaps"] == 0


@pytest.mark.long
def test_a_busy_sink_loses_no_line_to_copytruncate(make_worker, cluster, tmp_path, name):
    out, config = tmp_path / "logs" / "out.log", tmp_path / "logrotate.conf"
    out.parent.mkdir(mode=0o700)
    config.write_text(f'"{out}" {{\nrotate 99\ncopytruncate\ncompress\n}}\n')
    config.chmod(0o644)
    worker = make_worker().start(file_sink(name, out) | {"value.converter": "StringConverter"})
    producer, count = Producer({"bootstrap.servers": cluster.bootstrap, "linger.ms": 0, "enable.idempotence": True}), 0

    def send():
        nonlocal count
        producer.produce(name, b"%d %s" % (count, b"x" * 2000), partition=0)
        count += 1
        time.sleep(0.001)

    def wait_for_all():
        assert producer.flush(TIMEOUT) == 0
        wait_for_commit(worker, f"{name}-sink", count)

    send()
    wait_for_all()
    for _ in range(30):
        for _ in range(100):
            send()
        with subprocess.Popen(["logrotate", "--force", "--state", tmp_path / "state", config]) as rotation:
            while rotation.poll() is None:
                send()
        assert rotation.returncode == 0
    send()
    wait_for_all()
    worker.stop()
    texts = [out.read_bytes(), *(gzip.decompress(path.read_bytes()) for path in out.parent.glob("*.gz"))]
    lines = [line for text in texts for line in text.splitlines(keepends=True) if line.endswith(b"\n")]
    assert {int(line.split()[0]) for line in lines} == set(range(count))
    assert "was truncated" not in worker.log_text()
