"""What `docker build` receives from a clone, as Docker's SDK applies `.dockerignore`. No engine is needed."""

import re
import subprocess
from pathlib import Path, PureWindowsPath

import pytest
from docker.utils import exclude_paths

ROOT = Path(__file__).resolve().parents[2]
GIT_FOR_WINDOWS = ("-c", "core.autocrlf=true", "-c", "core.symlinks=false")

#: Files that the README's steps write into the checkout.
LEFT_BY_THE_README = [
    "vltava-cluster/broker-1/pid", "vltava-data/meta.properties", ".venv/pyvenv.cfg", "target/quick/vltava",
    "deploy/compose/secrets/ca.key",
]
LEFT_BY_OTHER_WORK = [
    "my-data-dir/meta.properties", "bin/kafka-topics.sh", "fuzz/target/a", "fuzz/artifacts/a", "fuzz/__pycache__/a.pyc",
]


def check_out(directory, *options):
    """Writes the files of git's index, so a change counts once it is staged."""
    subprocess.run(["git", *options, "checkout-index", "--all", f"--prefix={directory}/"], cwd=ROOT, check=True)
    return directory


def context(clone):
    """The contents of each file. A link to a file counts as that file."""
    patterns = [line for line in (clone / ".dockerignore").read_text().splitlines() if line and line[0] != "#"]
    names = exclude_paths(str(clone), patterns, "deploy/Dockerfile")
    return {name: (clone / name).read_bytes() for name in names if (clone / name).is_file()}


def differences(first, second):
    return sorted({name for name, _ in first.items() ^ second.items()})


@pytest.fixture
def clone(tmp_path):
    return check_out(tmp_path / "clone")


@pytest.fixture(scope="module")
def windows_clone(tmp_path_factory):
    return check_out(tmp_path_factory.mktemp("windows"), *GIT_FOR_WINDOWS)


def test_a_windows_clone_has_the_same_context(clone, windows_clone):
    assert differences(context(windows_clone), context(clone)) == []


def test_windows_can_create_every_file(windows_clone):
    names = [str(path.relative_to(windows_clone)) for path in windows_clone.rglob("*")]
    assert len({name.lower() for name in names}) == len(names), "two names differ only by case"
    assert [it for it in names if re.search(r'[<>:"\\|?*]|[. ]$', it) or PureWindowsPath(it).is_reserved()] == []


def test_running_vltava_in_the_checkout_leaves_the_context_unchanged(clone):
    before = context(clone)
    for name in LEFT_BY_THE_README + LEFT_BY_OTHER_WORK:
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        (clone / name).write_text("new")
    assert differences(context(clone), before) == []


def test_the_context_has_what_the_build_reads(windows_clone, tmp_path):
    for name, contents in context(windows_clone).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(contents)
    metadata = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    subprocess.run(metadata, cwd=tmp_path, stdout=subprocess.DEVNULL, check=True)

    needed = [tmp_path / "Cargo.lock", tmp_path / "proto/vltava/raft.proto", tmp_path / "deploy/systemd/vltava.service"]
    needed += [tmp_path / path.relative_to(windows_clone) for path in (windows_clone / "deploy/image").rglob("*")]
    for source in tmp_path.glob("crates/*/src/**/*.rs"):
        needed += [source.parent / it for it in re.findall(r'include_(?:str|bytes)!\("(.*?)"\)', source.read_text())]
    assert [path for path in needed if not path.exists()] == []
