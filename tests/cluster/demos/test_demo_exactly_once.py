"""`vltava demo exactly-once` succeeds with exact balances, and fails when a balance is wrong."""

import re
import subprocess

import pytest

from harness.processes import binary


@pytest.mark.long
@pytest.mark.parametrize(("options", "is_exact"), [([], True), (["--read-uncommitted"], False)])
def test_the_exit_code_follows_the_balances(tmp_path, options, is_exact):
    done = subprocess.run([binary(), "demo", "exactly-once", "--rounds", "1", "--data-dir", tmp_path, *options],
                          capture_output=True, text=True, timeout=300, check=False)
    print(done.stdout, done.stderr)
    balances = re.findall(r"^  [a-z]+ +(\d+) +(\d+)$", done.stdout, re.MULTILINE)
    assert len(balances) == 5
    assert all(expected == actual for expected, actual in balances) == is_exact
    assert done.returncode == (0 if is_exact else 1)
    assert done.stdout.count("SIGKILL") == 3
    assert re.search(r"aborted entries +[1-9]", done.stdout)
