"""`.ci/in-cache` with the real Git and Cargo. Of its three crates, `top` uses `base`, and `other` stands alone."""

import fcntl
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[2] / ".ci/in-cache"
FILES = {
    ".gitignore": "/target\n",
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["base", "other", "top"]\n',
    "base/Cargo.toml": '[package]\nname = "base"\nedition = "2024"\n',
    "base/src/lib.rs": 'pub const TEXT: &str = include_str!("../../text");\n',
    "other/Cargo.toml": '[package]\nname = "other"\nedition = "2024"\n',
    "other/src/lib.rs": "",
    "top/Cargo.toml": '[package]\nname = "top"\nedition = "2024"\n[dependencies]\nbase.path = "../base"\n',
    "top/src/main.rs": 'fn main() { print!("{}", base::TEXT) }\n',
}
ALL = ["base", "other", "top"]


@pytest.fixture
def run(tmp_path_factory):
    """Builds a fresh repository, whose program must print `text`. Returns the crates that were compiled."""
    cache = tmp_path_factory.mktemp("cache")

    def run(text, linked="first"):
        clone = tmp_path_factory.mktemp("clone")
        for name, content in (FILES | {"first": "old", "second": "other", linked: text}).items():
            (clone / name).parent.mkdir(parents=True, exist_ok=True)
            (clone / name).write_text(content)
            # Only the content may decide.
            os.utime(clone / name, (1, 1))
        (clone / "text").symlink_to(linked)
        commit = "git init -q && git add . && git -c user.name=test -c user.email=test@localhost commit -qm test"
        subprocess.run(commit, shell=True, cwd=clone, check=True)
        environment = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
        built = subprocess.run([SCRIPT, cache, "cargo", "build", "--offline", "--color=never"], cwd=clone,
                               env=environment, capture_output=True, text=True, check=False)
        assert built.returncode == 0, built.stderr
        assert subprocess.check_output(clone / "target/debug/top", text=True) == text
        return sorted(re.findall(r"Compiling (\w+)", built.stderr))

    run.cache = cache
    return run


def test_only_crates_with_other_sources_or_dependencies_are_compiled_again(run):
    assert run("old") == ALL
    assert run("old") == []
    assert run("new") == ["base", "top"]
    assert run("old") == ["base", "top"]


def test_a_restored_cache_is_used(run, tmp_path):
    run("old")
    shutil.copytree(shutil.move(run.cache, tmp_path), run.cache, symlinks=True)
    assert run("old") == []


def test_a_link_to_another_unchanged_file_counts_as_a_change(run):
    run("old")
    assert run("other", linked="second") == ALL


def test_a_run_does_not_wait_for_a_cache_that_is_in_use(run):
    run("old")
    with (run.cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert run("new") == ALL
    assert run("old") == []


def test_the_checkout_has_the_history_of_the_current_clone(run, tmp_path):
    git = "git -c user.name=test -c user.email=test@localhost"
    subprocess.run(f"git init -q full && cd full && {git} commit -q --allow-empty -m first && "
                   f"{git} commit -q --allow-empty -m second && git clone -q --depth=1 file://$PWD ../shallow",
                   shell=True, cwd=tmp_path, check=True)
    for clone, subjects in [("shallow", ["second"]), ("full", ["second", "first"]), ("shallow", ["second"])]:
        command = [SCRIPT, run.cache, "git", "log", "--format=%s"]
        assert subprocess.check_output(command, cwd=tmp_path / clone, text=True).split() == subjects


def test_a_build_from_before_the_clock_was_set_back_is_not_used(run):
    run("old")
    tomorrow = time.time() + 86_400
    for path in (run.cache / "build").rglob("*"):
        os.utime(path, (tomorrow, tomorrow))
    assert run("new") == ALL


def test_a_run_recovers_from_an_interrupted_checkout(run):
    run("old")
    (run.cache / "source/.git/index.lock").touch()
    (run.cache / "source/base/src/lib.rs").write_text("pub const")
    assert run("old") == ["base", "top"]
