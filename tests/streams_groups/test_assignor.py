"""The bounds in the coordinator's test of seeded fleets are the results of Kafka's own assignor."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from harness.kafka import java_command

FLEETS_TEST = Path(__file__).parents[2] / "crates/coordinator/src/group/streams/tests/fleets.rs"


def constant(name):
    value = re.search(rf"^const {name}: [^=]+=([^;]+);", FLEETS_TEST.read_text(), re.MULTILINE)[1]
    return json.loads(re.sub(r",\s*]", "]", value))


@pytest.mark.long
def test_the_bounds_are_what_kafka_measures():
    command = java_command(str(Path(__file__).with_name("StickyFleets.java")), str(constant("FLEETS")))
    printed = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=240).stdout
    assert json.loads(printed.splitlines()[-1]) == constant("KAFKA")
