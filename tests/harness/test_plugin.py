"""The plugin, in runs of pytest on small suites."""

import os
import re
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from harness.processes import wait_for

CONFIG = Path(__file__).parents[1] / "pytest.ini"
PRELUDE = """
import ctypes, signal, subprocess, threading
import pytest
from harness import process_logs

def log(directory, text, command="true"):
    # The text is reversed, so that the source in a traceback does not contain it.
    (directory / "broker.log").write_text(text[::-1])
    process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command.split()])
    process_logs.register(directory / "broker.log", process)
    return process

def hang_in_c(library):
    mutex = ctypes.create_string_buffer(64)
    for _ in range(2):
        library(None).pthread_mutex_lock(mutex)
"""
KINDS = """
def test_short(): pass

@pytest.mark.long
def test_long(): pass

@pytest.mark.cgroup_v1
def test_limited(): pass

@pytest.mark.parametrize("name", ["ext4", "xfs", pytest.param("btrfs", marks=pytest.mark.long)])
def test_disk(name): pass
"""
SHORT, LONG = {"short", "limited", "disk[ext4]", "disk[xfs]"}, {"long", "disk[btrfs]"}


@pytest.fixture
def run(tmp_path):
    def run_suite(source, *options, code=0, suite="suite", without=""):
        directory = tmp_path / suite
        directory.mkdir()
        (directory / "test_it.py").write_text(PRELUDE + textwrap.dedent(source))
        command = [sys.executable, "-m", "pytest", "-c", CONFIG, "--rootdir=.", "--confcutdir=.", "-rA",
                   "--basetemp", tmp_path / "temporary", *options]
        environment = os.environ | {"TEST_WITHOUT": without, "COLUMNS": "200"}
        done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    return run_suite


def passed(done):
    return set(re.findall(r"^PASSED test_it.py::test_(\S+)", done.stdout, re.MULTILINE))


@pytest.mark.parametrize(("options", "expected"), [([], SHORT), (["--long"], LONG), (["--with-long"], SHORT | LONG)])
def test_long_selects_the_marked_tests(run, options, expected):
    done = run(KINDS, *options)
    assert passed(done) == expected
    assert options == ["--with-long"] or f"{6 - len(expected)} deselected" in done.stdout


@pytest.mark.parametrize("options, expected", [([], {"api[Fetch]"}), (["--long"], {"api[OffsetFetch]", "api[Vote]"})])
def test_chosen_cases_of_a_long_test_stay_short(run, options, expected):
    assert expected == passed(run("""
        @pytest.mark.long(except_ids=["Fetch", "Vote"])
        @pytest.mark.parametrize("name", ["Fetch", "OffsetFetch", pytest.param("Vote", marks=pytest.mark.long)])
        def test_api(name): pass
    """, *options))


def test_marks_and_parameters_are_left_out_by_name(run):
    done = run(KINDS, without="cgroup_v1, xfs")
    assert passed(done) == {"short", "disk[ext4]"}
    assert "left out by TEST_WITHOUT=cgroup_v1: test_it.py::test_limited" in done.stdout
    assert "left out by TEST_WITHOUT=xfs: test_it.py::test_disk[xfs]" in done.stdout


@pytest.mark.parametrize(("suite", "usual"), [("cluster", 300), ("kubernetes", 1800)])
def test_each_test_has_a_timeout(run, suite, usual):
    run(f"""
        def check(seconds):
            assert seconds / 2 < signal.getitimer(signal.ITIMER_REAL)[0] <= seconds

        def test_usual(): check({usual})

        @pytest.mark.long
        def test_long(): check(1800)

        @pytest.mark.long
        @pytest.mark.timeout(7200)
        def test_exception(): check(7200)
    """, "--with-long", suite=suite)


def test_the_command_line_sets_the_timeout_of_long_tests_too(run):
    run("""
        @pytest.mark.long
        def test_long(): assert signal.getitimer(signal.ITIMER_REAL)[0] <= 200
    """, "--long", "--timeout=200")


