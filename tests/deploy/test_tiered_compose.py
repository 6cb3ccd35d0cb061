"""The services of deploy/compose/tiered.yml, as processes on loopback."""

import json
import os
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from harness.object_store import S3Server, weed
from harness.processes import binary, free_ports, wait_for

COMPOSE = Path(__file__).resolve().parents[2] / "deploy/compose/tiered.yml"


@pytest.mark.long
def test_the_broker_uploads_once_the_bucket_is_created(tmp_path):
    services = yaml.safe_load(COMPOSE.read_text())["services"]
    store, bucket, broker = services["store"], services["bucket"], services["broker"]
    server, address = S3Server(tmp_path), f"127.0.0.1:{free_ports(1)[0]}"
    master = f"127.0.0.1:{server.ports['-master.port']}.{server.ports['-master.port.grpc']}"
    assert broker["environment"]["KAFKA_VLTAVA_REMOTE_STORAGE_ENDPOINT"] == "http://store:8333"

    def vltava(line: str) -> subprocess.CompletedProcess:
        command = [binary(), *line.split(), "-b", address, "-o", "json", "--timeout", "60"]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    with ExitStack() as processes:
        def start(command: list, variables: dict) -> None:
            variables = {name: str(value) for name, value in variables.items()}
            process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], cwd=tmp_path, env=variables)
            processes.callback(processes.enter_context(process).kill)

        start([binary(), "serve"], broker["environment"] | {
            "KAFKA_LISTENERS": f"PLAINTEXT://{address}", "KAFKA_LOG_DIRS": tmp_path / "broker",
            "KAFKA_VLTAVA_HTTP_LISTENER": "", "KAFKA_VLTAVA_REMOTE_STORAGE_ENDPOINT": server.endpoint,
        })
        start([weed(), *store["command"].replace("/data", ".").split(), "-ip=127.0.0.1", "-ip.bind=127.0.0.1",
               "-s3.port.iceberg=0", "-master.peers=none", "-volume.minFreeSpace=100MiB",
               *(f"{flag}={port}" for flag, port in server.ports.items())], store["environment"])
        wait_for("the topic", lambda: vltava("topics create events -c remote.storage.enable=true").returncode == 0)
        assert vltava("produce events ahoj").returncode == 0
        create = [word.replace("store:9333", master) for word in bucket["entrypoint"]]
        subprocess.run(["timeout", "120", *create], cwd=tmp_path,
                       env={"PATH": f"{weed().parent}:{os.defpath}"}, check=True)
        wait_for("the upload", lambda: json.loads(vltava("topics list --sizes").stdout)[0]["remote_bytes"], 90, 0.3)
        assert server.request("GET", "")[0] == 403, "the store accepts other keys"
