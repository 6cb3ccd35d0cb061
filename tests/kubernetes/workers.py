"""The Deployment of Connect workers that a release of the chart has beside its brokers."""

import json
from base64 import b64encode
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TextIO

from brokers import Brokers, is_ready
from commands import TIMEOUT, get, http, run, wait_for

PORT = 8083
#: In the only directory that a worker can write.
SINK_FILE = Path("/dev/shm/sink.txt")


@dataclass
class Workers:
    brokers: Brokers
    #: user:password, if the REST API has a login.
    login: str = ""
    #: By pod. An open file stays readable after its pod is deleted.
    sink_files: dict[str, TextIO] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """Of the Deployment, the Service and the group."""
        return f"{self.brokers.name}-connect"

    def pods(self) -> dict[str, Any]:
        pods = get("pods", "--namespace", self.brokers.namespace, "--selector=app.kubernetes.io/name=vltava-connect")
        return {pod["metadata"]["name"]: pod for pod in pods["items"]}

    def addresses(self) -> dict[str, str]:
        return {name: pod["status"]["podIP"] for name, pod in self.pods().items()}

    def restarts(self) -> int:
        return sum(pod["status"]["containerStatuses"][0]["restartCount"] for pod in self.pods().values())

    def wait_ready(self, count: int = 2) -> None:
        """Waits for exactly `count` ready pods, which are the members of one group."""
        self.brokers.kubectl("rollout", "status", f"deployment/{self.name}", f"--timeout={TIMEOUT}s")
        wait_for(f"{count} ready workers", lambda: [is_ready(pod) for pod in self.pods().values()] == [True] * count)
        wait_for("the workers' group", lambda: self.members() == sorted(self.addresses().values()))
        for name, pod in self.pods().items():
            if name not in self.sink_files:
                self.sink_files[name] = open_sink_file(pod)

    def signal(self, pod: str, name: str) -> None:
        """Signals the worker's process without the knowledge of Kubernetes."""
        run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal", name, container_id(self.pods()[pod]))

    def members(self) -> list[str]:
        """The addresses from which the group's members have joined."""
        return sorted(member["host"].lstrip("/") for member in self.brokers.query("groups", "members", self.name))

    def request(self, path: str, body: object = None, address: str = "") -> tuple[int, Any]:
        """Goes to `address`, or else through the Service under its documented name."""
        headers = {"authorization": f"Basic {b64encode(self.login.encode()).decode()}"} if self.login else {}
        if not address:
            address = get("service", self.name, "--namespace", self.brokers.namespace)["spec"]["clusterIP"]
            headers["host"] = f"{self.name}.{self.brokers.namespace}.svc:{PORT}"
        status, text = http(f"http://{address}:{PORT}{path}", body, **headers)
        return status, json.loads(text)

    def create(self, connector: str, config: dict[str, str], address: str = "") -> None:
        status, answer = self.request("/connectors", {"name": connector, "config": config}, address)
        assert status == 201, answer

    def owner(self, connector: str) -> str:
        """Waits until all workers report that the task runs in the same existing pod, and returns that pod."""
        def agreed() -> str | None:
            pods = {f"{address}:{PORT}": pod for pod, address in self.addresses().items()}
            owners = {self.running_on(connector, address) for address in self.addresses().values()}
            return pods.get(owners.pop()) if len(owners) == 1 else None

        return wait_for(f"the task of {connector} to run", agreed)

    def running_on(self, connector: str, address: str) -> str:
        """The id of the worker that runs the task according to the one at `address`, or an empty string."""
        _, status = self.request(f"/connectors/{connector}/status", address=address)
        return next((task["worker_id"] for task in status.get("tasks", []) if task["state"] == "RUNNING"), "")

    def written(self) -> list[str]:
        """The sink's lines in all pods that `wait_ready` has seen, including deleted ones."""
        lines = []
        for file in self.sink_files.values():
            file.seek(0)
            lines += file.read().splitlines()
        return lines

    def remove(self) -> None:
        self.brokers.kubectl("delete", "deployments", "--all", "--cascade=foreground")
        for file in self.sink_files.values():
            file.close()


def open_sink_file(pod: dict[str, Any]) -> TextIO:
    """Opens the pod's `SINK_FILE` on the node, since an image may lack a shell. Creates it if necessary."""
    mounts = json.loads(run("ctr", "--namespace=k8s.io", "containers", "info", container_id(pod)))["Spec"]["mounts"]
    directory = next(mount["source"] for mount in mounts if mount["destination"] == str(SINK_FILE.parent))
    path = Path(directory, SINK_FILE.name)
    with suppress(FileExistsError):
        path.touch(exist_ok=False)
        path.chmod(0o666)
    return path.open()


def container_id(pod: dict[str, Any]) -> str:
    return pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
