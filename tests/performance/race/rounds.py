"""One round of a load on one system, and the warm-up."""

import time

from harness.processes import cpu_seconds, wait_for

from ..rig import device, probes
from ..rig.brokers import Brokers
from ..rig.load import Load
from ..rig.markdown import number, progress
from ..rig.results import Sample, is_compiling
from .cases import CONSUMER, ROUND_TRIPS, Case
from .tools import Tools

#: A broker creates a log before it leads the partition. A producer that came sooner would back off.
LEADER_START_SECONDS = 0.2
#: Kafka's followers may wait for `replica.fetch.backoff.ms` before they fetch a new partition.
FOLLOWER_START_SECONDS = 1.5


def measure(tools: Tools, brokers: Brokers, case: Case) -> Sample:
    with brokers.topic_on_idle_disk(Load(case.name, case.title, partitions=case.partitions)) as topic:
        wait_for(f"the logs of {topic}",
                 lambda: len(brokers.partition_directories(topic)) == case.partitions * brokers.size)
        time.sleep(FOLLOWER_START_SECONDS if brokers.is_kafka and brokers.size > 1 else LEADER_START_SECONDS)
        target = brokers.cluster.bootstrap, topic, case.records
        if case.name == CONSUMER.name:
            tools.produce(*target, case.producer_options)
            device.settle(brokers.log_dir)
        cpu_before, compiler_before = cpu_seconds(*brokers.pids), probes.compiler_seconds(brokers.pids)
        match case.name:
            case CONSUMER.name:
                rate = tools.consume(*target)
            case ROUND_TRIPS.name:
                rate = tools.round_trips(*target)
            case _:
                rate = tools.produce(*target, case.producer_options)
        compiler = probes.compiler_seconds(brokers.pids) - compiler_before
        cpu = cpu_seconds(*brokers.pids) - cpu_before
        figures = {"records_per_second": rate, "cpu_us_per_record": (cpu - compiler) / case.records * 1e6,
                   "resident_mb": brokers.resident_mb()}
        brokers.require_healthy(topic)
    if brokers.is_kafka:
        figures["compiler_percent"] = 100 * compiler / cpu
    progress(f"  {brokers.system}: " + ", ".join(f"{name} {number(value)}" for name, value in figures.items()))
    return Sample(brokers.system, case.name, figures, brokers=brokers.size)


def warm_up(tools: Tools, brokers: Brokers, case: Case, most_seconds: float) -> None:
    """One round, and for Kafka more until its JIT compilers are quiet."""
    end = time.monotonic() + most_seconds
    with probes.prioritized_compilers(brokers.pids):
        while is_compiling([measure(tools, brokers, case)]) and time.monotonic() < end:
            pass
