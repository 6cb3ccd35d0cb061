"""The manual's procedure that grows the volumes, run as it is written, under load."""

import re

import chart
import pytest
import volumes
from brokers import Brokers, namespace
from commands import CommandFailed, get, http, run, wait_for
from images import DEPLOY
from load import PARTITIONS, Load

pytestmark = pytest.mark.timeout(1500)

GIB = 2**30


def usable_bytes(address):
    metrics = http(f"http://{address}:9644/metrics")[1]
    return float(re.search(r"^vltava_log_dir_usable_bytes\S* (\S+)", metrics, re.M)[1])


def test_the_volumes_grow_without_a_restart(cluster):
    manual = (DEPLOY.parent / "docs/operate/kubernetes.md").read_text()
    script = manual.split("## Grow the volumes")[1].split("```")[1].removeprefix("sh")
    brokers = Brokers("growing", "vltava")
    # The StatefulSet then owns the claims, which must outlast its replacement.
    values = {"storage": {"className": volumes.GROWING_CLASS, "deleteClaims": True}}
    with namespace("growing"):
        chart.install("vltava", "growing", values)
        brokers.wait_ready()
        brokers.create_topic("growing", PARTITIONS)
        load = Load("growing", {"bootstrap.servers": "vltava.growing.svc:9092"})
        load.check()
        before = brokers.pod_ids()
        assert all(usable_bytes(address) <= 20 * GIB for address in brokers.addresses())
        with pytest.raises(CommandFailed, match="from 20Gi to 1Ti; see .*Grow the volumes"):
            chart.install("vltava", "growing", {"storage": values["storage"] | {"size": "1Ti"}})

        run("env", f"--chdir={DEPLOY.parent}", "sh", "-ec", script.replace("-n vltava", "-n growing"))
        brokers.wait_rolled_out()
        wait_for("the space", lambda: all(usable_bytes(address) > 45 * GIB for address in brokers.addresses()))
        assert all(pod["metadata"]["ownerReferences"] for pod in brokers.pods().values())
        load.check()

        run("helm", "upgrade", "vltava", chart.CHART, "--namespace=growing", "--reuse-values", "--set=replicas=4")
        brokers.wait_ready(4)
        claims = get("pvc", "--namespace=growing")["items"]
        assert [claim["status"]["capacity"]["storage"] for claim in claims] == ["50Gi"] * 4
        assert before < brokers.pod_ids()
        load.finish()

        run("helm", "uninstall", "vltava", "--namespace=growing")
        wait_for("the claims to be deleted", lambda: not get("pvc", "--namespace=growing")["items"])
