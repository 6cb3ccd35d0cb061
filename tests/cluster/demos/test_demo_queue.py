"""`vltava demo queue` accounts for every job, and fails when one is lost."""

import re
import subprocess

import pytest

from harness.processes import binary


@pytest.mark.long
@pytest.mark.parametrize(("options", "lost"), [([], 0), (["--accept-early"], 1)])
def test_the_exit_code_follows_the_accounts(tmp_path, options, lost):
    done = subprocess.run([binary(), "demo", "queue", "--rounds", "1", "--data-dir", tmp_path, *options],
                          capture_output=True, text=True, timeout=300, check=False)
    print(done.stdout, done.stderr)
    counts = {name: int(count) for name, count in re.findall(r"^  ([a-z ]+?) +(\d+)$", done.stdout, re.MULTILINE)}
    assert (done.returncode, min(counts["lost"], 1), counts["dead letters"]) == (lost, lost, 1)
    assert counts["done"] + counts["dead letters"] + counts["lost"] == counts["submitted"] >= 100
    assert done.stdout.count("SIGKILL") == 3
