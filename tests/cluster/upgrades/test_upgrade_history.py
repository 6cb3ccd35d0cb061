"""The history that an earlier release recorded is still listed."""

import json
import os
from unittest.mock import patch

import pytest

from harness.clocks import resumed_at
from harness.processes import running
from upgrade import archives, fixture, history


@pytest.mark.parametrize("release", ["284705e"])
def test_every_sample_is_listed(release, tmp_path):
    archives.unpack(f"{release}-history", tmp_path)
    released = json.loads((tmp_path / history.LISTED).read_text())
    assert {sample["metric"] for sample in released} >= history.METRICS
    cluster = fixture.single_broker(tmp_path)
    # A node keeps only a week.
    with patch.dict(os.environ, resumed_at(cluster.broker(1).data / "vltava-history")), running(cluster):
        listed = history.samples(cluster.broker(1))
    assert [sample for sample in released if sample not in listed] == []
