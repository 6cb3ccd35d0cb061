"""Feature levels, for tests that must not depend on which levels are the newest."""

from harness.processes import Broker, Cluster
from harness.startup import command, rows


def finalized(broker: Broker) -> dict[str, int]:
    return {row["feature"]: row["finalized"] for row in rows(broker, "features")}


def pending(broker: Broker) -> dict[str, int]:
    """The levels that `vltava features upgrade` would finalize."""
    features = rows(broker, "features")
    return {row["feature"]: row["max_supported"] for row in features if row["finalized"] < row["max_supported"]}


def finalize_and_restart(cluster: Cluster) -> None:
    """Finalizes the newest levels, and makes the brokers recover their directories at those levels."""
    command(cluster.broker(1), "features", "upgrade")
    cluster.destroy()
    assert not pending(cluster.start().broker(1))
