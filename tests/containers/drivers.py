"""Installs and runs the programs in `modules/`, each of which uses one language's Testcontainers module.

A driver reads the name of a scenario, starts that container, and prints its id and its bootstrap address on one line.
The next line of input stops the container. `python drivers.py` only installs the drivers.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from harness.kafka import QUICK_START_JVM

SOURCES = Path(__file__).with_name("modules")
INSTALLED = Path(os.environ.get("CLIENTS", Path(__file__).parents[2] / "target/clients")) / "testcontainers"

JAVA_MODULES = {"java-1": ("kafka", "1.21.4"), "java-2": ("testcontainers-kafka", "2.0.5")}
LANGUAGES = (*JAVA_MODULES, "go", "node")


class Container(NamedTuple):
    id: str
    bootstrap: str


class Driver:
    """One process, which starts again if a scenario ended it."""

    def __init__(self, language: str, environment: dict[str, str]) -> None:
        self.directory, self.command = install(language)
        self.environment = os.environ | environment
        self.process: subprocess.Popen[str] | None = None

    @contextmanager
    def container(self, scenario: str) -> Iterator[Container]:
        if self.process is None or self.process.poll() is not None:
            self.process = subprocess.Popen(self.command, cwd=self.directory, env=self.environment, text=True,
                                            stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.process.stdout
        print(scenario, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline()
        assert answer, f"the module could not start {scenario}; exit code {self.process.wait()}"
        try:
            yield Container(*answer.split())
        finally:
            print("stop", file=self.process.stdin, flush=True)

    def close(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.communicate(timeout=120)


def install(language: str) -> tuple[Path, list[str]]:
    """Builds a driver unless its sources are unchanged. Returns its directory and its command."""
    source, directory = SOURCES / language.partition("-")[0], INSTALLED / language
    if language in JAVA_MODULES:
        artifact, version = JAVA_MODULES[language]
        build = ["mvn", "--batch-mode", "--quiet", f"-Dmodule.artifact={artifact}", f"-Dmodule.version={version}",
                 "dependency:copy-dependencies", "-DoutputDirectory=lib"]
        command = ["java", *QUICK_START_JVM, "-cp", "lib/*", "Driver.java"]
    elif language == "go":
        build, command = ["go", "build", "-o", "driver", "."], ["./driver"]
    else:
        build, command = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts"], ["node", "driver.js"]
    wanted = "\n".join([*build, *(file.read_text() for file in sorted(source.iterdir()))])
    marker = directory / ".installed"
    if not marker.exists() or marker.read_text() != wanted:
        shutil.rmtree(directory, ignore_errors=True)
        shutil.copytree(source, directory)
        subprocess.run(build, cwd=directory, check=True)
        marker.write_text(wanted)
    return directory, command


if __name__ == "__main__":
    for name in LANGUAGES:
        install(name)
