"""The longest write pause under each fault, beside Apache Kafka's. tests/performance/README.md has the method.

Needs root, iproute2, /dev/net/tun, loop devices, mkfs.ext4 and OpenSSL:

    just bench faults --rows kill-leader cut-followers --systems vltava
"""

import argparse
import resource
import signal
import sys
import time
import traceback
from contextlib import ExitStack
from itertools import pairwise
from typing import Any

from harness import history
from harness.processes import wait_for

from ..rig.options import setting
from ..rig.systems import KAFKA, VLTAVA
from .probe import Probe
from .rows import ROWS, Scene
from .testbed import TIMEOUT_SECONDS, Testbed, started

CLIENTS = ("probe", "librdkafka")
#: With its defaults, librdkafka would wait a minute for a silent broker of either system.
LIBRDKAFKA: dict[str, Any] = {"socket.timeout.ms": 5000, "topic.metadata.refresh.interval.ms": 1000,
                              "metadata.max.age.ms": 900_000, "log_level": 0}
#: A client without an acknowledgement for this long counts as still paused.
PAUSED_SECONDS = 1


def measure(testbed: Testbed, name: str, seconds: float) -> list[str]:
    """The longest pause of each client. Fails if an acknowledged record is lost, or the cluster does not recover."""
    cluster, row = testbed.cluster, ROWS[name]
    controller = cluster.node(cluster.controller())
    leader = cluster.others(controller)[0]
    scene = Scene(testbed, leader, cluster.others(leader), controller, ExitStack())
    row.prepare(scene)
    topics = [f"{name}-{client}" for client in CLIENTS]
    for topic in topics:
        testbed.create_topic(topic, [leader, *scene.followers])
    with ExitStack() as clients:
        probe = Probe(cluster.brokers, topics[0])
        clients.callback(probe.stop)
        producer = history.RunningProducer(cluster.bootstrap, topics[1], per_second=50, **LIBRDKAFKA).start()
        clients.callback(producer.stop)

        def acknowledgements() -> list[list[float]]:
            return [[at for at, _, _ in probe.acknowledged], [at for at, _ in producer.acknowledgements[0]]]

        def both_wrote_after(moment: float) -> bool:
            return all(times and times[-1] > moment for times in acknowledgements())

        wait_for("the first writes", lambda: both_wrote_after(0), TIMEOUT_SECONDS)
        assert all(cluster.leader(topic) is leader for topic in topics), "the leader changed before the fault"
        with scene.undo:
            start = time.monotonic()
            row.inject(scene)
            time.sleep(seconds)
            while (end := time.monotonic()) < start + 1.5 * seconds and not both_wrote_after(end - PAUSED_SECONDS):
                time.sleep(0.1)
        testbed.recover()
        cluster.wait_in_sync(*topics, timeout=TIMEOUT_SECONDS)
        recovered = time.monotonic()
        wait_for("writes after the fault", lambda: both_wrote_after(recovered), TIMEOUT_SECONDS)
    probe.check(history.read_all(cluster.bootstrap, probe.topic, 1))
    history.check(producer, history.read_all(cluster.bootstrap, producer.topic, 1), [])
    return [longest_pause(times, start, end) for times in acknowledgements()]


def longest_pause(times: list[float], start: float, end: float) -> str:
    """In seconds, with `>` if it had not ended by `end`."""
    during = sorted(at for at in times if start < at < end)
    pauses = [after - before for before, after in pairwise([start, *during, end])]
    return f"{'> ' if pauses[-1] == max(pauses) else ''}{max(pauses):.2f}"


def measure_system(system: str, options: argparse.Namespace) -> dict[str, list[str]]:
    """A row that fails has no result, and the next gets a new cluster."""
    results, remaining = {}, list(options.rows)
    while remaining:
        name = None
        try:
            with started(system, options.combined, dict(options.override)) as testbed:
                if system == KAFKA:
                    testbed.warm_up(options.kafka_warm_up)
                while remaining:
                    name, began = remaining.pop(0), time.monotonic()
                    results[name] = measure(testbed, name, options.seconds)
                    pauses = ", ".join(map("{} {} s".format, CLIENTS, results[name]))
                    print(f"{system} {name}: {pauses}; no record lost ({time.monotonic() - began:.0f} s)", flush=True)
        except Exception:
            print(f"{system} {name or 'start-up'} FAILED\n{traceback.format_exc()}", flush=True)
            if name is None:
                break
    return results


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
                                     epilog="\n".join(f"{name:18}{row.title}" for name, row in ROWS.items()))
    parser.add_argument("--rows", nargs="+", choices=ROWS, metavar="ROW", help="of those below; by default all")
    parser.add_argument("--systems", nargs="+", choices=(KAFKA, VLTAVA), default=[KAFKA, VLTAVA])
    parser.add_argument("--combined", action="store_true", help="the brokers vote, without dedicated controllers")
    parser.add_argument("--seconds", type=int, default=12, choices=range(1, 61), metavar="1..60",
                        help="the length of a fault; up to half as long again while writes are paused")
    parser.add_argument("--kafka-warm-up", type=int, default=45, choices=range(601), metavar="0..600", help="seconds")
    parser.add_argument("--override", type=setting, action="append", default=[], metavar="NAME=VALUE",
                        help="a setting for Vltava's nodes")
    options = parser.parse_args()
    possible = [name for name, row in ROWS.items() if not (options.combined and row.needs_dedicated_controllers)]
    if impossible := set(options.rows or ()) - set(possible):
        parser.error(f"these rows need dedicated controllers, so omit --combined: {', '.join(sorted(impossible))}")
    options.rows = [name for name in possible if name in (options.rows or possible)]
    return options


def main() -> int:
    options = parse_options()
    # Frozen file systems must be thawed and unmounted.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    results = {system: measure_system(system, options) for system in options.systems}
    columns = [(system, client) for client in range(len(CLIENTS)) for system in results]
    titles = [f"{system.title()}, {CLIENTS[client]}" for system, client in columns]
    print(f"\n| longest write pause, s | {' | '.join(titles)} |\n|---|{'---|' * len(columns)}")
    for name in options.rows:
        cells = [results[system][name][client] if name in results[system] else "FAILED" for system, client in columns]
        print(f"| {ROWS[name].title} | {' | '.join(cells)} |")
    return any(len(rows) < len(options.rows) for rows in results.values())


if __name__ == "__main__":
    sys.exit(main())
