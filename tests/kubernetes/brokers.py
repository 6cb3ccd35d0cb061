"""A StatefulSet of brokers, operated with the commands of docs/operate/kubernetes.md."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import images
from commands import TIMEOUT, apply, get, kubectl, wait_for


@dataclass
class Brokers:
    namespace: str
    name: str
    #: The client properties of an administrator, if the cluster needs any.
    properties: str = ""

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return kubectl("--namespace", self.namespace, *arguments, stdin=stdin)

    def vltava(self, *arguments: str) -> str:
        """Runs a command in the first pod."""
        command = (f"{self.name}-0", "--", "vltava", *arguments)
        if not self.properties:
            return self.kubectl("exec", *command)
        return self.kubectl("exec", "--stdin", *command, "--command-config", "/dev/stdin", stdin=self.properties)

    def query(self, *arguments: str) -> Any:
        return json.loads(wait_for(" ".join(arguments), lambda: self.vltava(*arguments, "--output", "json")))

    def create_topic(self, topic: str, partitions: int) -> None:
        create = ("topics", "create", topic, "--partitions", str(partitions), "--if-not-exists")
        wait_for(f"the topic {topic}", lambda: self.vltava(*create) is not None)

    def partitions(self, topic: str) -> list[dict[str, Any]]:
        return self.query("topics", "describe", topic)

    def unregister(self, broker: int) -> None:
        """Forgets a broker whose pod is gone, and deletes its claim."""
        bootstrap = f"{self.name}.{self.namespace}.svc:9092"
        self.vltava("kafka-cluster", "unregister", "--bootstrap-server", bootstrap, "--id", str(broker))
        self.kubectl("delete", "pvc", f"data-{self.name}-{broker}")

    def pods(self) -> dict[str, Any]:
        pods = get("pods", "--namespace", self.namespace, "--selector=app.kubernetes.io/name=vltava")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def fail(self, pod: str) -> None:
        """The pod stays unready until it is replaced."""
        self.kubectl("set", "image", f"pod/{pod}", f"broker={images.CLIENT}")
        wait_for(f"{pod} to be unready", lambda: not is_ready(self.pods()[pod]))

    def is_running(self, pod: str) -> bool:
        containers = self.pods()[pod]["status"].get("containerStatuses", [])
        return any("running" in container["state"] for container in containers)

    def pod_ids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def addresses(self) -> set[str]:
        return {pod["status"]["podIP"] for pod in self.pods().values()}

    def wait_ready(self, count: int = 3, may_restart: str | None = None) -> None:
        """Waits for exactly `count` ready pods. Only that named may have crashed or failed a probe on the way."""
        def ready() -> bool:
            pods = self.pods()
            for name, pod in pods.items():
                for container in pod["status"].get("containerStatuses", []):
                    restarts = container["restartCount"]
                    assert restarts == 0 or name == may_restart, f"{name} restarted: {container['lastState']}"
            return len(pods) == count and all(map(is_ready, pods.values()))

        wait_for(f"{count} ready pods in {self.namespace}", ready)

    def wait_rolled_out(self) -> None:
        self.kubectl("rollout", "status", f"statefulset/{self.name}", f"--timeout={2 * TIMEOUT - 10}s")


@contextmanager
def namespace(name: str) -> Iterator[None]:
    """Its pods must meet the Pod Security Standard `restricted`."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    try:
        yield
    finally:
        kubectl("delete", "statefulsets", "--all", "--namespace", name, "--cascade=foreground")
        # Their node ports belong to the whole cluster.
        kubectl("delete", "services", "--all", "--namespace", name)


def is_ready(pod: dict[str, Any]) -> bool:
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
