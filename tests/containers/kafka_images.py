"""Stand-ins for Kafka's images: a release's jars, with the user, volumes, paths and defaults of the real image."""

import json
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from harness.kafka import CLUSTER_ID, QUICK_START_JVM

IMAGES = Path(__file__).with_name("images")


@dataclass(frozen=True)
class Vendor:
    #: Of the variables that become properties.
    prefix: str
    properties_file: str
    user: str
    volume: str
    #: What the image sets unless a variable does.
    defaults: tuple[str, ...] = ()


VENDORS = {
    "apache": Vendor("KAFKA_", "/opt/kafka/config/server.properties", "1000:1000", "/var/lib/kafka/data"),
    "confluentinc": Vendor("KAFKA_", "/etc/kafka/kafka.properties", "1000:1000", "/var/lib/kafka/data",
                           ("log.dirs=/var/lib/kafka/data",)),
    "bitnami": Vendor("KAFKA_CFG_", "/opt/bitnami/kafka/config/server.properties", "1001:0", "/bitnami/kafka", (
        "log.dirs=/bitnami/kafka/data", "num.network.threads=3", "num.io.threads=8", "num.partitions=1",
        "socket.send.buffer.bytes=102400", "socket.receive.buffer.bytes=102400", "socket.request.max.bytes=104857600",
        "num.recovery.threads.per.data.dir=1", "offsets.topic.replication.factor=1", "log.retention.hours=168",
        "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
    )),
}  # fmt: skip


def build(vendor_name: str, jars: str) -> str:
    """Returns the image's name. `jars` is a class path."""
    vendor = VENDORS[vendor_name]
    release = re.findall(r"kafka-clients-(.*?)\.jar", jars)[0]
    name, owned = f"vltava-test/{vendor_name}-kafka:{release}", f"/opt/kafka/config {vendor.volume}"
    with tempfile.TemporaryDirectory() as context:
        for jar in jars.split(":"):
            shutil.copy(jar, context)
        _build(name, context, [
            f"FROM {_base()}",
            f"RUN mkdir -p {owned} && chown {vendor.user} {owned}",
            f"VOLUME {vendor.volume}",
            f"USER {vendor.user}",
            f"CMD {json.dumps(['start-kafka', vendor.prefix, vendor.properties_file, *vendor.defaults])}",
            "COPY *.jar /opt/jars/",
        ])  # fmt: skip
    return name


@cache
def _base() -> str:
    name = "vltava-test/java"
    with tempfile.TemporaryDirectory() as context:
        subprocess.run([IMAGES / "add-java", f"{context}/root"], check=True)
        shutil.copy(IMAGES / "start-kafka", f"{context}/root/opt/java/bin")
        shutil.copy(IMAGES / "kafka-server-start.sh", context)
        _build(name, context, [
            "FROM vltava:shell",
            "COPY root /",
            "USER 0",
            "RUN rm -r /tmp/* /bitnami /opt/kafka/bin",
            "COPY kafka-server-start.sh /opt/kafka/bin/",
            "ENTRYPOINT []",
            f"ENV PATH=/opt/java/bin:/bin CLUSTER_ID={CLUSTER_ID}",
            f'ENV JDK_JAVA_OPTIONS="{" ".join(QUICK_START_JVM)} -Xms64m"',
            "HEALTHCHECK NONE",
        ])  # fmt: skip
    return name


def _build(name: str, context: str, instructions: list[str]) -> None:
    Path(context, "Dockerfile").write_text("\n".join(instructions))
    subprocess.run(["docker", "build", "--quiet", "--tag", name, context], check=True)
