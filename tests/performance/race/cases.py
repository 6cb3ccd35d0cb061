"""The loads of the race."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Case:
    name: str
    title: str
    partitions: int
    #: In one round on one broker and the fast disk.
    records: int
    producer_options: str = ""


ROUND_TRIPS = Case("round-trips", "End-to-end round trips", 1, 2000)
CONSUMER = Case("consumer", "Consumer", 6, 600_000)
#: In the order of a run. The first load leaves Kafka warm for most of the others.
ALL = [
    Case("6p", "Default producer, 6 partitions", 6, 300_000),
    Case("1p", "Default producer, 1 partition", 1, 200_000),
    Case("acks-1", "`acks=1`, 1 partition", 1, 200_000, "--command-property acks=1"),
    Case("keyed", "Keys over 100 partitions", 100, 300_000, "--key-distribution random --record-key-range 100000"),
    Case("256kib", "Batches of 256 KiB", 6, 400_000, "--command-property batch.size=262144 linger.ms=10"),
    Case("256kib-1p", "Batches of 256 KiB, 1 partition", 1, 300_000, "--command-property batch.size=262144"),
    Case("transactions", "Transactions of 10 ms", 6, 100_000, "--transaction-duration-ms 10"),
    ROUND_TRIPS,
    CONSUMER,
]
BY_NAME = {case.name: case for case in ALL}
