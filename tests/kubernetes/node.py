"""A Kubernetes cluster of one node: control plane, kubelet, kube-proxy, CoreDNS and local volumes.

It runs only inside sandbox.py, whose exit ends these processes. Their logs are in /var/log.
"""

import json
import os
import secrets
import subprocess
from pathlib import Path
from typing import Any

import images
import network
import volumes
from commands import get, kubectl, run, wait_for

from harness import certificates

STATE = Path("/var/lib/node")
KUBECONFIG = STATE / "kubeconfig"
NODE_NAME = "node"

CONTAINERD = f"""
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{images.PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "{STATE}/cni"
"""

#: Many clusters cache answers for 30 seconds, so a name may still resolve to the address of a deleted pod.
COREFILE = f"""
.:53 {{
    bind {network.BRIDGE}
    errors
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig {KUBECONFIG} test
        ttl 30
    }}
    cache 30
}}
"""

KUBELET: dict[str, Any] = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "featureGates": {"KubeletInUserNamespace": True},
    "cgroupDriver": "cgroupfs", "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "oomScoreAdj": 0,
    "makeIPTablesUtilChains": False, "failSwapOn": False, "volumePluginDir": f"{STATE}/volume-plugins",
    "containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock", "runtimeRequestTimeout": "10m",
    "resolvConf": "", "clusterDNS": [network.BRIDGE], "clusterDomain": "cluster.local",
    "authentication": {"webhook": {"enabled": False}, "x509": {"clientCAFile": f"{STATE}/authority.crt"}},
    "authorization": {"mode": "AlwaysAllow"},
    # The disk is shared with the host, and an image that was collected cannot be pulled again.
    "evictionHard": {"nodefs.available": "100Mi"}, "imageGCHighThresholdPercent": 100,
    # How soon a changed Secret reaches a pod.
    "syncFrequency": "10s",
}

KUBE_PROXY: dict[str, Any] = {
    "apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration",
    "clientConnection": {"kubeconfig": str(KUBECONFIG)}, "mode": "iptables", "clusterCIDR": network.PODS,
    "oomScoreAdj": 0, "conntrack": {"maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
}


def start(binary: Path) -> None:
    assert "KUBERNETES_SANDBOX" in os.environ, "start these tests with `just kubernetes`"
    assert not os.access("/proc/sys/kernel/panic", os.W_OK), "the kernel's settings must be read-only"
    assert not run("ip", "route"), "the network namespace must be new"
    network.create()
    authority = certificates.Authority(STATE)
    start_api_server(authority)
    write("cni/pods.conflist", network.CNI)
    spawn("containerd", f"--config={write('containerd.toml', CONTAINERD)}")
    wait_for("containerd", lambda: run("ctr", "version"))
    images.load_all(binary)
    wait_for("the API server", lambda: kubectl("get", "--raw", "/readyz"))

    common = (f"--kubeconfig={KUBECONFIG}", "--leader-elect=false", "--secure-port=0")
    spawn("kube-controller-manager", *common, "--node-monitor-grace-period=30m", "--use-service-account-credentials",
          f"--root-ca-file={authority.certificate}", f"--flex-volume-plugin-dir={STATE}/volume-plugins")
    spawn("kube-scheduler", *common)
    spawn("kubelet", f"--kubeconfig={KUBECONFIG}", f"--config={write('kubelet.json', KUBELET)}",
          f"--node-ip={network.NODE}")
    spawn("kube-proxy", f"--config={write('kube-proxy.json', KUBE_PROXY)}")
    spawn("coredns", "-conf", str(write("Corefile", COREFILE)))
    volumes.start_provisioner(NODE_NAME)
    wait_for("the node", lambda: not get("node", NODE_NAME)["spec"].get("taints"))


def start_api_server(authority: certificates.Authority) -> None:
    server = authority.issue("api-server", hosts=[network.BRIDGE, network.API_SERVICE])
    token = secrets.token_hex()
    write(KUBECONFIG.name, {
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "clusters": [{"name": "test", "cluster": {
            "server": f"https://{network.BRIDGE}:6443", "certificate-authority": str(authority.certificate)}}],
    }).chmod(0o600)
    os.environ["KUBECONFIG"] = str(KUBECONFIG)
    # etcd's data is in memory, so that its flushes do not wait for the brokers'.
    spawn("etcd", "--data-dir=/run/etcd")
    spawn("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--etcd-healthcheck-timeout=60s",
          "--etcd-readycheck-timeout=60s", "--request-timeout=5m", f"--advertise-address={network.BRIDGE}",
          f"--service-cluster-ip-range={network.SERVICES}", "--authorization-mode=RBAC",
          f"--token-auth-file={write('tokens.csv', f'{token},admin,admin,system:masters')}",
          f"--tls-cert-file={server.certificate}", f"--tls-private-key-file={server.key}",
          f"--kubelet-client-certificate={server.certificate}", f"--kubelet-client-key={server.key}",
          "--kubelet-preferred-address-types=InternalIP", "--kubelet-timeout=60s",
          "--service-account-issuer=https://kubernetes.default.svc",
          f"--service-account-key-file={server.certificate}", f"--service-account-signing-key-file={server.key}")


def write(name: str, content: str | dict[str, Any]) -> Path:
    path = STATE / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def spawn(program: str, *arguments: str) -> None:
    with open(f"/var/log/{program}.log", "w") as log:
        subprocess.Popen([program, *arguments], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
