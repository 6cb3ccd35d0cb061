"""`vltava demo failover --freeze` replaces a frozen leader and loses nothing."""

import re
import subprocess

import pytest

from harness.processes import binary


@pytest.mark.long
def test_writes_and_reads_resume_while_the_leader_is_frozen(tmp_path):
    command = [binary(), "demo", "failover", "--freeze", "--kills", "1", "--rate", "50", "--data-dir", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    print(done.stdout, done.stderr)
    assert done.returncode == 0
    # The demo waits for each event before the next, so their order does not depend on the machine's speed.
    events = [r"froze broker (\d) \(leader", r"broker (?!\1)\d is elected leader", "writes are acknowledged again",
              "the consumer receives records again", r"resumed broker \1 ", r"broker \1 has caught up",
              r"freezes +1\n", "Nothing acknowledged was lost"]
    assert re.search(".*".join(events), done.stdout, re.DOTALL)
    assert "SIGKILL" not in done.stdout
