"""Runs the containers of a rendered chart as local processes, on loopback and with their files in a directory."""

import re
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from harness.commands import run_vltava
from harness.processes import binary, free_ports, wait_for


class Pods:
    def __init__(self, resources: dict[str, Any], directory: Path, secrets: dict[str, dict[str, str]]) -> None:
        self.resources, self.directory, self.secrets = resources, directory, secrets
        [self.stateful_set] = [one for one in resources.values() if one["kind"] == "StatefulSet"]
        self.name = self.stateful_set["metadata"]["name"]
        self.ports = [dict(zip(("9090", "9092", "9093", "9094", "9644", "8081"), free_ports(6), strict=True))
                      for _ in range(self.stateful_set["spec"]["replicas"])]
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def check(self, ordinal: int = 0) -> str:
        """The output of `vltava serve --check`, with the pod's own addresses."""
        arguments, environment = self.prepare(self.stateful_set, ordinal, is_local=False)
        done = run_vltava(*arguments, "--check", env=environment)
        return done.stdout + done.stderr

    def start(self, ordinal: int) -> None:
        arguments, environment = self.prepare(self.stateful_set, ordinal)
        self.running[ordinal] = subprocess.Popen([binary(), *arguments], env=environment)

    def wait_ready(self, ordinal: int) -> None:
        url = f"http://127.0.0.1:{self.ports[ordinal]['9644']}/readyz"
        wait_for(f"pod {ordinal}", lambda: urllib.request.urlopen(url, timeout=10).read(), 120, 0.2)

    def destroy(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()

    def run_job(self, name: str, code: int | None = 0) -> subprocess.CompletedProcess[str]:
        arguments, environment = self.prepare(self.resources[f"Job/{name}"], 0)
        return run_vltava(*arguments, env=environment, code=code)

    def root(self, ordinal: int) -> Path:
        return self.directory / f"{self.name}-{ordinal}"

    def prepare(self, owner: dict[str, Any], ordinal: int, is_local: bool = True) -> tuple[list[str], dict[str, str]]:
        """Writes the volumes of the first container, and returns its arguments and variables."""
        template, root = owner["spec"]["template"], self.root(ordinal)
        container = template["spec"]["containers"][0]

        def translate(text: str) -> str:
            text = text.replace("$(POD_NAME)", root.name).replace("$(HOST_IP)", "192.0.2.1")
            text = re.sub(r"/(etc|var/lib)/vltava", lambda path: f"{root}{path[0]}", text)
            if not is_local:
                return text
            text = re.sub(r"(?<![\w.])(?:0\.0\.0\.0)?:(909\d|9644|8081)",
                          lambda found: f"127.0.0.1:{self.ports[ordinal][found[1]]}", text)
            return re.sub(rf"{self.name}-(\d+)\.[-\w.]+:(\d+)",
                          lambda found: f"127.0.0.1:{self.ports[int(found[1])][found[2]]}", text)

        volumes = {volume["name"]: volume for volume in template["spec"]["volumes"]}
        for mount in container["volumeMounts"]:
            path = root / mount["mountPath"].lstrip("/")
            path.mkdir(parents=True, exist_ok=True)
            for name, text in self.entries(volumes.get(mount["name"], {}), template).items():
                (path / name).write_text(translate(text))
        environment = {one["name"]: translate(one["value"]) for one in container.get("env", []) if "value" in one}
        for source in container.get("envFrom", []):
            environment |= self.secrets[source["secretRef"]["name"]]
        if owner is self.stateful_set:
            environment["KAFKA_NODE_ID"] = str(ordinal)
        return [translate(argument) for argument in container["args"]], environment

    def entries(self, volume: dict[str, Any], template: dict[str, Any]) -> dict[str, str]:
        if "configMap" in volume:
            return self.resources[f"ConfigMap/{volume['configMap']['name']}"]["data"]
        if "downwardAPI" in volume:
            return {"client.properties": template["metadata"]["annotations"]["vltava/client-properties"]}
        return self.secrets[volume["secret"]["secretName"]] if "secret" in volume else {}
