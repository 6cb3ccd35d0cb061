"""The chart as platforms and parent charts install it, and the upgrade from the released chart."""

import ipaddress
import json
import os
import shutil
from pathlib import Path

import chart
import images
import network
import pytest
from brokers import Brokers, namespace
from commands import CommandFailed, apply, get, run, wait_for
from load import PARTITIONS, Load
from test_chart import PASSWORD, from_outside, store_secret

# One test may start the cluster, install a chart and roll its pods.
pytestmark = pytest.mark.timeout(1500)

SINGLE = {"replicas": 1, "voters": 1}
#: What OpenShift's admission adds to a pod that names no ids. The sandbox has only those below 65536.
RANDOM_USER = {"runAsUser": 60680, "runAsGroup": 0, "fsGroup": 60680}


def login(user, password):
    escaped = password.replace("\\", "\\\\")
    return (f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
            f"sasl.username={user}\nsasl.password={escaped}\n")


def roll(brokers, load, upgrade):
    before = brokers.pod_ids()
    upgrade()
    brokers.wait_rolled_out()
    brokers.wait_ready()
    assert not before & brokers.pod_ids()
    load.check()


def test_an_upgrade_from_the_released_chart_loses_nothing(cluster):
    """VLTAVA_OLD_BINARY is the absolute path of the released broker. Without it, both images have the new one."""
    images.load_minimal(Path(os.environ.get("VLTAVA_OLD_BINARY") or os.environ["VLTAVA_BINARY"]), "released")
    brokers = Brokers("upgraded", "shop-vltava")
    with namespace("upgraded"):
        # The released chart ignored this class, and the claims cannot change.
        values = {"image": {"tag": "released"}, "global": {"storageClass": "fast"}}
        chart.install("shop", "upgraded", values, chart=chart.RELEASED_CHART)
        brokers.wait_ready()
        brokers.create_topic("upgraded", PARTITIONS)
        load = Load("upgraded", {"bootstrap.servers": "shop-vltava.upgraded.svc:9092"})
        load.check()

        upgrade = ("helm", "upgrade", "shop", chart.CHART, "--namespace=upgraded", "--reuse-values")
        before = brokers.pod_ids()
        run(*upgrade)
        brokers.wait_rolled_out()
        assert brokers.pod_ids() == before
        roll(brokers, load, lambda: run(*upgrade, "--set=image.tag=latest,commonLabels.team=shop"))
        with pytest.raises(CommandFailed, match="cannot change persistence"):
            run(*upgrade, "--set=persistence.enabled=false")
        load.finish()


def test_on_openshift_only_a_new_release_leaves_the_ids_open(cluster):
    """The chart knows OpenShift by this API group."""
    name = "securitycontextconstraints.security.openshift.io"
    apply({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": name},
           "spec": {"group": "security.openshift.io", "scope": "Cluster",
                    "names": {"kind": "SecurityContextConstraints", "plural": name.partition(".")[0]},
                    "versions": [{"name": "v1", "served": True, "storage": True,
                                  "schema": {"openAPIV3Schema": {"type": "object"}}}]}})
    run("kubectl", "wait", "--for=condition=Established", f"crd/{name}")

    def user_after(release, values=SINGLE, **options):
        chart.install(release, "openshift", values, **options)
        stateful_set = get("statefulset", f"{release}-vltava", "--namespace=openshift")
        return stateful_set["spec"]["template"]["spec"]["securityContext"].get("runAsUser")

    try:
        with namespace("openshift"):
            assert [user_after("old", chart=chart.FIXED_USER_CHART), user_after("old"), user_after("old")] == [1000] * 3
            assert [user_after("new"), user_after("new")] == [None] * 2
            forced = {"global": {"compatibility": {"openshift": {"adaptSecurityContext": "force"}}}}
            assert user_after("old", SINGLE | forced) is None
    finally:
        run("kubectl", "delete", "crd", name)


def test_brokers_without_volumes_keep_replicated_records_through_an_update(cluster):
    brokers, values = Brokers("ephemeral", "vltava"), {"persistence": {"enabled": False}}
    with namespace("ephemeral"):
        assert "Persistence is off" in chart.install("vltava", "ephemeral", values)
        brokers.wait_ready()
        assert not get("pvc", "--namespace=ephemeral")["items"]
        brokers.create_topic("ephemeral", PARTITIONS)
        load = Load("ephemeral", {"bootstrap.servers": "vltava.ephemeral.svc:9092"})
        load.check()
        roll(brokers, load, lambda: chart.install("vltava", "ephemeral", values | {"config": {"num.partitions": 2}}))
        load.finish()


