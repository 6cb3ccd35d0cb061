"""Ends a test run that pytest-timeout cannot interrupt.

Python handles a signal only between bytecodes, so a call that hangs in librdkafka never sees it. pytest-timeout also
stops its timer at a test's first failure, which leaves the teardown without a limit.
"""

import faulthandler
import os
import threading
import time

import pytest
from pytest_timeout import Settings

from . import process_logs

#: How long the timer's thread gets to report before faulthandler, which needs no interpreter lock, ends the process.
REPORT_SECONDS = 3


class Backstop:
    """A pytest plugin. Create it while pytest captures no output, so that it finds the real standard error."""

    def __init__(self, grace_seconds: float) -> None:
        self.grace_seconds = grace_seconds
        self.stderr = os.fdopen(os.dup(2), "w", errors="replace")
        self.timer: threading.Timer | None = None
        self.deadline = 0.0
        #: pytest prints these only at the end of a run.
        self.failures: list[pytest.TestReport] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self.failures.append(report)

    @pytest.hookimpl(tryfirst=True)
    def pytest_timeout_set_timer(self, item: pytest.Item, settings: Settings) -> None:
        self.cancel()
        seconds = settings.timeout + self.grace_seconds
        self.deadline = time.monotonic() + seconds
        # As in pytest's own summary, the file is relative to the directory in which the run began.
        node_id = f"{os.path.relpath(item.path, item.config.invocation_params.dir)}::{item.nodeid.partition('::')[2]}"
        self.timer = threading.Timer(seconds, self.abort, [node_id, seconds])
        self.timer.daemon = True
        self.timer.start()
        self.arm_faulthandler()

    @pytest.hookimpl(trylast=True)
    def pytest_exception_interact(self) -> None:
        """pytest cancels faulthandler's timer at each failure."""
        if self.timer is not None:
            self.arm_faulthandler()

    def pytest_runtest_logfinish(self) -> None:
        self.cancel()

    def pytest_enter_pdb(self) -> None:
        self.cancel()

    def pytest_unconfigure(self) -> None:
        """A thread that a failed test left hanging would keep the interpreter from exiting."""
        self.cancel()
        faulthandler.dump_traceback_later(self.grace_seconds + REPORT_SECONDS, exit=True, file=self.stderr)

    def arm_faulthandler(self) -> None:
        remaining = max(0.0, self.deadline - time.monotonic())
        faulthandler.dump_traceback_later(remaining + REPORT_SECONDS, exit=True, file=self.stderr)

    def cancel(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
            faulthandler.cancel_dump_traceback_later()

    def abort(self, node_id: str, seconds: float) -> None:
        try:
            for failure in self.failures:
                print(f"\n{failure.longreprtext}\nFAILED {failure.nodeid}", file=self.stderr, flush=True)
            print(f"\nFAILED {node_id} - timed out after {seconds:g} s", file=self.stderr, flush=True)
            faulthandler.dump_traceback(self.stderr)
            for title, text in process_logs.tails():
                print(f"--- {title}\n{text}", file=self.stderr, flush=True)
        finally:
            # A paused broker would not notice that its parent has ended.
            process_logs.kill_all()
            os._exit(1)
