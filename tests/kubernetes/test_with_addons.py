"""The chart's network policies under kube-router, and its monitoring under the Prometheus Operator.

The add-ons run until the sandbox ends, so this file comes last.
"""

import base64
import gzip
import json
import os
from pathlib import Path
from urllib.parse import urlencode

import chart
import network
import node
import pytest
import yaml
from brokers import Brokers, namespace
from commands import CommandFailed, apply, get, http, kubectl, run, wait_for
from load import PARTITIONS, Load

# One test may start the cluster, install a chart and scale it.
pytestmark = pytest.mark.timeout(1500)

PROMETHEUS = "127.0.0.1:9090"


@pytest.fixture
def addons(cluster, monkeypatch):
    directory = Path(os.environ["ADDONS"])
    monkeypatch.setenv("PATH", f"{directory}/bin", prepend=":")
    return directory


def reaches(pod, host, port):
    """`pod` is the arguments that name it to kubectl."""
    try:
        kubectl("exec", *pod, "--", "nc", "-z", "-w", "3", host, str(port))
    except CommandFailed as error:
        assert "exit code 1\n" in str(error)
        return False
    return True


def test_the_policies_admit_the_chosen_clients_and_the_charts_own_pods(addons):
    node.spawn("kube-router", f"--kubeconfig={node.KUBECONFIG}", f"--hostname-override={node.NODE_NAME}",
               "--run-router=false", "--run-service-proxy=false", "--health-port=0",
               f"--service-cluster-ip-range={network.SERVICES}")
    brokers, stranger = Brokers("guarded", "vltava"), ("--namespace=guarded", "stranger-vltava-0")
    values = {"voters": 1, "replicas": 2, "provisioning": {"enabled": True, "file": "topics: [{name: provided}]"},
              "config": {"default.replication.factor": 1, "min.insync.replicas": 1,
                         "offsets.topic.replication.factor": 1},
              "networkPolicy": {"enabled": True, "allowExternal": False, "allowExternalEgress": False,
                                "ingressNSMatchLabels": {"kubernetes.io/metadata.name": "default"}}}
    with namespace("guarded"):
        chart.install("vltava", "guarded", values)
        chart.install("stranger", "guarded", {"replicas": 1, "voters": 1})
        brokers.wait_ready(3)
        assert brokers.partitions("provided")
        brokers.create_topic("guarded", PARTITIONS)
        load = Load("guarded", {"bootstrap.servers": "vltava.guarded.svc:9092"})
        load.check()

        def open_ports():
            return [port for port in (9092, 9093, 9644) if reaches(stranger, "vltava-0.vltava-headless", port)]

        wait_for("the policy", lambda: open_ports() == [9644])
        kubectl("label", "pod", *stranger, "vltava-client=true")
        wait_for("the label", lambda: open_ports() == [9092, 9644])
        assert reaches(stranger, load.address, 8080)
        assert not reaches(("--namespace=guarded", "vltava-0"), load.address, 8080)

        chart.install("vltava", "guarded", values | {"replicas": 1}, timeout=550)
        assert len(brokers.query("brokers")) == 1
        load.finish()


def start_prometheus(directory):
    """The operator writes the settings and the rules. There is no image, so a process takes the place of its pod."""
    apply({"apiVersion": "monitoring.coreos.com/v1", "kind": "Prometheus", "metadata": {"name": "main"},
           "spec": {"replicas": 0, "version": "v2.34.0", "evaluationInterval": "2s", "serviceMonitorSelector": {},
                    "serviceMonitorNamespaceSelector": {}, "ruleSelector": {}, "ruleNamespaceSelector": {}}})
    packed = wait_for("the settings", lambda: get("secret", "prometheus-main").get("data"))["prometheus.yaml.gz"]
    text = gzip.decompress(base64.b64decode(packed)).decode()
    settings = yaml.safe_load(text.replace("$(SHARD)", "0").replace("$(POD_NAME)", "main"))
    for job in settings["scrape_configs"]:
        job["kubernetes_sd_configs"][0]["kubeconfig_file"] = str(node.KUBECONFIG)
    rules = wait_for("the rules", lambda: get("configmap", "prometheus-main-rulefiles-0").get("data"))
    settings["rule_files"] = [str(node.write(f"rules/{name}", content)) for name, content in rules.items()]
    node.spawn("prometheus", f"--config.file={node.write('prometheus.json', settings)}",
               f"--web.listen-address={PROMETHEUS}", f"--storage.tsdb.path={directory}")
    wait_for("Prometheus", lambda: run("curl", "--fail", f"http://{PROMETHEUS}/-/ready"))


def query(expression):
    _, text = http(f"http://{PROMETHEUS}/api/v1/query?{urlencode({'query': expression})}")
    return [series["metric"] for series in json.loads(text)["data"]["result"]]


def test_the_operator_scrapes_each_broker_and_alerts_for_one_that_is_down(addons, tmp_path):
    for kind in ("prometheuses", "servicemonitors", "prometheusrules", "podmonitors", "probes"):
        kubectl("create", "--filename", addons / f"definitions/monitoring.coreos.com_{kind}.yaml")
    kubectl("wait", "--for=condition=Established", "crd", "--all")
    node.spawn("operator", "--web.listen-address=127.0.0.1:8080")
    brokers = Brokers("watched", "vltava")
    with namespace("watched"):
        chart.install("vltava", "watched", {"metrics": {"serviceMonitor": {"enabled": True, "interval": "2s"},
                                                        "prometheusRule": {"enabled": True}}})
        brokers.wait_ready()
        start_prometheus(tmp_path)
        wait_for("three targets", lambda: len(query('up{job="vltava"} == 1')) == 3)
        wait_for("the end of the start's alerts", lambda: not query("ALERTS"))

        brokers.fail("vltava-2")
        alerts = wait_for("the alert", lambda: query('ALERTS{pod="vltava-2"}'))
        assert [(alert["alertname"], alert["namespace"]) for alert in alerts] == [("BrokerDown", "watched")]

        kubectl("scale", "statefulset", "vltava", "--namespace=watched", "--replicas=2")
        wait_for("the missing pod", lambda: query('ALERTS{alertname="BrokersMissing"}'))
