"""The file source against the real logrotate."""

import subprocess
import time

from records import append, consume, file_source

from harness.connect import TIMEOUT
from harness.processes import wait_for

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
