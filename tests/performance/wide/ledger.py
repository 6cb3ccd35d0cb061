"""The acknowledged batches of a topic, and the check that its leaders still have them."""

import struct
from collections.abc import Iterator

from harness import wire
from harness.processes import Cluster, wait_for

FETCH, FETCH_BYTES = 1, 1 << 20
#: A batch begins with its base offset and the length of the rest.
BATCH_PREFIX = struct.Struct(">qi")
#: A broker changes only the fields before this position.
MAGIC_POSITION = 16


class Ledger:
    def __init__(self, topic: str, partitions: int) -> None:
        self.topic = topic
        #: For each partition, the batches by base offset.
        self.batches: list[dict[int, bytes]] = [{} for _ in range(partitions)]

    def record(self, partition: int, offset: int, batch: bytes) -> None:
        assert offset not in self.batches[partition], f"offset {offset} of partition {partition} was acknowledged twice"
        self.batches[partition][offset] = batch

    def check(self, cluster: Cluster) -> int:
        """Compares each acknowledged batch with the one at its offset, and returns their number."""
        unchecked = [dict(batches) for batches in self.batches]

        def check_on_leaders() -> bool:
            states = cluster.topic(self.topic)
            for broker in cluster.brokers:
                with broker.connect(60) as connection:
                    for partition, state in states.items():
                        if state["leader"] == broker.node_id:
                            self.check_partition(connection, partition, unchecked[partition])
            return not any(unchecked)

        # A leader may move meanwhile, and a new one may not know the high watermark yet.
        try:
            wait_for("every acknowledged batch to be readable", check_on_leaders, 60, interval=1)
        except AssertionError as error:
            first = [(partition, min(batches)) for partition, batches in enumerate(unchecked) if batches]
            error.add_note(f"the first partitions and offsets that were not confirmed: {first[:10]}")
            raise
        return sum(map(len, self.batches))

    def check_partition(self, connection: wire.Connection, partition: int, unchecked: dict[int, bytes]) -> None:
        """Removes the batches that it finds. Retries may have stored others between them."""
        while unchecked:
            first = min(unchecked)
            for offset, stored in self.fetch(connection, partition, first):
                sent = unchecked.pop(offset, stored)
                assert sent[MAGIC_POSITION:] == stored[MAGIC_POSITION:], f"partition {partition} differs at {offset}"
            if first in unchecked:
                return

    def fetch(self, connection: wire.Connection, partition: int, offset: int) -> Iterator[tuple[int, bytes]]:
        """The whole batches of one response with their base offsets. A response with an error has none."""
        body = struct.pack(">iiiibi", -1, 0, 0, FETCH_BYTES, 0, 1) + wire.string(self.topic)
        response = connection.call(FETCH, 4, body + struct.pack(">iiqi", 1, partition, offset, FETCH_BYTES))
        _throttle, _topics, _name = response.int32(), response.int32(), response.string()
        _partitions, _index, _error = response.int32(), response.int32(), response.int16()
        _high_watermark, _last_stable_offset, _aborted = response.int64(), response.int64(), response.int32()
        records, start = response.take(max(0, response.int32())), 0
        while start + BATCH_PREFIX.size <= len(records):
            base_offset, length = BATCH_PREFIX.unpack_from(records, start)
            end = start + BATCH_PREFIX.size + length
            if end <= len(records):
                yield base_offset, records[start:end]
            start = end
