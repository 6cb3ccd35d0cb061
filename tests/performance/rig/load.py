"""A load: its client, its rate and its topic."""

from dataclasses import dataclass
from enum import Enum


class Client(Enum):
    FRANZ_GO = "franz-go"
    #: Resends encoded requests, and reads only the batches' headers.
    CHEAP = "cheap"
    JAVA = "java"


@dataclass(frozen=True)
class Load:
    """One producer and one consumer on the tail. A rate of 0 means as fast as the brokers accept records."""

    name: str
    title: str
    rate: int = 0
    partitions: int = 6
    record_bytes: int = 1024
    batch_bytes: int = 1_000_000
    lz4: bool = False
    topic_configs: tuple[tuple[str, int], ...] = ()
    client: Client = Client.FRANZ_GO
    #: Of the cheap client's producer.
    connections: int = 1
