"""The commands that the Helm chart runs, on local processes. tests/kubernetes renders and installs the chart itself."""

import json
import ssl
import tarfile
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from harness import balancing, certificates
from harness.commands import run_vltava
from harness.processes import REPLICATED, Cluster, free_ports, wait_for

ZONE = "topology.kubernetes.io/zone"
VOTERS = "controller.quorum.voters"
OLD_DATA = Path(__file__).resolve().parents[1] / "upgrade/b2f62a8.tar.gz"


def vltava(*arguments: object) -> tuple[int, str]:
    done = run_vltava(*arguments, code=None)
    return done.returncode, done.stdout + done.stderr


def check(cluster: Cluster, command: str, code: int = 0, message: str = "") -> None:
    actual, output = vltava(*command.split(), "--bootstrap-server", cluster.brokers[0].address)
    assert actual == code and message in output, output


def start_four(directory: Path, voters: int) -> Cluster:
    """Brokers 1 to 4. The size 4 therefore removes one broker, and the size 3 two."""
    cluster = Cluster(directory, 4, vltava_balancer_mode="off", **REPLICATED)
    for broker in cluster.brokers:
        broker.settings[VOTERS] = ",".join(broker.settings[VOTERS].split(",")[:voters])
        del broker.settings["process.roles"]
    return cluster.start()


def test_a_scale_in_is_refused_until_it_is_safe(tmp_path, request):
    cluster = start_four(tmp_path, voters=1)
    request.addfinalizer(cluster.destroy)
    before, last = "kubernetes before-scaling", cluster.brokers[-1]
    check(cluster, f"{before} --replicas=3", 1, "default.replication.factor is 3, and the cluster would have 2 brokers")
    check(cluster, f"{before} --replicas=3 --stateful-set=other", 0, "no broker is removed")
    check(cluster, "topics create orders --partitions=4")
    check(cluster, f"{before} --replicas=3", 1, "has 3 replicas, and the cluster would have 2 brokers")

    last.stop()
    check(cluster, f"{before} --replicas=4 --current-replicas=5", 1, "broker 4 is down and has replicas")
    check(cluster, f"{before} --replicas=4 --current-replicas=4", 0, "no broker is removed")
    check(cluster, "kubernetes after-scaling --replicas=4", 0, "with replicas: broker 4")
    last.start()
    cluster.wait_in_sync("orders")
    wait_for("reports", lambda: set(balancing.by_broker(cluster, "condition").values()) == {"active"})

    check(cluster, f"{before} --replicas=4", 0, "broker 4 can be removed")
    assert balancing.by_broker(cluster, "replicas")[4] == 0
    check(cluster, f"{before} --replicas=5", 0, "ended the drain of broker 4")
    check(cluster, f"{before} --replicas=4", 0, "broker 4 can be removed")
    last.stop()
    check(cluster, "kubernetes after-scaling --replicas=4", 0, "unregistered broker 4")


def test_a_cluster_without_a_balancer_is_drained_but_keeps_its_voters(tmp_path, request):
    with tarfile.open(OLD_DATA) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path)
    cluster = start_four(tmp_path / "stopped", voters=3)
    request.addfinalizer(cluster.destroy)
    check(cluster, "balancer status", 1, "no balancer")
    check(cluster, "topics create spread --partitions=4")
    # The quorum grows from the one voter of the old data.
    scale_in = ("kubernetes", "before-scaling", "--replicas=3", f"--bootstrap-server={cluster.bootstrap}")
    wait_for("broker 3 to vote", lambda: "broker 3 votes in the metadata quorum" in vltava(*scale_in)[1], 60, 0.5)
    check(cluster, "kubernetes before-scaling --replicas=3", 1, "broker 3 votes in the metadata quorum")
    check(cluster, "kubernetes before-scaling --replicas=4", 0, "broker 4 can be removed")
    cluster.brokers[-1].stop()
    check(cluster, "kubernetes after-scaling --replicas=4", 0, "unregistered broker 4")


