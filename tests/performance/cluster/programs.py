"""Builds the load program and the allocation counter and fetches Apache Kafka, into `target/bench-cluster`."""

import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "bench-cluster"
LOAD_PROGRAM = TARGET / "load"
ALLOCATION_COUNTER = TARGET / "allocation_counter.so"


def build_load_program() -> None:
    TARGET.mkdir(parents=True, exist_ok=True)
    subprocess.run(["go", "build", "-buildvcs=false", "-o", LOAD_PROGRAM, "./load"], cwd=ROOT / "tests/clients/go",
                   check=True)


def build_allocation_counter() -> None:
    source = Path(__file__).with_name("allocation_counter.c")
    subprocess.run(["cc", "-O2", "-Wall", "-shared", "-fPIC", "-o", ALLOCATION_COUNTER, source], check=True)


def fetch_kafka() -> str:
    """Points `harness.kafka` at the Kafka that `pom.xml` names, and returns its version."""
    pom, class_path = Path(__file__).with_name("pom.xml"), TARGET / "kafka-classpath.txt"
    if not class_path.exists() or class_path.stat().st_mtime < pom.stat().st_mtime:
        class_path.unlink(missing_ok=True)
        subprocess.run(["mvn", "--batch-mode", "--no-transfer-progress", "--quiet", "--file", pom,
                        "dependency:build-classpath", f"-Dmdep.outputFile={class_path}"], stdout=sys.stderr, check=True)
    os.environ["TOOLS_CLASS_PATH"] = str(class_path)
    return str(re.findall(r"kafka_2\.13-([\d.]+)\.jar", class_path.read_text())[0])
