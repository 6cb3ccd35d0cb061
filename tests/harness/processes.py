"""Broker processes of a cluster on this machine, each of which a test can kill, stop or start by itself."""

import os
import random
import re
import shutil
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from . import process_logs, wire

#: Below the ports that the kernel gives to outgoing connections, so that a restarted broker finds its own free.
#: Suites that run side by side get separate ranges in TEST_PORTS.
PORTS = range(*map(int, os.environ.get("TEST_PORTS", "20000..32000").split("..")))

#: Ports that were handed out lately, and may not be bound yet.
RECENT_PORTS: deque[int] = deque(maxlen=len(PORTS) // 10)

#: The usual production settings, for three or more brokers.
REPLICATED: dict[str, Any] = {"default_replication_factor": "3", "min_insync_replicas": "2"}

#: Kafka's defaults. A `Cluster` of several brokers starts from these, so that a test chooses every replica that it has.
ONE_COPY: dict[str, Any] = {"default_replication_factor": "1", "min_insync_replicas": "1"}

#: Leaves both to the brokers, whose defaults follow the size of the cluster.
UNSET_REPLICATION: dict[str, Any] = dict.fromkeys(ONE_COPY)

#: For tests that start many classic groups or measure time. By default each new group waits 3 s for more members.
SHORT_REBALANCE_DELAY: dict[str, Any] = {"group_initial_rebalance_delay_ms": "100"}


def replicated_on(brokers: int) -> dict[str, Any]:
    """`REPLICATED`, or with fewer than three brokers a replica on each."""
    return {"default_replication_factor": str(min(brokers, 3)), "min_insync_replicas": "2" if brokers >= 3 else "1"}


def benchmark_settings(brokers: int) -> dict[str, Any]:
    """The settings with which the published figures were measured, for Vltava and for Kafka."""
    return replicated_on(brokers) | SHORT_REBALANCE_DELAY


def binary() -> Path:
    """The program under test: VLTAVA_BINARY, or the newer of the release build and the debug build."""
    named = os.environ.get("VLTAVA_BINARY")
    if named:
        return Path(named)
    root = Path(__file__).resolve().parents[2]
    target = Path(os.environ.get("CARGO_TARGET_DIR", root / "target"))
    built = [target / profile / "vltava" for profile in ("release", "debug") if (target / profile / "vltava").exists()]
    if built:
        return max(built, key=lambda path: path.stat().st_mtime)
    raise FileNotFoundError("build the broker first: cargo build --release")


def free_ports(count: int) -> list[int]:
    """Distinct ports that nothing listens on now."""
    ports: list[int] = []
    while len(ports) < count:
        port = random.choice(PORTS)
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        if port not in ports and port not in RECENT_PORTS:
            ports.append(port)
    RECENT_PORTS.extend(ports)
    return ports


def wait_for(what: str, condition, timeout: float = 30.0, interval: float = 0.05):
    """Polls until `condition` returns something true, and returns it."""
    deadline = time.monotonic() + timeout
    problem = None
    while time.monotonic() < deadline:
        try:
            value = condition()
            if value:
                return value
        except (OSError, wire.ConnectionClosed) as error:
            problem = error
        time.sleep(interval)
    raise AssertionError(f"timed out after {timeout} s waiting for {what}" + (f" ({problem})" if problem else ""))


def cpu_seconds(*pids: int) -> float:
    """User and system time of all threads of the processes, including threads that have ended."""
    # This is the clock that clock_getcpuclockid(3) returns. /proc has only hundredths of a second.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


class Home(NamedTuple):
    """Where a node listens, and the command that starts a program there."""

    host: str
    enter: tuple[str, ...] = ()


LOOPBACK = Home("127.0.0.1")
FIRST_CONTROLLER_ID = 100


class Broker:
    """One node: its settings, its directory, and its process while it runs."""

    def __init__(self, node_id: int, directory: Path, settings: dict[str, str], port: int | None,
                 home: "Home" = LOOPBACK, http_port: int | None = None):
        self.node_id = node_id
        self.home = home
        self.directory = directory
        self.settings = settings
        self.port = port
        self.http_port = http_port
        #: None for what a broker chooses by itself.
        self.log_format: str | None = "human"
        self.process: subprocess.Popen | None = None

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def log_file(self) -> Path:
        return self.directory / "broker.log"

    def start(self) -> None:
        """Starts the process; returns at once. Call on the main thread only: the process ends with its parent."""
        assert self.process is None or self.process.poll() is not None, f"node {self.node_id} runs already"
        self.directory.mkdir(parents=True, exist_ok=True)
        file = self.directory / "server.properties"
        file.write_text("".join(f"{name}={value}\n" for name, value in self.settings.items()))
        environment = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
        environment.pop("VLTAVA_LOG_FORMAT", None)
        if self.log_format is not None:
            environment["VLTAVA_LOG_FORMAT"] = self.log_format
        with self.log_file.open("ab") as log:
            self.process = subprocess.Popen(
                [*self.home.enter, binary(), "serve", file, "--parent", str(os.getpid())],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment, start_new_session=True,
            )
        process_logs.register(self.log_file, self.process)

    @property
    def pid(self) -> int:
        return self.process.pid

    @property
    def address(self) -> str:
        return f"{self.home.host}:{self.port}"

    @property
    def registry_url(self) -> str:
        """Where the running process serves the schema registry. With port 0 in its setting, a restart changes this."""
        return wait_for("the registry's address", lambda: re.findall(r"schema registry at (\S+),", self.log_text()))[-1]

    def connect(self, timeout: float = 10.0) -> wire.Connection:
        return wire.Connection(self.port, timeout, self.home.host)

    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def signal(self, number: int) -> None:
        if self.runs():
            self.process.send_signal(number)

    def kill(self) -> None:
        """SIGKILL, and wait until the kernel has closed its sockets."""
        self.signal(signal.SIGKILL)
        if self.process is not None:
            self.process.wait()

    def stop(self, timeout: float = 40.0) -> None:
        """SIGTERM, and the orderly end that it asks for."""
        self.signal(signal.SIGTERM)
        if self.process is not None:
            self.process.wait(timeout)

    def pause(self) -> None:
        """SIGSTOP, and wait until each thread stands still: until then a request may still be taken."""
        self.signal(signal.SIGSTOP)
        if self.runs():
            wait_for("all threads to stand still", lambda: all(state == "T" for state in self.thread_states()), interval=0.001)

    def thread_states(self) -> list[str]:
        stats = [file.read_text() for file in Path(f"/proc/{self.pid}/task").glob("*/stat")]
        return [stat.rpartition(")")[2].split()[0] for stat in stats]

    def resume(self) -> None:
        self.signal(signal.SIGCONT)

    def wipe(self) -> None:
        assert not self.runs()
        shutil.rmtree(self.data)

    def get(self, path: str, timeout: float = 2.0) -> tuple[int, str]:
        """Status and body of a path of the node's HTTP listener; status 0 if nobody answers."""
        try:
            with urllib.request.urlopen(f"http://{self.home.host}:{self.http_port}{path}", timeout=timeout) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()
        except OSError as error:
            return 0, str(error)

    def metric(self, prefix: str) -> float:
        """The sum of the samples whose lines begin with `prefix`."""
        status, text = self.get("/metrics", timeout=60)
        assert status == 200, text
        return sum(float(line.split()[-1]) for line in text.splitlines() if line.startswith(prefix))

    def resident_bytes(self) -> int:
        """The memory that the process holds."""
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) * 1024
        raise AssertionError(f"node {self.node_id} has no memory: it is gone")

    def log_text(self) -> str:
        return self.log_file.read_text(errors="replace") if self.log_file.exists() else ""