@pytest.mark.parametrize(("current", "code"), [(3, 0), (5, 1)])
def test_a_hook_without_credentials_fails_only_for_a_scale_in(tmp_path, current, code):
    actual, output = vltava("kubernetes", "before-scaling", "--replicas=3", f"--current-replicas={current}",
                            f"--bootstrap-server=127.0.0.1:{free_ports(1)[0]}", "--command-config", tmp_path / "absent")
    assert actual == code and "cannot read" in output, output


def service(*ingress):
    return {"spec": {"ports": [{"port": 9094}]}, "status": {"loadBalancer": {"ingress": ingress} if ingress else {}}}


class ApiServer(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        answer = self.server.answers[self.path].pop(0)
        status = answer if isinstance(answer, int) else 200
        self.send_response(status if self.headers["authorization"] == "Bearer reader" else 403)
        body = json.dumps(answer).encode()
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def api_server(directory, token, answers):
    """Gives a path's objects or statuses in turn. Yields the arguments with which a command reaches it."""
    (directory / "token").write_text(token)
    (directory / "ca.crt").write_text(certificates.shared().certificate.read_text())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates.shared().issue("api-server").key_store())
    with HTTPServer(("127.0.0.1", free_ports(1)[0]), ApiServer) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        server.answers = answers
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield "--credentials", directory, "--host=127.0.0.1", "--port", server.server_port
        server.shutdown()


@pytest.mark.parametrize(("answers", "token", "timeout", "message", "address"), [
    ([service(), service({"ip": "192.0.2.7"})], "reader", 60, "is at", "192.0.2.7:9094"),
    ([service({"ip": "2001:db8::7"})], "reader", 0, "is at", "[2001:db8::7]:9094"),
    ([service({"ip": "192.0.2.7", "hostname": "a.example"})], "reader", 0, "is at", "a.example:9094"),
    ([service()], "reader", 0, "has no load balancer after 0 s", None),
    ([service()], "other", 60, "needs a Role", None),
    pytest.param([503, 429, service({"ip": "192.0.2.7"})], "reader", 60, "retrying", "192.0.2.7:9094",
                 marks=pytest.mark.long),
    ([503], "reader", 0, "is unavailable: it answered 503", None),
])
def test_the_address_is_that_of_the_load_balancer(tmp_path, answers, token, timeout, message, address):
    file = tmp_path / "address"
    with api_server(tmp_path, token, {"/api/v1/namespaces/shop/services/b-0": answers}) as server:
        code, output = vltava("kubernetes", "load-balancer", "--namespace=shop", "--service=b-0", "--file", file,
                              "--timeout", timeout, *server)
    assert message in output
    assert (code, file.read_text() if file.exists() else None) == (0 if address else 1, address)


def test_the_previous_address_is_kept_if_the_api_server_stays_away(tmp_path):
    file = tmp_path / "address"
    file.write_text("192.0.2.7:9094")
    with api_server(tmp_path, "reader", {}) as stopped:
        pass
    code, output = vltava("kubernetes", "load-balancer", "--namespace=shop", "--service=b-0", "--file", file,
                          "--timeout=0", *stopped)
    assert (code, file.read_text()) == (0, "192.0.2.7:9094") and "keeping the previous address" in output, output


@pytest.mark.parametrize(("node", "token", "message", "rack"), [
    ("zoned", "reader", "is in rack zone-a", "zone-a"),
    ("plain", "reader", f"node plain has no label {ZONE}", None),
    ("zoned", "other", "needs a ClusterRole", None),
])
def test_the_rack_is_the_nodes_label(tmp_path, node, token, message, rack):
    nodes = {f"/api/v1/nodes/{name}": [{"metadata": {"labels": labels}}]
             for name, labels in {"zoned": {ZONE: "zone-a"}, "plain": {}}.items()}
    file = tmp_path / "rack"
    with api_server(tmp_path, token, nodes) as server:
        code, output = vltava("kubernetes", "rack", "--node", node, "--label", ZONE, "--file", file, *server)
    assert message in output
    assert (code, file.read_text() if file.exists() else None) == (0 if rack else 1, rack)
