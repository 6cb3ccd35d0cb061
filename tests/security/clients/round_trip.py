"""Writes and reads one record for each login, with confluent-kafka or kafka-python. See ../test_clients.py."""

import importlib
import json
import sys
import time
from typing import Any

TIMEOUT = 60


def with_librdkafka(login: dict[str, Any]) -> bytes:
    from confluent_kafka import Consumer, Producer, TopicPartition

    settings: dict[str, Any] = {"bootstrap.servers": login["address"], "ssl.ca.location": login["authority"]}
    if not login["mechanism"]:
        settings |= {"security.protocol": "SSL", "ssl.certificate.location": login["certificate"],
                     "ssl.key.location": login["key"]}
    else:
        settings |= {"security.protocol": "SASL_SSL", "sasl.mechanism": login["mechanism"]}
        if login["mechanism"] == "OAUTHBEARER":
            settings["oauth_cb"] = lambda _: (login["token"], time.time() + 600)
        else:
            settings |= {"sasl.username": login["user"], "sasl.password": login["password"]}
    outcomes = []
    producer = Producer(settings)
    producer.produce(login["topic"], login["name"], partition=0, on_delivery=lambda *outcome: outcomes.append(outcome))
    producer.flush(TIMEOUT)
    ((error, written),) = outcomes
    assert error is None, error
    consumer = Consumer(settings | {"group.id": "round-trip", "enable.auto.commit": False, "fetch.wait.max.ms": 10})
    consumer.assign([TopicPartition(login["topic"], 0, written.offset())])
    record = consumer.poll(TIMEOUT)
    consumer.close()
    assert record is not None and record.error() is None, record and record.error()
    return record.value()


def with_kafka_python(login: dict[str, Any]) -> bytes:
    import kafka

    settings: dict[str, Any] = {"bootstrap_servers": login["address"], "ssl_cafile": login["authority"]}
    if not login["mechanism"]:
        settings |= {"security_protocol": "SSL", "ssl_certfile": login["certificate"], "ssl_keyfile": login["key"]}
    else:
        settings |= {"security_protocol": "SASL_SSL", "sasl_mechanism": login["mechanism"],
                     "sasl_plain_username": login["user"], "sasl_plain_password": login["password"],
                     "sasl_oauth_token_provider": token_provider(kafka.__version__, login["token"])}
    producer = kafka.KafkaProducer(**settings)
    written = producer.send(login["topic"], login["name"].encode(), partition=0).get(TIMEOUT)
    producer.close()
    consumer = kafka.KafkaConsumer(**settings, consumer_timeout_ms=TIMEOUT * 1000, fetch_max_wait_ms=10)
    partition = kafka.TopicPartition(login["topic"], 0)
    consumer.assign([partition])
    consumer.seek(partition, written.offset)
    record = next(consumer)
    consumer.close()
    return record.value


def token_provider(version: str, token: str) -> object:
    module = "kafka.oauth.abstract" if version == "2.0.2" else "kafka.net.sasl.oauth"
    base = importlib.import_module(module).AbstractTokenProvider
    return type("TokenProvider", (base,), {"token": lambda _: token})()


if __name__ == "__main__":
    round_trip = {"librdkafka": with_librdkafka, "kafka-python": with_kafka_python}[sys.argv[1]]
    for login in json.load(sys.stdin):
        print(round_trip(login).decode(), flush=True)
