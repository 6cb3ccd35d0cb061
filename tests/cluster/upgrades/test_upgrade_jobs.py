"""The scrub and the expiry of producers continue from the progress that an earlier release saved."""

import re
import time

import pytest

from harness.commands import run_vltava
from harness.processes import running, wait_for
from harness.skipping_clock import DAY, HOUR
from upgrade import archives, fixture, jobs
from upgrade.jobs import CLOSED_SEGMENTS, INTERRUPTED_AT, PROGRESS


@pytest.mark.parametrize("release", ["8ce3c53", pytest.param("d3f33d2", marks=pytest.mark.long), "284705e"])
@pytest.mark.parametrize("has_progress, segments, producers", [
    (True, CLOSED_SEGMENTS - INTERRUPTED_AT, []),
    (False, 2 * CLOSED_SEGMENTS, [fixture.PRODUCER_ID]),
], ids=["saved", "control"])
def test_the_jobs_continue_two_days_later(tmp_path, clock, release, has_progress, segments, producers):
    """A producer expires after a day, and a scrub is repeated after a week."""
    archives.unpack(f"{release}-jobs", tmp_path)
    cluster = jobs.single_broker(tmp_path)
    broker = cluster.broker(1)
    clock.sleep(int((broker.data / PROGRESS).stat().st_mtime - time.time()) + 2 * DAY)
    if not has_progress:
        (broker.data / PROGRESS).unlink()
    with running(cluster):
        rounds = wait_for("the scrub", lambda: re.findall(r"closed segments segments=(\d+)", broker.log_text()))
        assert rounds == [str(segments)]
        clock.run([broker], HOUR)
        describe = ("describe-producers", "--topic", "events", "--partition", 0)
        listed = run_vltava("kafka-transactions", "--bootstrap-server", broker.address, *describe).stdout
        assert [int(line.split()[0]) for line in listed.splitlines()[1:]] == producers