def test_hanging_tests_and_fixtures_are_named_and_the_run_continues(run):
    done = run("""
        @pytest.fixture
        def stuck(): threading.Event().wait()

        @pytest.mark.timeout(1)
        def test_hangs(): threading.Event().wait()

        @pytest.mark.timeout(1)
        def test_waits(stuck): pass

        def test_next(): pass
    """, code=1)
    assert "FAILED test_it.py::test_hangs - Failed: Timeout" in done.stdout
    assert "ERROR test_it.py::test_waits - Failed: Timeout" in done.stdout
    assert passed(done) == {"next"}


def test_a_hang_in_c_is_named_with_stacks_and_logs(run):
    done = run("""
        @pytest.fixture(scope="session")
        def broker(tmp_path_factory): log(tmp_path_factory.mktemp("broker"), "sdrow tsal", "sleep 600")

        def test_starts(broker): pass

        @pytest.mark.timeout(2)
        def test_hangs(): hang_in_c(ctypes.CDLL)
    """, "-o", "timeout_grace=1", code=1)
    assert "\nFAILED test_it.py::test_hangs - timed out after 3 s\n" in done.stderr
    assert "in hang_in_c" in done.stderr and "last words" in done.stderr


def test_a_hang_reports_earlier_failures_and_ends_paused_processes(run):
    done = run("""
        def test_fails(): assert "ylrae"[::-1] == ""

        @pytest.mark.timeout(2)
        def test_hangs(tmp_path):
            paused = subprocess.Popen(["sleep", "60"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            process_logs.register(tmp_path / "broker.log", paused)
            (tmp_path / "broker.log").write_text(f"pid={paused.pid}")
            paused.send_signal(signal.SIGSTOP)
            hang_in_c(ctypes.CDLL)
    """, "-o", "timeout_grace=1", code=1)
    assert "'early' == ''" in done.stderr and "\nFAILED test_it.py::test_fails\n" in done.stderr
    status = Path("/proc", re.search(r"pid=(\d+)", done.stderr)[1], "status")
    wait_for("the process to end", lambda: not status.exists() or "zombie" in status.read_text())


def test_a_skip_is_a_failure(run):
    done = run("def test_skips(): pytest.skip('no tool')", code=1)
    assert "FAILED test_it.py::test_skips - a test must not skip" in done.stdout


def test_a_hang_that_holds_the_interpreter_lock_ends_with_its_stack(run):
    done = run("""
        @pytest.mark.timeout(2)
        def test_hangs(): hang_in_c(ctypes.PyDLL)
    """, "-o", "timeout_grace=0", code=1)
    assert "in test_hangs" in done.stderr


def test_a_thread_that_outlives_the_tests_ends_the_run_with_its_stack(run):
    done = run("""
        def forgotten(): threading.Event().wait()

        def test_starts(): threading.Thread(target=forgotten).start()
    """, "-o", "timeout_grace=0", code=1)
    assert "in forgotten" in done.stderr


def test_a_hang_in_the_teardown_of_a_failed_test_is_named(run):
    done = run("""
        @pytest.fixture
        def stuck():
            yield
            hang_in_c(ctypes.CDLL)

        @pytest.mark.timeout(2)
        def test_fails(stuck): assert False
    """, "-o", "timeout_grace=1", code=1)
    assert "\nFAILED test_it.py::test_fails - timed out after 3 s\n" in done.stderr


def test_a_failure_shows_the_logs_of_its_own_and_of_shared_processes(run):
    done = run("""
        def test_earlier(tmp_path, tmp_path_factory):
            log(tmp_path, "gol reilrae").wait()
            log(tmp_path_factory.mktemp("shared"), "gol derahs", "sleep 600")

        def test_fails(tmp_path):
            log(tmp_path, "gol nwo").wait()
            assert False
    """, code=1)
    assert "own log" in done.stdout and "shared log" in done.stdout and "earlier log" not in done.stdout
