"""Debian's ZooKeeper on loopback. ZOOKEEPER_CLASS_PATH may name the jars of another installation."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

from .kafka import QUICK_START_JVM
from .processes import free_ports, wait_for

CLASS_PATH = os.environ.get("ZOOKEEPER_CLASS_PATH", "/usr/share/java/zookeeper.jar")
JAVA = ("java", *QUICK_START_JVM, "-Xms64m", "-Xmx128m", "-cp", CLASS_PATH)


class ZooKeeper:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        (self.port,) = free_ports(1)
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        file = self.directory / "zoo.cfg"
        # A session lasts at most 20 ticks.
        file.write_text(f"dataDir={self.directory}\nclientPortAddress=127.0.0.1\nclientPort={self.port}\n"
                        "admin.enableServer=false\ntickTime=150\nforceSync=no\npreAllocSize=64\n")
        self.process = subprocess.Popen([*JAVA, "org.apache.zookeeper.server.ZooKeeperServerMain", file])
        wait_for("ZooKeeper", self.is_serving, timeout=60)

    def is_serving(self) -> bool:
        assert self.process and self.process.poll() is None, f"ZooKeeper has exited; is {CLASS_PATH} installed?"
        with socket.create_connection(("127.0.0.1", self.port), timeout=2) as connection:
            connection.sendall(b"srvr")
            return connection.recv(100).startswith(b"Zookeeper")

    def shell(self, *commands: str) -> str:
        """Runs commands of `zkCli.sh`, and returns their output."""
        line = [*JAVA, "org.apache.zookeeper.ZooKeeperMain", "-server", f"127.0.0.1:{self.port}"]
        script = "\n".join([*commands, "quit\n"])
        return subprocess.run(line, input=script, capture_output=True, text=True, timeout=60, check=True).stdout

    def destroy(self) -> None:
        """Kills the server and deletes its data. It can be started again."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None
            shutil.rmtree(self.directory)
