"""A new user's machine: an empty directory, an empty home, and a network namespace in which every port is free."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from harness.processes import binary, wait_for


def pytest_addoption(parser):
    parser.addoption("--built", action="store_true", help="use VLTAVA_BINARY in place of what cargo would build")


def pytest_collection_modifyitems(config, items):
    """Without --built, the pages compile the broker."""
    for item in items:
        if "type_page" in item.fixturenames and not config.getoption("built"):
            item.add_marker(pytest.mark.timeout(3600))


class Machine:
    def __init__(self, directory: Path, enter: list[str]):
        self.directory = directory
        self.enter = enter
        self.install_root = directory / ".cargo"
        self.environment = {
            "HOME": str(directory),
            "LANG": "C.UTF-8",
            "PATH": f"{self.install_root}/bin:{os.environ['PATH']}",
        }
        self.server = None

    def install_built_binary(self):
        (self.install_root / "bin").mkdir(parents=True)
        (self.install_root / "bin/vltava").symlink_to(binary().resolve())

    def spawn(self, command: str, **options) -> subprocess.Popen:
        print(f"$ {command}")
        options = {"cwd": self.directory, "env": self.environment, **options}
        return subprocess.Popen([*self.enter, "bash", "-eo", "pipefail", "-c", command], stdin=subprocess.DEVNULL,
                                start_new_session=True, **options)

    def run(self, command: str, code: int | None = 0) -> str:
        """Returns standard output and standard error. Any exit code is accepted if `code` is None."""
        process = self.spawn(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            output, _ = process.communicate(timeout=180)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            raise
        print(output)
        assert code in (None, process.returncode), f"exit code {process.returncode}: {command}\n{output}"
        return output

    def start(self, command: str, **options):
        """Leaves a command running, as in a second terminal."""
        assert self.server is None, "the previous server still holds the ports"
        log = self.directory / "server.out"
        with log.open("w") as out:
            self.server = self.spawn(f"exec {command}", stdout=out, **options)
        if "cluster" in command.split():
            wait_for("the bootstrap line", lambda: "bootstrap.servers=" in log.read_text(), 90)

    def interrupt(self):
        self.server.send_signal(signal.SIGINT)
        assert self.server.wait(90) == 0
        self.server = None


@pytest.fixture
def machine(tmp_path):
    is_root = os.getuid() == 0
    unshare = ["unshare", "--net"] + ([] if is_root else ["--map-root-user"])
    with subprocess.Popen([*unshare, "sh", "-c", "ip link set lo up && echo up && cat"],
                          stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"up\n", "cannot create a network namespace"
        enter = ["nsenter", f"--target={holder.pid}", "--net"]
        machine = Machine(tmp_path, enter + ([] if is_root else ["--user", "--preserve-credentials"]))
        yield machine
        if machine.server:
            machine.server.kill()
            machine.server.wait()
