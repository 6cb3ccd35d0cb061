"""Storage classes, and a provisioner that gives each claim a new local directory."""

import subprocess
import threading
from pathlib import Path

from commands import apply, wait_for

DIRECTORY = Path("/var/lib/volumes")
DEFAULT_CLASS = "standard"
CLASSES = (DEFAULT_CLASS, "fast")
WATCH_CLAIMS = ("kubectl", "get", "pvc", "--all-namespaces", "--watch", "--no-headers",
                "--output=custom-columns=:metadata.uid,:metadata.namespace,:metadata.name,:spec.storageClassName")


def start_provisioner(node: str) -> None:
    for name in CLASSES:
        default = {"storageclass.kubernetes.io/is-default-class": str(name == DEFAULT_CLASS).lower()}
        apply({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
               "metadata": {"name": name, "annotations": default}, "volumeBindingMode": "WaitForFirstConsumer"})
    threading.Thread(target=provision, args=(node,), daemon=True).start()


def provision(node: str) -> None:
    # The API server ends every watch after some time. The next one lists all claims again.
    while True:
        with subprocess.Popen(WATCH_CLAIMS, stdout=subprocess.PIPE, text=True) as watch:
            assert watch.stdout
            for line in watch.stdout:
                ensure_volume(node, *line.split())


def ensure_volume(node: str, uid: str, namespace: str, claim: str, storage_class: str) -> None:
    path = DIRECTORY / f"{storage_class}-{uid}"
    if storage_class not in CLASSES or path.exists():
        return
    # Like a new ext4 file system: it belongs to root, and is not empty.
    (path / "lost+found").mkdir(0o700, parents=True)
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": {
        "storageClassName": storage_class, "capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"],
        "local": {"path": str(path)}, "claimRef": {"namespace": namespace, "name": claim, "uid": uid},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }}
    wait_for(f"a volume for {claim}", lambda: apply(volume))
