"""The Helm chart renders the Jobs of a scale-in for every image that has their commands."""

import pytest
import yaml
from test_chart_schema import ROOT
from test_chart_workers import render

OWN_RELEASE = yaml.safe_load((ROOT / "deploy/helm/vltava/Chart.yaml").read_text())["appVersion"]
DIGEST = "@sha256:" + "0" * 64


def jobs(tag):
    return {name for name in render({"image": {"tag": tag}}) if name.startswith("Job/")}


@pytest.mark.parametrize("tag", ["0.1.3", "v0.1.3", "0.1.3" + DIGEST, OWN_RELEASE, "0.1.20", "0.2.0", "latest"])
def test_images_from_0_1_3_get_the_jobs(tag):
    assert jobs(tag) == {"Job/vltava-drain", "Job/vltava-unregister"}


@pytest.mark.parametrize("tag", ["0.1.0", "0.1.2", "v0.1.2", "0.1.2" + DIGEST])
def test_older_images_get_none(tag):
    assert not jobs(tag)
