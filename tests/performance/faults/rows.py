"""The faults. A function returns once its fault is in effect."""

import os
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from typing import NamedTuple

from confluent_kafka import Producer

from harness import certificates, wire
from harness.loop_disk import frozen
from harness.processes import Broker

from . import reconnects
from .testbed import TIMEOUT_SECONDS, TLS_PORT, Testbed

BULK_TOPIC, BULK_PARTITIONS = "bulk", 32


@dataclass
class Scene:
    """The nodes' roles before the fault. The leader is not the active controller."""

    testbed: Testbed
    leader: Broker
    followers: list[Broker]
    controller: Broker
    #: Ends whatever `Testbed.recover` does not.
    undo: ExitStack


class Row(NamedTuple):
    title: str
    inject: Callable[[Scene], None]
    prepare: Callable[[Scene], None] = lambda _: None
    needs_dedicated_controllers: bool = False


def ids(nodes: list[Broker]) -> list[int]:
    return [node.node_id for node in nodes]


def pause(scene: Scene, node: Broker) -> None:
    scene.undo.callback(node.resume)
    node.pause()


def kill_quorum(scene: Scene) -> None:
    scene.controller.kill()
    next(voter for voter in scene.testbed.voters if voter.runs()).kill()


def stall_disks(scene: Scene, nodes: list[Broker], seconds: float) -> None:
    ended = threading.Event()

    def stall(node: int) -> None:
        while not ended.is_set():
            with frozen(scene.testbed.disks[node]):
                ended.wait(seconds)

    threads = scene.undo.enter_context(ThreadPoolExecutor(len(nodes)))
    for node in ids(nodes):
        scene.undo.callback(threads.submit(stall, node).result)
    scene.undo.callback(ended.set)


def spawn(scene: Scene, *command: str) -> None:
    process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], start_new_session=True)

    @scene.undo.callback
    def end() -> None:
        process.kill()
        assert process.wait() <= 0, f"{command} failed"


def starve(scene: Scene) -> None:
    for _ in range(16 * len(os.sched_getaffinity(0))):
        spawn(scene, "sh", "-c", "while :; do :; done")


def reconnect(scene: Scene) -> None:
    authority = str(certificates.shared().certificate)
    spawn(scene, sys.executable, reconnects.__file__, scene.leader.home.host, str(TLS_PORT), authority)


def fill_bulk_topic(scene: Scene) -> None:
    scene.testbed.create_topic(BULK_TOPIC, [scene.leader], BULK_PARTITIONS)
    results: list[object] = []
    producer = Producer({"bootstrap.servers": scene.leader.address, "acks": 1, "batch.size": 200_000,
                         "on_delivery": lambda error, _: results.append(error)})
    for index in range(3000):
        producer.produce(BULK_TOPIC, bytes(100_000), partition=index % BULK_PARTITIONS)
    assert producer.flush(TIMEOUT_SECONDS) == 0 and not any(results), "the bulk topic did not take its records"


def catch_up(scene: Scene) -> None:
    """A new replica, because a restart would leave Kafka's follower cold."""
    @scene.undo.callback
    def finish_copying() -> None:
        scene.testbed.links.heal()
        scene.testbed.cluster.wait_in_sync(BULK_TOPIC, timeout=TIMEOUT_SECONDS)

    replicas = ids([scene.leader, scene.followers[0]])
    scene.testbed.links.limit(replicas, replicas, mbit_per_second=100)
    with scene.followers[1].connect(TIMEOUT_SECONDS) as connection:
        for partition in range(BULK_PARTITIONS):
            error = wire.reassign(connection, BULK_TOPIC, partition, replicas)
            assert error == "NONE", f"cannot add a replica: {error}"


#: Kills come last, because a restarted JVM is cold.
ROWS = {
    "none": Row("no fault", lambda _: None),
    "slow-controller": Row("150 ms round trip to the active controller",
                           lambda scene: scene.testbed.links.delay(scene.controller.node_id, round_trip_ms=150)),
    "slow-network": Row("300 ms round trip between all nodes",
                        lambda scene: scene.testbed.links.delay(scene.testbed.links.nodes, round_trip_ms=300)),
    "cut-controllers": Row("the leader is cut from the controllers",
                           lambda scene: scene.testbed.links.cut(scene.leader.node_id, ids(scene.testbed.voters)),
                           needs_dedicated_controllers=True),
    "cut-followers": Row("the leader is cut from its followers",
                         lambda scene: scene.testbed.links.cut(scene.leader.node_id, ids(scene.followers)),
                         needs_dedicated_controllers=True),
    "cut-leader": Row("the leader is cut from all nodes", lambda scene: scene.testbed.links.cut(scene.leader.node_id)),
    "controller-disks": Row("the controllers' disks stall for 3 s at a time",
                            lambda scene: stall_disks(scene, scene.testbed.voters, 3),
                            needs_dedicated_controllers=True),
    "leader-disk": Row("the leader's disk stalls for 500 ms at a time",
                       lambda scene: stall_disks(scene, [scene.leader], 0.5)),
    "catch-up": Row("a follower copies 300 MB of another topic at 100 Mbit/s", catch_up, fill_bulk_topic),
    "cpu": Row("16 busy processes for each core", starve),
    "tls": Row(f"{reconnects.CLIENTS:,} TLS clients connect to the leader at once", reconnect),
    "stop-controller": Row("SIGSTOP of the active controller", lambda scene: pause(scene, scene.controller)),
    "stop-leader": Row("SIGSTOP of the leader", lambda scene: pause(scene, scene.leader)),
    "kill-leader": Row("SIGKILL of the leader", lambda scene: scene.leader.kill()),
    "kill-controller": Row("SIGKILL of the active controller", lambda scene: scene.controller.kill()),
    "kill-quorum": Row("SIGKILL of two of three controllers", kill_quorum, needs_dedicated_controllers=True),
}
