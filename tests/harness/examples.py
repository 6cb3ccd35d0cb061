"""The example programs of the Streams crate, as processes."""

import os
import signal
import subprocess
from pathlib import Path

from . import process_logs

ROOT = Path(__file__).resolve().parents[2]


def example_command(name: str, settings: dict[str, object]) -> list[str]:
    """The command of a built example in VLTAVA_EXAMPLES, or of its debug build. It is killed when its parent ends."""
    program = Path(os.environ.get("VLTAVA_EXAMPLES", ROOT / "target/debug/examples"), name)
    assert program.exists(), f"{program} is missing: run cargo build -p vltava-streams --examples"
    return ["setpriv", "--pdeathsig", "KILL", str(program), *(f"{key}={value}" for key, value in settings.items())]


class Program:
    """A process with pipes for its input and output, and a file for its errors."""

    def __init__(self, command: list[str], log: Path) -> None:
        self.log = log
        with log.open("ab") as errors:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors,
                                            text=True)
        process_logs.register(log, self.process)

    def assert_running(self) -> None:
        """Raises an error that `wait_for` does not retry."""
        if self.process.poll() is not None:
            raise RuntimeError(f"exit code {self.process.returncode}: {self.log.read_text()}")

    def ask(self, line: str) -> str:
        """Writes a line and reads one."""
        assert self.process.stdin and self.process.stdout
        self.assert_running()
        print(line, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        if not answer:
            self.process.wait(60)
            self.assert_running()
        return answer

    def stop(self) -> None:
        """SIGTERM, and a clean exit."""
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(120) == 0, self.log.read_text()

    def failure(self) -> str:
        """Waits for exit code 1, and returns the errors."""
        assert self.process.wait(120) == 1, self.log.read_text()
        return self.log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
