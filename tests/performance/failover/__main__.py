"""How long clients pause when a leader is killed, is restarted or goes silent.

    just bench failover                                          # Vltava on loopback
    just bench failover --site kafka --faults leader --rounds 3
    just bench failover --site containers --faults leader        # needs a Docker engine and `cargo xtask image`
    just bench failover --site namespaces --faults vanish        # needs root
    just bench failover --site namespaces --faults silent --settings published
"""

import argparse
import random
import signal
import statistics
import time
from collections.abc import Callable
from functools import reduce
from pathlib import Path
from tempfile import TemporaryDirectory

from harness import wire
from harness.links import Links
from harness.processes import Broker, Cluster, wait_for
from harness.topics import create_topic

from ..rig import probes, programs
from ..rig.results import WARM_COMPILER_PERCENT
from . import clients
from .clients import NAMES, ROLES, TOPIC, TRANSACTIONAL_TOPIC, Client, Load
from .sites import SITES

FAULTS = {
    "leader": "SIGKILL of the leader",
    "controller": "SIGKILL of the leader and controller",
    "coordinator": "SIGKILL of the leader and coordinator",
    "restart": "SIGTERM of the leader, each broker in turn",
    "vanish": "The leader's address vanishes",
    "silent": "The leader goes silent",
    "silent-coordinator": "The leader and coordinator goes silent",
    "silent-controller": "The leader, coordinator and controller goes silent",
}
SILENT_FAULTS = {"silent", "silent-coordinator", "silent-controller"}
NETWORK_FAULTS = {"vanish", *SILENT_FAULTS}
COORDINATOR_FAULTS = {"coordinator", "silent-coordinator", "silent-controller"}

#: After this long, no client's backoff remembers the last fault.
QUIET_SECONDS = 11

WARM_UP_STEPS, WARM_UP_STEP_SECONDS = 12, 10

TOPICS = (TOPIC, TRANSACTIONAL_TOPIC)
OFFSETS, TRANSACTIONS = "__consumer_offsets", "__transaction_state"

Pauses = dict[tuple[str, str], float]
Summary = Callable[[list[float]], float]
SUMMARIES: dict[str, Summary] = {"median": statistics.median, "longest": max}


def partition_of(key: str) -> int:
    """A coordinator's partition among the default 50, by Java's `String.hashCode`."""
    unsigned = reduce(lambda hashed, letter: (31 * hashed + ord(letter)) % 2**32, key, 0)
    return min(unsigned, 2**32 - unsigned) % 50


def elect(cluster: Cluster, topic: str, partition: int, leader: Broker) -> None:
    def leads() -> bool:
        with leader.connect(30) as connection:
            wire.reassign(connection, topic, partition, [node.node_id for node in (leader, *cluster.others(leader))])
            wire.elect_preferred(connection, topic, partition)
        return bool(cluster.leader(topic, partition) is leader)

    if cluster.leader(topic, partition) is not leader:
        wait_for(f"broker {leader.node_id} to lead {topic}-{partition}", leads, 60)


def arrange(cluster: Cluster, fault: str, turn: int) -> Broker:
    """Chooses a victim with the fault's roles. The consumers also read partitions that the survivors lead."""
    cluster.wait_in_sync(*TOPICS, OFFSETS, TRANSACTIONS, timeout=240)
    controller = cluster.broker(cluster.controller())
    special_victims = {"controller": [controller], "silent-controller": [controller], "restart": cluster.brokers}
    victims = special_victims.get(fault, cluster.others(controller))
    victim: Broker = victims[turn % len(victims)]
    for topic in TOPICS:
        for partition, leader in enumerate([victim, *cluster.others(victim)]):
            elect(cluster, topic, partition, leader)
    coordinated = [(TRANSACTIONS, "transactions"), *((OFFSETS, name) for name in NAMES)]
    for topic, key in coordinated if fault != "restart" else []:
        elect(cluster, topic, partition_of(key), victim if fault in COORDINATOR_FAULTS else cluster.others(victim)[0])
    return victim


