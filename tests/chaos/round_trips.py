"""Produces a record and consumes it in a group, again and again, with timeouts of five minutes.

Arguments: bootstrap servers, topic. Prints the monotonic time in nanoseconds after each round trip.

Offsets are committed in the background. librdkafka 2.16 can fail its own retry of a commit while it connects to the new
coordinator, and repeat that for seconds, so a synchronous commit would not measure the broker.
"""

import sys
import time

from confluent_kafka import Consumer, Producer

#: No timeout rescues a client that the broker leaves waiting.
TIMEOUT_MS = 300_000


def main(bootstrap: str, topic: str) -> None:
    common = {"bootstrap.servers": bootstrap, "socket.timeout.ms": TIMEOUT_MS}
    producer = Producer(common | {"enable.idempotence": True, "request.timeout.ms": TIMEOUT_MS})
    consumer = Consumer(common | {"group.id": topic, "auto.offset.reset": "earliest", "session.timeout.ms": TIMEOUT_MS})
    consumer.subscribe([topic])
    while True:
        producer.produce(topic, b"record")
        producer.flush()
        message = consumer.poll()
        assert message is not None
        assert message.error() is None, message.error()
        print(time.monotonic_ns(), flush=True)
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
