import os
import subprocess
from pathlib import Path

import node
import pytest
from commands import kubectl
from images import DEPLOY


@pytest.fixture(scope="session")
def cluster() -> None:
    node.start(Path(os.environ["VLTAVA_BINARY"]))
    kubectl("apply", "--filename", DEPLOY / "k8s/rollout-policy.yaml")


def pytest_exception_interact(report: pytest.TestReport) -> None:
    if not node.KUBECONFIG.exists():
        return
    for arguments in (["pods", "--output=wide"], ["events", "--field-selector=type=Warning"]):
        listed = subprocess.run(["kubectl", "get", "--all-namespaces", *arguments], capture_output=True, text=True)
        print(f"\n{listed.stdout}{listed.stderr}")
    print(f"logs: {os.environ['KUBERNETES_SANDBOX']}/log")
