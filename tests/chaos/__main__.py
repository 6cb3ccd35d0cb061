"""Runs rounds of faults for some minutes: `python -m chaos --minutes 120 --seed 7 --output <directory>`.

Each round has a topic of its own, all kinds of clients at work on it, faults in the order that the seed draws, and at its
end everything healed, read, compared and checked. The exit code is 1 if anything was violated or did not heal; then the
history is kept, with the seed, what was violated, and the events around it.
"""

import argparse
import json
import os
import random
import sys
import time
import traceback
from pathlib import Path

from confluent_kafka.admin import AdminClient, NewTopic

from harness import doctor
from harness.log_files import assert_replicas_identical
from harness.processes import REPLICATED, SHORT_REBALANCE_DELAY, Cluster, wait_for
from harness.pulse import Pulse
from harness.small_disk import SmallDisk

from . import checker, queues, report, transactions
from .clients import QUIET, CommitWatcher, IdempotentProducer, JavaClient, Member, Reader, Worker
from .events import Ack, Commit, DeadLetter, Delivery, Failure, Fault, History, Read, Transaction
from .faults import FAULTS, World, rotation
from .network import Network, NotPossible

#: The rack of each broker.
RACKS = ["a", "b", "c"]
BROKERS = len(RACKS)
PARTITIONS = 6
DISK_MIB = 256
MIB = 1 << 20
#: Longer than any healing has a right to take.
HEALING_TIMEOUT = 150
#: How long throughput is measured before a fault and after healing.
CALM = 4.0


class Violated(Exception):
    """Something is wrong; what was said of it is printed already."""


class Clients:
    """Everybody who writes to and reads from one round's topic."""

    def __init__(self, world: World, history: History, per_second: float, directory: Path, with_java: bool):
        bootstrap, topic, partitions = world.cluster.bootstrap, world.topic, world.partitions
        self.history = history
        self.producers: list[Worker] = [
            IdempotentProducer(name, bootstrap, topic, partitions, per_second, history) for name in ("one", "two")
        ]
        self.reader = Reader("reader", bootstrap, topic, partitions, history)
        self.members = [Member(f"member-{index}", "librdkafka", bootstrap, topic, history) for index in (1, 2)]
        self.java: JavaClient | None = None
        groups = ["librdkafka"]
        if with_java:
            groups.append("java")
            self.java = JavaClient("java", "java", bootstrap, topic, partitions, per_second, history,
                                   directory / "java-client.log")
        self.watcher = CommitWatcher(groups, bootstrap, topic, partitions, history)
        self.all: list[Worker] = [*self.producers, self.reader, *self.members, self.watcher]
        self.transactional = transactions.TransactionalClients(bootstrap, f"{topic}-txn", history)
        self.all += [self.transactional.writer, self.transactional.reader]
        self.queue = queues.QueueClients(bootstrap, topic, history)
        self.all += self.queue.members
        if self.java is not None:
            self.all.append(self.java)

    @property
    def names(self) -> list[str]:
        return ["one", "two"] + (["java"] if self.java is not None else [])

    def start(self) -> None:
        for client in self.all:
            client.start()

    def check_alive(self) -> None:
        for client in self.all:
            if client.problem is not None:
                raise client.problem

    def acknowledged_since(self, moment: float, partitions: int) -> bool:
        """Whether every client has got through to every partition with a record sent after `moment`."""
        missing = {(name, partition) for name in self.names for partition in range(partitions)}
        for ack in reversed(self.history.of[Ack]):
            if ack.at < moment or not missing:
                break
            if ack.sent > moment:
                missing.discard((ack.client, ack.partition))
        return not missing

    def stop_writing(self) -> None:
        if self.java is not None:
            self.java.end_input("flush")
        for producer in self.producers:
            producer.stop()

    def stop(self) -> None:
        for client in (self.java, *self.members, self.reader, self.watcher):
            if client is not None:
                client.stop()

    def destroy(self) -> None:
        for client in self.all:
            client.stopping.set()
        if self.java is not None:
            self.java.kill()


