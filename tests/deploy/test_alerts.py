"""The alert rules, on the series of `alerts.test.yml`."""

import subprocess
from pathlib import Path

CASES = Path(__file__).resolve().parents[2] / "deploy/compose/prometheus/alerts.test.yml"


def test_alerts_fire_and_end():
    tested = subprocess.run(["promtool", "test", "rules", CASES], capture_output=True, text=True)
    assert tested.returncode == 0, tested.stdout + tested.stderr
