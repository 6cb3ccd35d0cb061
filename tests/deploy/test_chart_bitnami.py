"""The way from Bitnami's Kafka chart: the advice for its values, and the setups of public values files."""

import json
import re
from pathlib import Path

import pytest
import yaml
from chart_pods import Pods
from test_chart_policies import LOGINS
from test_chart_workers import CHART, helm, render

CASES = yaml.safe_load(Path(__file__).with_name("public_values.yaml").read_text())
ADVICE = yaml.safe_load((CHART / "files/advice.yaml").read_text())


def test_the_known_values_are_those_of_the_schema():
    def open_objects(schema, path):
        if "properties" in schema and "additionalProperties" not in schema:
            yield ".".join(path), sorted(schema["properties"])
        for key, child in schema.get("properties", {}).items():
            yield from open_objects(child, [*path, key])

    assert dict(open_objects(json.loads((CHART / "values.schema.json").read_text()), [])) == ADVICE["known"]


def test_one_error_advises_on_all_values():
    done = helm({"controller": {"replicaCount": 1, "tolerations": []}, "persistence": {"size": "8Gi"}, "replica": 1,
                 "provisioning": {"enabled": True, "topics": []}, "image": {"repository": "bitnamilegacy/kafka"},
                 "config": "num.partitions=1"})
    advice = dict(re.findall(r"^  (\S+): (.*)$", done.stderr, re.M))
    expected = {"controller.replicaCount": "use replicas", "controller.tolerations": "use tolerations, at the top",
                "persistence.size": "use storage.size", "replica": "helm show values", "config": "as a map",
                "provisioning.topics": "provisioning.file.topics", "image.repository": "Vltava's image"}
    assert done.returncode == 1 and advice.keys() == expected.keys(), done.stderr
    assert all(text in advice[path] for path, text in expected.items()), advice


@pytest.mark.long(except_ids=["Async-And-Furious/repo-k8s-infra"])
@pytest.mark.parametrize("name", CASES)
def test_a_public_setup_is_advised_on_and_its_translation_starts(name, tmp_path):
    case = CASES[name]
    refused = helm(case["bitnami"])
    assert "bitnami-chart.md" in refused.stderr and "helm show values" not in refused.stderr, refused.stderr
    resources = render(case["ours"])
    assert set(case.get("resources", [])) <= resources.keys()
    checked = Pods(resources, tmp_path, LOGINS).check()
    assert "WARN" not in checked and all(setting in checked for setting in case.get("settings", [])), checked
