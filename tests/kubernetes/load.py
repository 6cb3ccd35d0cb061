"""A client pod that runs load_pod.py."""

import json
import sys
from pathlib import Path
from typing import Any

import images
from commands import TIMEOUT, apply, get, http, kubectl

PROGRAM = Path(__file__).resolve().with_name("load_pod.py")
PARTITIONS = 6


class Load:
    """The pod is in the namespace `default`, and is named after its topic."""

    def __init__(self, topic: str, settings: dict[str, Any]) -> None:
        self.topic = topic
        tests = str(PROGRAM.parents[1])
        mounts = dict(enumerate(sorted({"/usr", sys.base_prefix, sys.prefix, tests})))
        apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": topic}, "spec": {
            "restartPolicy": "Never", "activeDeadlineSeconds": 3600, "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": False,
            "volumes": [{"name": f"host-{index}", "hostPath": {"path": path}} for index, path in mounts.items()],
            "containers": [{
                "name": "load", "image": images.CLIENT, "imagePullPolicy": "Never",
                "command": [sys.executable, "-u", str(PROGRAM), topic, str(PARTITIONS), json.dumps(settings)],
                "env": [{"name": "PYTHONPATH", "value": tests},
                        {"name": "LD_LIBRARY_PATH", "value": f"{sys.base_prefix}/lib"}],
                "volumeMounts": [{"name": f"host-{index}", "mountPath": path, "readOnly": True}
                                 for index, path in mounts.items()],
                "startupProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": TIMEOUT},
            }],
        }})
        kubectl("wait", f"pod/{topic}", "--for=condition=Ready", f"--timeout={TIMEOUT}s")
        self.address = get("pod", topic)["status"]["podIP"]

    def check(self) -> None:
        """Fails unless each partition takes writes, and has every record that it acknowledged."""
        self.call("check")

    def finish(self) -> None:
        try:
            self.call("finish")
        finally:
            kubectl("delete", "pod", self.topic)

    def call(self, action: str) -> None:
        status, text = http(f"http://{self.address}:8080/{action}", {})
        assert status == 200, text
        print(f"\n{self.topic}: {text}")
