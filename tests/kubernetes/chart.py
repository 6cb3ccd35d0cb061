"""Helm commands on the chart in deploy/helm."""

import json
from pathlib import Path
from typing import Any

import yaml
from commands import TIMEOUT, run
from images import DEPLOY

CHART = DEPLOY / "helm/vltava"
RELEASED_CHART = DEPLOY.parent / "tests/deploy/284705e-chart.tar.gz"
#: The last chart that fixed the user id on OpenShift too.
FIXED_USER_CHART = DEPLOY.parent / "tests/deploy/8ce3c53-chart.tar.gz"


def render(values: dict[str, Any], release: str = "vltava", namespace: str = "default") -> dict[str, Any]:
    """The resources by kind and name."""
    text = run("helm", "template", release, CHART, "--namespace", namespace, "--values", "-", stdin=json.dumps(values))
    return {f"{one['kind']}/{one['metadata']['name']}": one for one in yaml.safe_load_all(text) if one}


def install(release: str, namespace: str, values: dict[str, Any], timeout: int = TIMEOUT, chart: Path = CHART) -> str:
    """Installs or upgrades a release, and returns Helm's output without waiting for pods."""
    return run("helm", "upgrade", "--install", release, chart, "--namespace", namespace, f"--timeout={timeout}s",
               "--values", "-", stdin=json.dumps(values))