class Run:
    def __init__(self, options: argparse.Namespace):
        self.options = options
        self.output: Path = options.output
        self.draw = random.Random(options.seed)
        self.faults = rotation(self.draw, options.only)
        self.measured: list[report.Measured] = []
        #: The kinds of fault that the doctor has named.
        self.named: set[str] = set()
        self.ends = time.monotonic() + options.minutes * 60
        self.totals = {"acknowledged": 0, "read": 0, "commits": 0, "bytes compared": 0, "rounds": 0, "quiet": 0,
                       "transactions": 0, "queue deliveries": 0, "dead letters": 0}

    def say(self, line: str) -> None:
        print(f"{time.strftime('%H:%M:%S')}  {line}", flush=True)

    def run(self) -> None:
        with Network(BROKERS) as network:
            homes = [network.home(node) for node in network.nodes]
            cluster = Cluster(
                self.output / "cluster", BROKERS, racks=RACKS, homes=homes,
                log_segment_bytes=str(4 * MIB), replica_lag_time_max_ms="3000", offsets_topic_num_partitions="3",
                vltava_disk_reserve_bytes=str(8 * MIB), vltava_metadata_reserve_bytes=str(4 * MIB),
                log_segment_delete_delay_ms="1000", transaction_state_log_num_partitions="3",
                # A broker updates its alarms about set-aside data at this interval.
                log_retention_check_interval_ms="1000",
                **REPLICATED, **SHORT_REBALANCE_DELAY,
            )
            disks = {broker.node_id: SmallDisk(broker.data, self.options.disk_mib) for broker in cluster.brokers}
            # One broker has the other placement of the journal. It shares the disk, so that it fills up too.
            last = cluster.brokers[-1]
            last.settings["vltava.journal.dir"] = str(last.data / "journals")
            try:
                cluster.start(120)
                while time.monotonic() < self.ends:
                    number = self.totals["rounds"]
                    self.round(World(cluster, network, disks, self.draw, f"round-{number}", PARTITIONS))
                cluster.stop()
            finally:
                for broker in cluster.brokers:
                    broker.resume()
                cluster.destroy()
                for disk in disks.values():
                    disk.unmount()

    def round(self, world: World) -> None:
        """Faults for a while, then the reckoning."""
        cluster, topic = world.cluster, world.topic
        settings = {"bootstrap.servers": cluster.bootstrap, **QUIET}
        admin = AdminClient(settings)
        pulse_topic = f"{topic}-pulse"
        new = [NewTopic(topic, world.partitions, 3), NewTopic(pulse_topic, 1, 3),
               NewTopic(f"{topic}-txn", transactions.PARTITIONS, 3), queues.prepare(admin, topic)]
        for created in admin.create_topics(new, operation_timeout=30).values():
            created.result(60)
        cluster.wait_in_sync(topic, pulse_topic, timeout=HEALING_TIMEOUT)
        history = History()
        clients = Clients(world, history, self.options.rate / 3, self.output, not self.options.without_java)
        pulse = Pulse(cluster, pulse_topic).start()
        try:
            clients.start()
            wait_for("the first records", lambda: clients.acknowledged_since(0.0, world.partitions), 90)
            wait_for("the first transaction", lambda: clients.transactional.committed_since(0.0), 90)
            ends = min(self.ends, time.monotonic() + self.options.round_minutes * 60)
            while time.monotonic() < ends:
                self.fault(world, history, clients, pulse)
            self.reckon(world, history, clients, pulse)
        except BaseException as error:
            if not isinstance(error, Violated):
                self.say(f"seed {self.options.seed}: {type(error).__name__}: {error}")
                traceback.print_exc()
                # A wait times out if its client has died.
                for client in clients.all:
                    if client.problem is not None:
                        self.say(f"{type(client).__name__} ended with an error: {client.problem!r}")
            history.write(self.output / f"violated-{topic}.jsonl.gz")
            clients.destroy()
            pulse.stopping.set()
            raise
        if self.options.keep_histories:
            history.write(self.output / f"{topic}.jsonl.gz")
        # The first client may have a dead connection to a broker that lost its power, and it would not retry.
        admin = AdminClient(settings)
        for deleted in admin.delete_topics([created.topic for created in new], operation_timeout=30).values():
            deleted.result(60)
        self.totals["rounds"] += 1
        self.write_report("so far no invariant violated")

    def fault(self, world: World, history: History, clients: Clients, pulse: Pulse) -> None:
        kind = next(self.faults)
        if kind is None:
            self.totals["quiet"] += 1
            time.sleep(self.draw.uniform(3.0, 10.0))
            clients.check_alive()
            return
        begin, held = FAULTS[kind]
        time.sleep(CALM)
        begun, monotonic = time.time(), time.monotonic()
        what, undo, finding, allows_writes = begin(world)
        ends = time.monotonic() + self.draw.uniform(*held)
        if allows_writes:
            self.wait_for_writes(f"while {what}", world, clients, pulse)
        # Only the first fault of a kind waits for the doctor, so that the others can be brief.
        if finding is not None and kind not in self.named:
            doctor.wait_named(world.cluster, finding)
            self.named.add(kind)
        time.sleep(max(0.0, ends - time.monotonic()))
        undo()
        over = time.time()
        world.cluster.wait_in_sync(world.topic, pulse.topic, "__consumer_offsets", "__transaction_state",
                                   clients.transactional.topic, f"dlq.{world.topic}", timeout=HEALING_TIMEOUT)
        healed = time.time()
        self.wait_for_writes(f"after {what}", world, clients, pulse)
        wait_for(f"the queue to deliver after {what}",
                 lambda: clients.queue.confirmed_since(healed, world.partitions), 120)
        # No fault breaks a guarantee, not even one wiped directory, so none may leave an alarm or work for an operator.
        doctor.wait_cleared(world.cluster)
        clients.check_alive()
        time.sleep(CALM)
        history.note(Fault(kind, what, begun, over, healed))
        self.measured.append(self.measure(kind, what, begun, over, healed, monotonic, history, clients, pulse))
        last = self.measured[-1]
        self.say(f"{what}: left so {last.held:.1f} s, in sync after {last.healing:.1f} s, writes paused "
                 f"{last.cluster_pause:.2f} s, for clients {last.client_pause:.2f} s")

    def wait_for_writes(self, when: str, world: World, clients: Clients, pulse: Pulse) -> None:
        """Until every producer has had a new write acknowledged on each of its partitions."""
        now, monotonic = time.time(), time.monotonic()
        wait_for(f"records to get through {when}", lambda: clients.acknowledged_since(now, world.partitions), 120)
        wait_for(f"the pulse to get through {when}", lambda: pulse.acknowledged_at[-1] > monotonic, 60)
        wait_for(f"a transaction to commit {when}", lambda: clients.transactional.committed_since(now), 120)

    def measure(self, kind, what, begun, over, healed, monotonic, history, clients, pulse) -> report.Measured:
        times = sorted(ack.at for ack in history.of[Ack] if ack.at > begun - CALM)
        streams: dict[tuple[str, int], list[float]] = {
            (name, partition): [] for name in clients.names for partition in range(PARTITIONS)
        }
        for ack in history.of[Ack]:
            if ack.at > begun - CALM:
                streams[ack.client, ack.partition].append(ack.at)
        pulses = [at - monotonic + begun for at in pulse.acknowledged_at if at > monotonic - CALM]
        return report.Measured(
            kind, what, over - begun, healed - over,
            report.longest_gap(pulses, begun, healed),
            max(report.longest_gap(sorted(stream), begun, healed) for stream in streams.values()),
            report.rate(times, begun - CALM, begun),
            report.rate(times, begun, over),
            report.rate(times, time.time() - CALM, time.time()),
        )

    def reckon(self, world: World, history: History, clients: Clients, pulse: Pulse) -> None:
        """Everything is healed. Is everything there, the same everywhere, and was it so all the time?"""
        cluster, topic = world.cluster, world.topic
        pulse.stop()
        clients.stop_writing()
        if clients.java is not None:
            wait_for("the Java producer to end", lambda: self.all_answered("java", history), 200)
        ends = {}
        for ack in history.of[Ack]:
            if ack.offset is not None:
                ends[ack.partition] = max(ack.offset, ends.get(ack.partition, -1))
        log_reader = Reader("end", cluster.bootstrap, topic, world.partitions, history)
        log_reader.start()

        def caught_up() -> bool:
            readers = [["reader"], ["end"], [member.name for member in clients.members]]
            readers += [["java-member"]] if clients.java else []
            return all(max(history.last_read.get((name, partition), -1) for name in names) >= end
                       for names in readers for partition, end in ends.items())

        try:
            wait_for("all readers to read to the end", caught_up, 120, interval=1.0)
        except AssertionError as error:
            # The checker says what is missing.
            self.say(str(error))
        clients.stop()
        log_reader.stop()
        cluster.wait_in_sync(topic, timeout=HEALING_TIMEOUT)
        log = log_reader.log()
        violations = clients.transactional.finish() + clients.queue.finish(log)
        started = time.monotonic()
        violations += checker.check(history, log)
        try:
            compared = self.compare_replicas(cluster, topic, world.partitions)
            compared += self.compare_replicas(cluster, clients.transactional.topic, transactions.PARTITIONS)
        except AssertionError as error:
            violations.append(checker.Violation("replicas-differ", str(error)))
            compared = 0
        acknowledged, read = len(history.of[Ack]), len(history.of[Read])
        self.totals["acknowledged"] += acknowledged
        self.totals["read"] += read
        self.totals["transactions"] += len(history.of[Transaction])
        self.totals["queue deliveries"] += len(history.of[Delivery])
        self.totals["dead letters"] += len(history.of[DeadLetter])
        self.totals["commits"] += sum(commit.ok for commit in history.of[Commit])
        self.totals["bytes compared"] += compared
        self.say(f"{topic}: {acknowledged} records acknowledged, {read} reads, {len(history.of[Fault])} faults, replicas "
                 f"identical over {compared} bytes; {len(violations)} violations "
                 f"(checked in {time.monotonic() - started:.1f} s)")
        if violations:
            self.tell(history, violations)
            raise Violated
        # An alarm may appear just after its fault's check, and no other fault follows the last.
        doctor.wait_cleared(cluster)

    def all_answered(self, client: str, history: History) -> bool:
        """Every record that was sent has been acknowledged or given up."""
        sent = sum(count for (name, _), count in history.sent.items() if name == client)
        acknowledged = sum(ack.client == client for ack in history.of[Ack])
        given_up = sum(failure.client == client for failure in history.of[Failure])
        return acknowledged + given_up >= sent

    def compare_replicas(self, cluster: Cluster, topic: str, partitions: int) -> int:
        """Writers have ended, but a follower may be a moment behind."""
        for attempt in range(20):
            try:
                return assert_replicas_identical(cluster, topic, partitions)
            except AssertionError:
                if attempt == 19:
                    raise
                time.sleep(0.5)
        raise AssertionError("not reached")

    def tell(self, history: History, violations: list[checker.Violation]) -> None:
        lines = [f"seed {self.options.seed}", *(str(fault) for fault in history.of[Fault])]
        for violation in violations:
            lines += ["", f"VIOLATED {violation.kind}: {violation.what}", *checker.excerpt(history, violation)]
        (self.output / "violations.txt").write_text("\n".join(lines) + "\n")
        print("\n".join(lines), flush=True)

    def write_report(self, verdict: str) -> str:
        """As a file of JSON and as text; also while the run goes on."""
        summary = {
            "seed": self.options.seed, "verdict": verdict, **self.totals,
            "faults": [measured._asdict() for measured in self.measured],
        }
        (self.output / "run.json").write_text(json.dumps(summary, indent=1))
        totals = ", ".join(f"{count} {name}" for name, count in self.totals.items())
        words = report.text(self.measured) if self.measured else "no fault was measured"
        text = f"seed {self.options.seed}: {verdict}; {totals}, {len(self.measured)} faults\n\n{words}\n"
        (self.output / "report.txt").write_text(text)
        return text


