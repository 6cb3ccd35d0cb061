"""The rendered Helm chart follows the schemas of every supported Kubernetes release."""

import os
import subprocess
from pathlib import Path

import kubernetes_validate
import pytest
import yaml
from test_kubernetes import VERSIONS

ROOT = Path(__file__).resolve().parents[2]
HELM = os.environ.get("HELM", "helm")


@pytest.mark.long(except_ids=["1.34"])
@pytest.mark.parametrize("version", VERSIONS)
def test_the_hooks_the_rack_and_the_workers_follow_the_schema(version):
    values = "rack.fromNode=true,tls.secretName=tls,sasl.secretName=admin,connect.enabled=true,"
    values += "connect.saslSecretName=worker,connect.usersSecretName=users,connect.secretName=databases"
    rendered = subprocess.check_output([HELM, "template", ROOT / "deploy/helm/vltava", "--set", values], text=True)
    resources = [one for one in yaml.safe_load_all(rendered) if one]
    assert {"Job", "ClusterRole", "StatefulSet", "Deployment"} <= {one["kind"] for one in resources}
    for resource in resources:
        kubernetes_validate.validate(resource, version, strict=True)
