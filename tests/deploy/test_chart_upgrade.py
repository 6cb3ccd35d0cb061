"""The values of each released chart still render the same resources, and harmful upgrades are refused."""

import copy
import json
import shutil
import tarfile
from pathlib import Path

import pytest
from test_chart_workers import CHART, SECURED, helm, render

#: git archive --format=tar.gz --prefix=vltava/ <release>:deploy/helm/vltava
RELEASED = sorted(Path(__file__).parent.glob("*-chart.tar.gz"))
LAST = Path(__file__).with_name("284705e-chart.tar.gz")
EVERYTHING = SECURED | {
    "replicas": 4, "storage": {"className": "fast", "journalSize": "1Gi"}, "rack": {"fromNode": True},
    "console": {"enabled": True}, "external": {"enabled": True}, "podLabels": {"team": "a"},
    "image": {"repository": "registry.example/vltava", "pullSecrets": ["registry"]},
}
BALANCED = {"external": {"enabled": True, "type": "LoadBalancer", "domain": "kafka.example", "authentication": "none"},
            "voters": 1}
BY_NAME = {"sasl": {"secretName": "admin"}, "networkPolicy": {"enabled": True, "allowExternal": False},
           "provisioning": {"enabled": True, "file": "topics: []"},
           "external": {"enabled": True, "type": "LoadBalancer", "host": "unused.example", "annotations": {"a": "b"},
                        "loadBalancerIPs": ["192.0.2.1", "192.0.2.2", "192.0.2.3"], "loadBalancerNames": list("abcd"),
                        "loadBalancerAnnotations": [{"n": n} for n in "012"],
                        "loadBalancerSourceRanges": ["10.0.0.0/8"]}}
BY_HOST = {"tls": {"secretName": "tls", "combinedKey": "both.pem"},
           "external": {"enabled": True, "host": "nodes.example", "nodePort": 31000, "domain": "unused.example",
                        "authentication": "none"}}
#: A parent chart's values, which the released charts ignored.
PARENT = {"global": {"imageRegistry": "mirror.example", "imagePullSecrets": "parent", "storageClass": "fast",
                     "compatibility": True}}

each_release = pytest.mark.parametrize("released", RELEASED, ids=lambda path: path.name.partition("-")[0])


def comparable(resource, released):
    """Without the chart's version, and for that of 0.1.4 without the checksum of the pod template's text."""
    resource["metadata"]["labels"].pop("helm.sh/chart")
    if released.name.startswith("8ce3c53"):
        resource["metadata"].get("annotations", {}).pop("vltava/pod-template", None)
    return resource


@each_release
@pytest.mark.parametrize(("release", "values"), [("vltava", PARENT), ("shop", EVERYTHING), ("my-vltava-1", BALANCED)])
def test_the_resources_stay(released, release, values):
    # The released charts opened `external` without being asked to.
    former = copy.deepcopy(values)
    former.get("external", {}).pop("authentication", None)
    before, after = ({name: comparable(one, released)
                      for name, one in render(given, chart=chart, release=release).items()}
                     for chart, given in ((released, former), (CHART, values)))
    assert after == before


@pytest.mark.parametrize("values", [BY_NAME, BY_HOST])
def test_the_listeners_stay(values):
    test_the_resources_stay(LAST, "vltava", values)


@each_release
def test_reused_values_need_no_new_default(released, tmp_path):
    """With --reuse-values, Helm takes the defaults of the former chart."""
    shutil.copytree(CHART, tmp_path / "vltava")
    with tarfile.open(released) as archive:
        (tmp_path / "vltava/values.yaml").write_bytes(archive.extractfile("vltava/values.yaml").read())
    values = EVERYTHING | {"networkPolicy": {"enabled": True}, "provisioning": {"enabled": True, "file": "topics: []"},
                           "metrics": {"serviceMonitor": {"enabled": True}, "prometheusRule": {"enabled": True}}}
    for some in ({}, values):
        reused, fresh = render(some, chart=tmp_path / "vltava"), render(some)
        for resources in (reused, fresh):
            # Without a cluster to look it up in, each rendering has a new token.
            resources.get("Secret/vltava-metrics", {}).pop("data", None)
        assert reused == fresh


@pytest.fixture(scope="module")
def upgrading(tmp_path_factory):
    """A copy of the chart whose checks find a StatefulSet of the last chart."""
    chart = shutil.copytree(CHART, tmp_path_factory.mktemp("upgrading") / "vltava")
    running = render({"storage": {"size": "1536Mi"}}, chart=LAST)["StatefulSet/vltava"]
    (chart / "running.json").write_text(json.dumps(running))
    checks = chart / "templates/_checks.tpl"
    lookup = 'lookup "apps/v1" "StatefulSet" .Release.Namespace (include "vltava.name" .)'
    checks.write_text(checks.read_text().replace(lookup, '.Files.Get "running.json" | fromJson'))
    return chart


@pytest.mark.parametrize(("values", "refusal"), [
    ({"listeners": [{"name": "internal", "port": 9092}, {"name": "plain", "port": 9095}]}, ""),
    ({"listeners": [{"name": "plain", "port": 9092}]}, "Keep the name internal"),
    ({"storage": {"size": "1Ti"}}, 'from 1536Mi to 1Ti; see "Grow the volumes"'),
])
def test_an_upgrade_keeps_names_and_sizes(upgrading, values, refusal):
    done = helm({"storage": {"size": "1.5Gi"}} | values, chart=upgrading)
    assert done.returncode == bool(refusal) and refusal in done.stderr, done.stderr
