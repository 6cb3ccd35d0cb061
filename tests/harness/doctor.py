"""Waits until `vltava doctor` names a fault, and until the finding has cleared.

Patterns are regular expressions, searched for in lines of the form `severity check: problem`.
"""

import json
import re
import subprocess
from collections.abc import Callable

from .processes import Cluster, binary, wait_for

#: Every finding but those about the layout of a test's cluster, or about this machine's disk.
ANY_FAULT = r"^(?!note |.*(is nearly full|is the only voter|the quorum has \d+ voters))"

#: The notes that a busy machine or a paused node can cause in any test. They outlast their cause by minutes.
LOAD = re.compile(r"reports that (node \d+ stalled|writes to node \d+ were slow) for")

#: The doctor's `--timeout` in seconds. A run takes that long while a node is silent.
TIMEOUT = 6


def is_about_load(row: dict[str, str]) -> bool:
    return row["severity"] == "note" and bool(LOAD.search(row["problem"]))


def findings(bootstrap: str, *, with_load: bool = False, timeout: int = TIMEOUT) -> list[str]:
    command = [str(binary()), "doctor", "--bootstrap-server", bootstrap, "--output", "json", f"--timeout={timeout}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.stdout, done
    rows = [row for row in json.loads(done.stdout) if with_load or not is_about_load(row)]
    return [f"{row['severity']} {row['check']}: {row['problem']}" for row in rows]


def wait_named(cluster: Cluster, *patterns: str) -> None:
    """Until one run has a finding for each pattern. The fault must last that long."""
    _wait(cluster, f"name {patterns}", lambda found: all(_matches(pattern, found) for pattern in patterns), [])


def wait_cleared(cluster: Cluster, pattern: str = ANY_FAULT) -> None:
    """Until every check runs, and no finding matches. On a busy machine, the checks need more time."""
    _wait(cluster, f"clear {pattern}", lambda found: not _matches(f"^unknown|{pattern}", found), [20, 60])


def _matches(pattern: str, found: list[str]) -> bool:
    return any(re.search(pattern, line) for line in found)


def _wait(cluster: Cluster, what: str, is_expected: Callable[[list[str]], bool], longer_timeouts: list[int]) -> None:
    """After a run that has had no answer in time, the doctor gets the next of `longer_timeouts`."""
    found: list[str] = []
    timeouts = [TIMEOUT, *longer_timeouts]

    def attempt() -> bool:
        if len(timeouts) > 1 and _matches("no answer in time", found):
            del timeouts[0]
        found[:] = findings(cluster.bootstrap, timeout=timeouts[0])
        return is_expected(found)

    try:
        wait_for(f"the doctor to {what}", attempt, timeout=90, interval=0.2)
    except AssertionError as error:
        raise AssertionError(f"the doctor last found {found}; {error}") from None
