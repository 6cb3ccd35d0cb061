"""Kafka's benchmark tools, in one JVM so that every system meets an equally warm client."""

import random
import re
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness.kafka import QUICK_START_JDK_TOOL, class_path, java_command

RECORD_BYTES = 1024
TIMEOUT_SECONDS = 300
JVM_OPTIONS = ("-Xms1G", "-Xmx1G", "-XX:+UseParallelGC", "-Duser.language=en", "-Duser.country=US",
               "-Dorg.slf4j.simpleLogger.defaultLogLevel=error")


@dataclass
class Tools:
    """Each measurement returns the tool's own figure as records per second, and fails unless it covers all records."""

    process: subprocess.Popen[str]
    payloads: Path

    def produce(self, bootstrap: str, topic: str, records: int, options: str) -> float:
        output = self.run("producer", bootstrap, topic, records, "--throughput", -1, "--payload-file", self.payloads,
                          *options.split())
        return figure(rf"^{records} records sent, ([\d.]+) records/sec.*99\.9th", output)

    def consume(self, bootstrap: str, topic: str, records: int) -> float:
        """The rate is the last column, `fetch.nMsg.sec`, which excludes the time to join the group."""
        output = self.run("consumer", bootstrap, topic, records, "--group", topic, "--timeout", 60_000)
        return figure(rf"^(?:[^,\n]+, ){{4}}{records}, .*, ([\d.]+)$", output)

    def round_trips(self, bootstrap: str, topic: str, records: int) -> float:
        output = self.run("latency", bootstrap, topic, records, "--producer-acks", "all", "--record-size", RECORD_BYTES)
        return 1000 / figure(r"^Avg latency: ([\d.]+) ms", output)

    def run(self, tool: str, bootstrap: str, topic: str, records: int, *options: object) -> str:
        assert self.process.stdout
        print(tool, file=self.process.stdin)
        print("--bootstrap-server", bootstrap, "--topic", topic, "--num-records", records, *options, sep="\t",
              file=self.process.stdin, flush=True)
        timeout = threading.Timer(TIMEOUT_SECONDS, self.process.kill)
        timeout.start()
        try:
            output = ""
            for line in self.process.stdout:
                if line == "finished\n":
                    return output
                output += line
            raise RuntimeError(f"the {tool} tool failed or timed out:\n{output[-4000:]}")
        finally:
            timeout.cancel()


@contextmanager
def start() -> Iterator[Tools]:
    with tempfile.TemporaryDirectory() as directory:
        # Without a file, the producer spends most of its time on generating random records.
        payloads = Path(directory, "payloads")
        payloads.write_text("".join(f"{random.randbytes(RECORD_BYTES // 2).hex()}\n" for _ in range(128)))
        subprocess.run(["javac", *QUICK_START_JDK_TOOL, "-proc:none", "-cp", class_path(), "-d", directory,
                        Path(__file__).with_name("ToolRunner.java")], check=True)
        command = java_command("org.apache.kafka.tools.ToolRunner", jvm_options=JVM_OPTIONS,
                               jars=f"{directory}:{class_path()}")
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                              text=True) as process:
            try:
                yield Tools(process, payloads)
            finally:
                process.kill()


def figure(pattern: str, output: str) -> float:
    if not (match := re.search(pattern, output, re.MULTILINE)):
        raise RuntimeError(f"the tool reported no result for all records:\n{output[-4000:]}")
    return float(match[1])
