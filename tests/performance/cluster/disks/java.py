"""Java's producer, in one JVM for all rounds so that it stays warm."""

import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.kafka import java_command

from ...rig.client import MAX_BYTES, Running
from ...rig.load import Load
from ..measurements import Window

#: The heap of kafka-producer-perf-test.sh. Nothing is logged, because nothing reads it before the JVM ends.
JVM_OPTIONS = ("-Xmx512M", "-Xms512M", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off")


class JavaProducer:
    def __init__(self) -> None:
        self.process: subprocess.Popen[str] | None = None

    @contextmanager
    def start(self, bootstrap: str, topic: str, load: Load, window: Window) -> Iterator[Running]:
        """One round. A failure ends the JVM, and the next round starts another."""
        if not self.process:
            command = java_command(str(Path(__file__).with_name("ProducerLoad.java")), jvm_options=JVM_OPTIONS)
            pipe = subprocess.PIPE
            self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
        timeout = threading.Timer(window.warm_up_seconds + window.seconds + 60, self.process.kill)
        timeout.start()
        try:
            print(bootstrap, topic, load.record_bytes, window.warm_up_seconds, window.seconds, MAX_BYTES,
                  file=self.process.stdin, flush=True)
            yield Running(self.process)
        except BaseException:
            self.close()
            raise
        finally:
            timeout.cancel()

    def close(self) -> None:
        if self.process:
            self.process.kill()
            self.process.communicate()
            self.process = None
