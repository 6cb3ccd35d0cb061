"""Container images, built without a registry or an engine and loaded into containerd."""

import hashlib
import json
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import Any

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
PAUSE = "docker.io/library/pause:local"
#: Empty but for links into /usr. A pod mounts the machine's /usr and Python into it.
CLIENT = "docker.io/library/client:local"


def load_all(binary: Path) -> None:
    with tempfile.TemporaryDirectory() as name:
        broker, pause, client = (Path(name, image) for image in ("broker", "pause", "client"))
        subprocess.run([DEPLOY / "image/assemble", binary, broker], check=True)
        load("docker.io/library/vltava:minimal", broker, dockerfile_settings("\nFROM minimal"))
        subprocess.run([DEPLOY / "image/assemble-shell", broker.with_name("shell"), binary], check=True)
        subprocess.run(["cp", "-a", f"{broker.with_name('shell')}/.", broker], check=True)
        load("docker.io/library/vltava:latest", broker.rename(broker.with_name("latest")), dockerfile_settings())
        subprocess.run([DEPLOY / "image/copy-program", str(shutil.which("sleep")), pause, "/sleep"], check=True)
        load(PAUSE, pause, {"Entrypoint": ["/sleep", "infinity"]})
        client.mkdir()
        for link in ("bin", "lib", "lib64"):
            (client / link).symlink_to(f"usr/{link}")
        load(CLIENT, client, {})


def load_minimal(binary: Path, tag: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        subprocess.run([DEPLOY / "image/assemble", binary, Path(name, "broker")], check=True)
        load(f"docker.io/library/vltava:{tag}", Path(name, "broker"), dockerfile_settings("\nFROM minimal"))


def dockerfile_settings(end: str = "\0") -> dict[str, Any]:
    """The image configuration that deploy/Dockerfile sets before `end`."""
    stage = (DEPLOY / "Dockerfile").read_text().split("FROM scratch AS minimal\n")[1].split(end)[0]
    instructions = [line.split(" ", 1) for line in stage.splitlines() if line]
    last = {keyword: value for keyword, value in instructions}
    return {
        "Env": list({value.split("=")[0]: value for keyword, value in instructions if keyword == "ENV"}.values()),
        "User": last["USER"], "WorkingDir": last["WORKDIR"], "StopSignal": last["STOPSIGNAL"],
        "Entrypoint": json.loads(last["ENTRYPOINT"]), "Cmd": json.loads(last["CMD"]),
    }


def load(name: str, root: Path, settings: dict[str, Any]) -> None:
    """Imports `root` as an image of one layer, in the format of `docker save`."""
    parts = root.with_suffix(".parts")
    parts.mkdir()
    with tarfile.open(parts / "layer.tar", "w") as layer:
        layer.add(root, ".")
    digest = hashlib.sha256((parts / "layer.tar").read_bytes()).hexdigest()
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    (parts / "config.json").write_text(json.dumps({
        "architecture": architecture, "os": "linux", "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]},
    }))
    (parts / "manifest.json").write_text(json.dumps([
        {"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]},
    ]))
    with tarfile.open(root.with_suffix(".tar"), "w") as archive:
        for part in parts.iterdir():
            archive.add(part, part.name)
    subprocess.run(["ctr", "--namespace", "k8s.io", "images", "import", "--no-unpack", root.with_suffix(".tar")],
                   check=True, stdout=subprocess.DEVNULL)
