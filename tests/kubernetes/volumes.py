"""Storage classes, and a provisioner that gives each claim a new local directory."""

import contextlib
import json
import subprocess
import threading
from pathlib import Path

from commands import CommandFailed, apply, kubectl, run, wait_for

DIRECTORY = Path("/var/lib/volumes")
DEFAULT_CLASS = "standard"
#: Its volumes are file systems in memory, which have the size of their claims.
GROWING_CLASS = "growing"
CLASSES = (DEFAULT_CLASS, "fast", GROWING_CLASS)
WATCH_CLAIMS = ("kubectl", "get", "pvc", "--all-namespaces", "--watch", "--no-headers",
                "--output=custom-columns=:metadata.uid,:metadata.namespace,:metadata.name,:spec.storageClassName,"
                ":spec.resources.requests.storage")


def start_provisioner(node: str) -> None:
    for name in CLASSES:
        default = {"storageclass.kubernetes.io/is-default-class": str(name == DEFAULT_CLASS).lower()}
        apply({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
               "metadata": {"name": name, "annotations": default}, "volumeBindingMode": "WaitForFirstConsumer",
               "allowVolumeExpansion": name == GROWING_CLASS})
    threading.Thread(target=provision, args=(node,), daemon=True).start()


def provision(node: str) -> None:
    # The API server ends every watch after some time. The next one lists all claims again.
    while True:
        with subprocess.Popen(WATCH_CLAIMS, stdout=subprocess.PIPE, text=True) as watch:
            assert watch.stdout
            for line in watch.stdout:
                ensure_volume(node, *line.split())


def ensure_volume(node: str, uid: str, namespace: str, claim: str, storage_class: str, size: str) -> None:
    path = DIRECTORY / f"{storage_class}-{uid}"
    if storage_class == GROWING_CLASS and path.exists():
        # The claim may have been deleted. Any other failure leaves a size that its test does not expect.
        with contextlib.suppress(CommandFailed):
            grow(path, namespace, claim, size)
    if storage_class not in CLASSES or path.exists():
        return
    path.mkdir(parents=True)
    if storage_class == GROWING_CLASS:
        run("mount", "-t", "tmpfs", "-o", f"mode=755,size={size.removesuffix('i')}", "tmpfs", path)
    else:
        size = "20Gi"
    # Like a new ext4 file system: it belongs to root, and is not empty.
    (path / "lost+found").mkdir(0o700)
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": path.name}, "spec": {
        "storageClassName": storage_class, "capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"],
        "local": {"path": str(path)}, "claimRef": {"namespace": namespace, "name": claim, "uid": uid},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }}
    wait_for(f"a volume for {claim}", lambda: apply(volume))


def grow(path: Path, namespace: str, claim: str, size: str) -> None:
    """Does a storage driver's part, while the volume is in use. It changes nothing if the size is the same."""
    run("mount", "-o", f"remount,size={size.removesuffix('i')}", path)
    capacity = {"capacity": {"storage": size}}
    kubectl("patch", "pv", path.name, "--patch", json.dumps({"spec": capacity}))
    kubectl("patch", "pvc", claim, f"--namespace={namespace}", "--subresource=status",
            "--patch", json.dumps({"status": capacity}))