def main() -> int:
    parser = argparse.ArgumentParser(prog="chaos", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--round-minutes", type=float, default=8)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--rate", type=float, default=600, help="records a second of all clients together")
    parser.add_argument("--only", action="append", choices=sorted(FAULTS), help="only faults of these names")
    parser.add_argument("--disk-mib", type=int, default=DISK_MIB, help="of each broker; from 1200, appends are buffered")
    parser.add_argument("--without-java", action="store_true")
    parser.add_argument("--keep-histories", action="store_true", help="also those without a violation")
    parser.add_argument("--output", type=Path, required=True, help="where brokers, histories and the report go")
    options = parser.parse_args()
    options.output.mkdir(parents=True, exist_ok=True)
    run = Run(options)
    run.say(f"seed {options.seed}, {options.minutes:g} minutes, process {os.getpid()}")
    failed = True
    try:
        run.run()
        failed = False
    except NotPossible as error:
        print(f"NOT TESTED: network namespaces are needed: {error}", file=sys.stderr)
    except Violated:
        pass
    except BaseException:
        traceback.print_exc()
    print(f"\n{run.write_report('VIOLATED' if failed else 'no invariant violated')}", flush=True)
    return int(failed)


if __name__ == "__main__":
    code = main()
    # Librdkafka's threads of a failed run do not always let the interpreter end.
    sys.stdout.flush()
    os._exit(code)