def test_the_image_applies_a_file_once_there_are_enough_brokers(cluster):
    brokers = Brokers("applied", "vltava")
    with namespace("applied"):
        apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "file", "namespace": "applied"},
               "data": {"cluster.yaml": "topics: [{name: orders, partitions: 5, replicationFactor: 3}]"}})
        chart.install("vltava", "applied", {
            "extraEnvVars": [{"name": "VLTAVA_APPLY", "value": "/file/cluster.yaml"}],
            "extraVolumes": [{"name": "file", "configMap": {"name": "file"}}],
            "extraVolumeMounts": [{"name": "file", "mountPath": "/file"}],
        })
        brokers.wait_ready()
        wait_for("the partitions", lambda: len(brokers.partitions("orders")) == 5)


def test_an_existing_claim_outlives_a_change_to_a_random_user(cluster):
    brokers, values = Brokers("claimed", "vltava"), SINGLE | {"persistence": {"existingClaim": "kept"}}
    with namespace("claimed"):
        apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
               "metadata": {"name": "kept", "namespace": "claimed"},
               "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
        chart.install("vltava", "claimed", values)
        brokers.wait_ready(1)
        brokers.vltava("produce", "greetings", "ahoj", "--timeout=60")
        chart.install("vltava", "claimed", values | {"podSecurityContext": RANDOM_USER})
        brokers.wait_rolled_out()
        brokers.wait_ready(1)
        assert brokers.kubectl("exec", "vltava-0", "--", "id", "-u").strip() == str(RANDOM_USER["runAsUser"])
        assert "ahoj" in wait_for("the record", lambda: brokers.vltava("consume", "greetings"))


def test_a_dependency_with_a_random_user_sasl_without_tls_and_a_file_behind_load_balancers(cluster, tmp_path):
    shutil.copytree(chart.CHART, tmp_path / "charts/vltava")
    dependency = {"name": "vltava", "version": "*", "alias": "kafka", "condition": "kafka.enabled"}
    (tmp_path / "Chart.yaml").write_text(
        json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}))
    addresses = [str(address) for address in ipaddress.ip_network(network.LOAD_BALANCERS)][101:104]
    brokers = Brokers("parent", "events", login("admin", PASSWORD))

    def install(partitions):
        file = {"topics": [{"name": "orders", "partitions": partitions, "replicationFactor": 3}],
                "users": [{"name": "shop", "password": {"env": "SHOP_PASSWORD"}}],
                "acls": [{"principal": "shop", "operations": ["read", "write"], "topic": "orders"}],
                "schemas": [{"subject": "notes-value", "schema": '"string"'}]}
        chart.install("shop", "parent", {"global": {"defaultStorageClass": "fast"}, "kafka": {
            "enabled": True, "fullnameOverride": "events", "podSecurityContext": RANDOM_USER,
            "sasl": {"secretName": "admin"}, "networkPolicy": {"enabled": True, "allowExternal": False},
            "external": {"enabled": True, "type": "LoadBalancer", "loadBalancerIPs": addresses},
            "provisioning": {"enabled": True, "file": file, "extraEnvVarsSecret": "passwords"},
        }}, timeout=550, chart=tmp_path)
        wait_for("the partitions", lambda: len(brokers.partitions("orders")) == partitions)

    with namespace("parent"):
        store_secret(brokers, "admin", {"username": "admin", "password": PASSWORD, "controller-password": "nodes"})
        store_secret(brokers, "passwords", {"SHOP_PASSWORD": "shop-secret"})
        install(3)
        brokers.wait_ready()
        assert all(claim["spec"]["storageClassName"] == "fast" for claim in get("pvc", "--namespace=parent")["items"])
        # A cloud's part.
        for ordinal in range(3):
            service = f"events-{ordinal}-external"
            address = get("service", service, "--namespace=parent")["spec"]["loadBalancerIP"]
            status = {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}
            brokers.kubectl("patch", "service", service, "--subresource=status", "--patch", json.dumps(status))
        shop = (f"{addresses[0]}:9094", login("shop", "shop-secret"))
        listed = wait_for("the load balancers", lambda: from_outside(*shop, "brokers", "--output=json"))
        assert [broker["host"] for broker in json.loads(listed)] == addresses
        for partition in "012":
            from_outside(*shop, "produce", "orders", f"record-{partition}", "--partition", partition)
        assert "record-2" in from_outside(*shop, "consume", "orders")

        before = brokers.pod_ids()
        install(6)
        assert brokers.pod_ids() == before
