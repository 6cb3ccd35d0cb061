"""`vltava demo self-healing` ends with every replica restored, the new broker filled and every record verified."""

import re
import subprocess

import pytest

from harness.processes import binary


@pytest.mark.long
def test_a_destroyed_broker_is_replaced_without_a_command(tmp_path):
    done = subprocess.run([binary(), "demo", "self-healing", "--data-dir", tmp_path],
                          capture_output=True, text=True, timeout=400, check=False)
    print(done.stdout, done.stderr)
    assert done.returncode == 0
    counts = {name: int(count) for name, count in re.findall(r"^  ([a-z ]+?) +(\d+)$", done.stdout, re.MULTILINE)}
    assert counts["acknowledged"] == counts["read back"] > counts["lost"] == 0
    [victim] = re.findall(r"killed broker (\d)", done.stdout)
    assert not (tmp_path / f"broker-{victim}").exists()
    last = re.findall(r"replicas: (.*)", done.stdout)[-1]
    assert last == ", ".join(f"6 on broker {broker}" for broker in "123456" if broker != victim)
    assert re.search(r"balancer: moving orders-\d ", done.stdout)
