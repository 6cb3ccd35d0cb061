"""`.ci/in-cache` with the real Git and Cargo. Of its three crates, `top` uses `base`, and `other` stands alone."""

import os
import re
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
    """Runs the program from a fresh repository with this text. Returns the crates that were compiled."""
    cache = tmp_path_factory.mktemp("cache")

    def run(text):
        clone = tmp_path_factory.mktemp("clone")
        for name, content in (FILES | {"text": text}).items():
            (clone / name).parent.mkdir(parents=True, exist_ok=True)
            (clone / name).write_text(content)
            # Only the content may decide.
            os.utime(clone / name, (1, 1))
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
    assert run("new") == ALL