def kill_together(nodes: list[Broker]) -> None:
    """No node sees another die. Between two single kills, a quorum may or may not fence the first node."""
    for node in nodes:
        node.signal(signal.SIGSTOP)
    for node in nodes:
        node.kill()


class Cluster:
    """Brokers that vote and serve, or brokers beside nodes that only vote.

    With `separate_controller`, each of the `homes` after the brokers' gets a controller; by default there is one.
    Only identity, listeners, directories, the quorum and, for several brokers, `ONE_COPY` are set. `overrides` are
    further settings, with `_` for `.`; None leaves one unset.
    """

    def __init__(self, directory: Path, brokers: int = 3, separate_controller: bool = False,
                 racks: list[str] | None = None, homes: list[Home] | None = None, log_format: str | None = "human",
                 **overrides: str | None):
        self.directory = directory
        if brokers > 1:
            overrides = ONE_COPY | overrides
        dotted = {name.replace("_", "."): value for name, value in overrides.items()}
        ports = free_ports(3 * brokers)
        client_ports, http_ports, peer_ports = ports[:brokers], ports[brokers:2 * brokers], ports[2 * brokers:]
        homes = homes or [LOOPBACK] * brokers
        self.brokers = []
        self.controllers = []
        controller_homes = (homes[brokers:] or [LOOPBACK]) if separate_controller else []
        dedicated = [(node_id, at, *free_ports(2)) for node_id, at in enumerate(controller_homes, FIRST_CONTROLLER_ID)]
        if separate_controller:
            voters = ",".join(f"{node_id}@{at.host}:{port}" for node_id, at, port, _ in dedicated)
        else:
            voters = ",".join(f"{index + 1}@{homes[index].host}:{peer_ports[index]}" for index in range(brokers))
        common = {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": voters,
            **{name: value for name, value in dotted.items() if value is not None},
        }
        for index in range(brokers):
            node_id = index + 1
            home = directory / f"broker-{node_id}"
            host = homes[index].host
            listeners = f"PLAINTEXT://{host}:{client_ports[index]}"
            if not separate_controller:
                listeners += f",CONTROLLER://{host}:{peer_ports[index]}"
            self.brokers.append(Broker(node_id, home, {
                "node.id": str(node_id),
                "process.roles": "broker" if separate_controller else "broker,controller",
                "listeners": listeners,
                "inter.broker.listener.name": "PLAINTEXT",
                "log.dirs": str(home / "data"),
                "vltava.http.listener": f"{homes[index].host}:{http_ports[index]}",
                **({"broker.rack": racks[index]} if racks else {}),
                **common,
            }, client_ports[index], homes[index], http_ports[index]))
        for node_id, at, port, http_port in dedicated:
            home = directory / f"controller-{node_id}"
            self.controllers.append(Broker(node_id, home, {
                "node.id": str(node_id),
                "process.roles": "controller",
                "listeners": f"CONTROLLER://{at.host}:{port}",
                "log.dirs": str(home / "data"),
                "vltava.http.listener": f"{at.host}:{http_port}",
                **common,
            }, None, at, http_port))

        for node in self.nodes:
            node.log_format = log_format

    @property
    def nodes(self) -> list[Broker]:
        return self.controllers + self.brokers

    @property
    def bootstrap(self) -> str:
        return ",".join(broker.address for broker in self.brokers)

    def broker(self, node_id: int) -> Broker:
        return next(broker for broker in self.brokers if broker.node_id == node_id)

    def node(self, node_id: int) -> Broker:
        return next(node for node in self.nodes if node.node_id == node_id)

    def others(self, broker: Broker) -> list[Broker]:
        return [other for other in self.brokers if other is not broker]

    def running(self) -> list[Broker]:
        return [broker for broker in self.brokers if broker.runs()]

    def start(self, timeout: float = 60.0) -> "Cluster":
        for node in self.nodes:
            if not node.runs():
                node.start()
        self.wait_ready(timeout)
        return self

    def wait_ready(self, timeout: float = 60.0) -> None:
        """Until every running broker knows every running broker as live."""
        running = self.running()

        def ready():
            for node in self.nodes:
                assert node.process is None or node.process.poll() in (None, -signal.SIGKILL), (
                    f"node {node.node_id} ended: \n" + "\n".join(node.log_text().splitlines()[-20:])
                )
            expected = {broker.node_id for broker in running}
            return all(set(self.live_brokers(broker)) == expected for broker in running)

        wait_for("all brokers to be live", ready, timeout)

    def live_brokers(self, broker: Broker) -> list[int]:
        with broker.connect() as connection:
            return wire.metadata(connection, [])["brokers"]

    def ask(self, question):
        """Runs `question(connection)` on the first running broker that answers."""
        problem = None
        for broker in self.running():
            try:
                with broker.connect() as connection:
                    return question(connection)
            except (OSError, wire.ConnectionClosed) as error:
                problem = error
        raise wire.ConnectionClosed(f"no broker answers: {problem}")

    def topic(self, name: str) -> dict[int, dict]:
        """The partitions of a topic by index: leader, replicas, isr."""
        return self.ask(lambda connection: wire.metadata(connection, [name]))["topics"].get(name, {})

    def committed(self, group: str) -> dict[tuple[str, int], tuple[int, str]]:
        """The group's offsets. librdkafka's admin client crashes if its request for them gets NOT_COORDINATOR."""
        def answers() -> list[dict[tuple[str, int], tuple[int, str]]]:
            found = []
            for broker in self.running():
                with broker.connect(60) as connection:
                    found.append(wire.committed_offsets(connection, group))
            return [offsets for offsets in found if offsets is not None]

        return wait_for(f"the coordinator of {group}", answers, 60)[0]

    def topic_as_known_by(self, broker: Broker, name: str) -> dict[int, dict]:
        try:
            with broker.connect() as connection:
                return wire.metadata(connection, [name])["topics"].get(name, {})
        except (OSError, wire.ConnectionClosed):
            return {}

    def leader(self, topic: str, partition: int = 0) -> Broker:
        def found():
            leader = self.topic(topic).get(partition, {}).get("leader", -1)
            return self.broker(leader) if leader > 0 and self.broker(leader).runs() else None

        return wait_for(f"a running leader of {topic}-{partition}", found)

    def wait_replaced(self, leader: Broker, topic: str, partition: int = 0, timeout: float = 30.0) -> None:
        """Until another broker names a new leader. It may close connections while its own heartbeats are late."""
        def is_replaced():
            state = self.topic_as_known_by(self.others(leader)[0], topic).get(partition, {})
            return state.get("leader", -1) not in (-1, leader.node_id)

        wait_for(f"another leader of {topic}-{partition}", is_replaced, timeout)

    def controller(self) -> int:
        """The node that leads the metadata quorum."""
        def found():
            leader = self.ask(wire.quorum_leader)
            return leader if leader > 0 else None

        return wait_for("a controller", found)

    def wait_in_sync(self, *topics: str, timeout: float = 60.0) -> None:
        """Until every replica of the topics is in sync again, and every running broker knows it: one that was stopped
        or cut off answers from what it knew until it has caught up."""
        def in_sync():
            for topic in topics:
                views = [self.topic_as_known_by(broker, topic) for broker in self.running()]
                partitions = views[0] if views else {}
                if not partitions or any(view != partitions for view in views):
                    return False
                if any(len(p["isr"]) != len(p["replicas"]) for p in partitions.values()):
                    return False
            return True

        wait_for(f"all replicas of {', '.join(topics)} to be in sync", in_sync, timeout)

    def stop(self) -> None:
        """SIGTERM to all at once; what does not end is killed and reported."""
        for node in self.nodes:
            node.resume()
            node.signal(signal.SIGTERM)
        stuck = []
        for node in self.nodes:
            if node.process is not None:
                try:
                    node.process.wait(40)
                except subprocess.TimeoutExpired:
                    stuck.append(node.node_id)
                    node.kill()
        assert not stuck, f"nodes {stuck} did not end on SIGTERM"

    def assert_no_panic(self) -> None:
        assert not (logs := [node.log_file for node in self.nodes if "panicked" in node.log_text()]), logs

    def destroy(self) -> None:
        """SIGKILL to all at once."""
        kill_together(self.nodes)


AnyCluster = TypeVar("AnyCluster", bound=Cluster)


@contextmanager
def running(cluster: AnyCluster) -> Iterator[AnyCluster]:
    """Starts the cluster, and kills it at the end of the block."""
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.destroy()
