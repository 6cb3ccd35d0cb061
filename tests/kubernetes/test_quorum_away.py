"""Brokers that serve stay in the Service while the quorum is away."""

import time

import chart
from brokers import Brokers, namespace
from commands import get, wait_for

#: Long enough for a broker's session to expire, and for several readiness probes after that.
OUTAGE_SECONDS = 20


def pods_in_service(brokers):
    selector = f"--selector=kubernetes.io/service-name={brokers.name}"
    slices = get("endpointslices", "--namespace", brokers.namespace, selector)["items"]
    return {endpoint["targetRef"]["name"] for one in slices for endpoint in one["endpoints"] or []
            if endpoint["conditions"]["ready"]}


def test_serving_brokers_stay_in_the_service_without_a_quorum(cluster):
    brokers, serving = Brokers("away", "vltava"), {"vltava-0", "vltava-3"}
    with namespace("away"):
        chart.install("vltava", "away", {"replicas": 4})
        brokers.wait_ready(4)
        brokers.create_topic("orders", 1)
        brokers.vltava("reassign", "move", "orders", "0", "--replicas=3,0", "--allow-destructive", "--timeout=60")
        wait_for("the move", lambda: sorted(brokers.partitions("orders")[0]["replicas"]) == [0, 3])
        wait_for("four endpoints", lambda: len(pods_in_service(brokers)) == 4)

        brokers.fail("vltava-1")
        brokers.fail("vltava-2")
        wait_for("both to stop", lambda: not brokers.is_running("vltava-1") and not brokers.is_running("vltava-2"))
        wait_for("both to leave the Service", lambda: pods_in_service(brokers) <= serving)
        end = time.monotonic() + OUTAGE_SECONDS
        while time.monotonic() < end:
            assert pods_in_service(brokers) == serving
            time.sleep(1)
        through_service = ("--bootstrap-server=vltava.away.svc:9092", "--timeout=60")
        brokers.vltava("produce", "orders", "without-quorum", *through_service)
        assert "without-quorum" in brokers.vltava("consume", "orders", *through_service)

        brokers.kubectl("delete", "pod", "vltava-1", "vltava-2")
        brokers.wait_ready(4)
        assert "without-quorum" in brokers.vltava("consume", "orders", *through_service)