def warm_up(cluster: Cluster) -> None:
    """Waits under the clients' load until Kafka's JVMs hardly compile. The last victim has a new one."""
    pids, percent = [broker.pid for broker in cluster.brokers], 100.0
    for _ in range(WARM_UP_STEPS):
        before = probes.thread_cpu_seconds(pids)
        time.sleep(WARM_UP_STEP_SECONDS)
        used = {thread: seconds - before.get(thread, 0) for thread, seconds in probes.thread_cpu_seconds(pids).items()}
        percent = 100 * sum(used.get(thread, 0) for thread in probes.compiler_cpu_seconds(pids)) / sum(used.values())
        if percent < WARM_COMPILER_PERCENT:
            break
    print(f"JIT compilation takes {percent:.0f} % of Kafka's CPU time", flush=True)


def measure(victim: Broker, fault: str, running: list[Client], links: Links | None, silent_seconds: float) -> Pauses:
    # The random part keeps the fault out of step with the clients' timers.
    time.sleep(QUIET_SECONDS - 1 + random.random())
    for client in running:
        client.skip_output()
    time.sleep(1)
    began = time.time()
    if fault == "vanish" and links:
        links.cut(victim.node_id)
    if fault in SILENT_FAULTS and links:
        links.cut(victim.node_id, links.homes)
        victim.pause()
        # A client may resume and then stall again, as when it notices the loss of its coordinator.
        time.sleep(silent_seconds)
    else:
        (victim.stop if fault == "restart" else victim.kill)()
    ended = time.time()
    time.sleep(0.7)
    pauses = {(client.name, role): client.pause(role, began, ended) for client in running for role in ROLES}
    if links:
        links.heal()
    if fault in SILENT_FAULTS:
        victim.resume()
    return pauses


def row(title: str, rounds: list[Pauses], summary: Summary) -> str:
    cells = [" / ".join(f"{summary([one[name, role] for one in rounds]):.2f}" for role in ROLES) for name in NAMES]
    return f"| {title} | {' | '.join(cells)} |"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--site", choices=SITES, default="loopback")
    parser.add_argument("--faults", nargs="+", choices=FAULTS,
                        default=[name for name in FAULTS if name not in NETWORK_FAULTS])
    parser.add_argument("--rounds", type=int, default=7, choices=range(1, 101), metavar="1..100")
    parser.add_argument("--settings", choices=("default", "published"), default="default",
                        help="the clients' settings; published are those of docs/develop/client-timeouts.md")
    parser.add_argument("--partitions", type=int, default=1, choices=(1, 2, 3), help="how many the producers write to")
    parser.add_argument("--silent-seconds", type=float, default=10, help="the minimum duration of a silent fault")
    options = parser.parse_args()
    if NETWORK_FAULTS.intersection(options.faults) and options.site != "namespaces":
        parser.error("vanish and the silent faults need --site namespaces")
    return options


def main() -> None:
    options = parse_options()
    load = Load(options.partitions, is_pipelined=not SILENT_FAULTS.isdisjoint(options.faults),
                has_published_settings=options.settings == "published")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    programs.build_go_program("failover", clients.GO_CLIENT)
    results: dict[str, list[Pauses]] = {fault: [] for fault in options.faults}
    with TemporaryDirectory(prefix="vltava-failover-") as name, SITES[options.site](Path(name)) as (cluster, links):
        for topic in TOPICS:
            create_topic(cluster, topic, 3)
        with clients.running(cluster.bootstrap, load, Path(name)) as running:
            for fault, rounds in results.items():
                for turn in range(options.rounds):
                    victim = arrange(cluster, fault, turn)
                    if options.site == "kafka":
                        warm_up(cluster)
                    rounds.append(measure(victim, fault, running, links, options.silent_seconds))
                    print(row(f"{fault} {turn + 1}", rounds[-1:], max), flush=True)
                    cluster.start()
            # By default, librdkafka's producer is not idempotent.
            if load.has_published_settings:
                cluster.wait_in_sync(*TOPICS)
                print(f"All {clients.audit_records(running)} acknowledged records were read once and in order")
    for title, summary in SUMMARIES.items():
        print(f"\n| {title} pause of producer / consumer, s | {' | '.join(NAMES)} |\n|---|{'--:|' * len(NAMES)}")
        for fault, rounds in results.items():
            print(row(FAULTS[fault], rounds, summary))


if __name__ == "__main__":
    main()
