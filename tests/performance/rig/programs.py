"""Runs tools, and builds the Go clients and fetches Apache Kafka into `target/bench-cluster`."""

import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "bench-cluster"
LOAD_PROGRAM = TARGET / "load"


def build_load_program() -> None:
    build_go_program("load", LOAD_PROGRAM)


def build_go_program(package: str, program: Path) -> None:
    TARGET.mkdir(parents=True, exist_ok=True)
    subprocess.run(["go", "build", "-buildvcs=false", "-o", program, f"./{package}"], cwd=ROOT / "tests/clients/go",
                   check=True)


def fetch_kafka() -> str:
    """Points `harness.kafka` at the Kafka that `pom.xml` names, and returns its version."""
    pom, class_path = Path(__file__).with_name("pom.xml"), TARGET / "kafka-classpath.txt"
    if not class_path.exists() or class_path.stat().st_mtime < pom.stat().st_mtime:
        class_path.unlink(missing_ok=True)
        subprocess.run(["mvn", "--batch-mode", "--no-transfer-progress", "--quiet", "--file", pom,
                        "dependency:build-classpath", f"-Dmdep.outputFile={class_path}"], stdout=sys.stderr, check=True)
    os.environ["TOOLS_CLASS_PATH"] = str(class_path)
    return str(re.findall(r"kafka_2\.13-([\d.]+)\.jar", class_path.read_text())[0])


def run(*command: str | Path) -> str:
    """Returns the standard output."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout.strip()
