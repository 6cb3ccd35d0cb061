"""The sandbox's network: a bridge for pods, and a host outside the cluster. Nothing has a default route."""

import subprocess
from pathlib import Path
from typing import Any

BRIDGE = "10.244.0.1"
PODS = "10.244.0.0/24"
SERVICES = "10.96.0.0/24"
#: The Service `kubernetes`, through which pods reach the API server.
API_SERVICE = "10.96.0.1"
NODE = "192.0.2.1"
#: Addresses for Services of the type LoadBalancer.
LOAD_BALANCERS = "198.51.100.0/24"
#: Runs a command on the outside host, which reaches the node and load balancers but no pod, cluster IP or DNS.
OUTSIDE = ("nsenter", "--net=/run/netns/outside")

CNI: dict[str, Any] = {
    "cniVersion": "0.4.0", "name": "pods",
    "plugins": [{
        "type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True,
        "ipam": {"type": "host-local", "subnet": PODS, "routes": [{"dst": SERVICES}, {"dst": f"{NODE}/32"}]},
    }],
}


def create() -> None:
    for command in (
        # A bridge without a fixed address takes that of a port, and changes it when that pod is deleted.
        "link add pods address 02:00:00:00:00:01 type bridge",
        f"address add {BRIDGE}/24 dev pods",
        "link set pods up",
        f"route add {SERVICES} dev pods",
        "netns add outside",
        "link add uplink type veth peer name eth0 netns outside",
        f"address add {NODE}/24 dev uplink",
        "link set uplink up",
        "-n outside address add 192.0.2.2/24 dev eth0",
        "-n outside link set eth0 up",
        "-n outside link set lo up",
        f"-n outside route add {LOAD_BALANCERS} via {NODE}",
    ):
        subprocess.run(["ip", *command.split()], check=True)
    for setting in ("ipv4/ip_forward", "bridge/bridge-nf-call-iptables"):
        Path("/proc/sys/net", setting).write_text("1")
