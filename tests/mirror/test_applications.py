"""Applications that keep their state in topics move with a mirror."""

import json
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import TopicPartition
from mirroring import TIMEOUT, create, run, status, wait_status
from sources import jars

from harness.kafka import KafkaCluster
from harness.processes import REPLICATED, wait_for
from harness.running_totals import PARTITIONS, Instance, Ledger


def pay_until(ledger, instance, what, condition=lambda: True):
    target = ledger.payments + 500

    def step():
        ledger.pay()
        return instance.is_running() and ledger.has_counted(target) and condition()

    wait_for(what, step, 2 * TIMEOUT, 0.1)


@pytest.mark.long
def test_kafka_streams_stops_on_kafka_and_ends_with_exact_totals(start, tmp_path):
    kafka, vltava = start(KafkaCluster, jars=jars("4.4")), start(brokers=3, **REPLICATED)
    for topic in ["payments", "totals"]:
        create(kafka, topic, PARTITIONS)
    run(vltava, f"mirror create m --source {kafka.bootstrap}")
    with closing(Ledger(kafka.bootstrap)) as ledger, ExitStack() as cleanup:
        instance = Instance(kafka.bootstrap, tmp_path / "on-kafka")
        cleanup.callback(instance.kill)
        pay_until(ledger, instance, "totals on Kafka")
        (repartition,) = (name for name in ledger.producer.list_topics().topics if name.endswith("-repartition"))
        pay_until(ledger, instance, "the repartition topic", lambda: status(vltava, repartition).get("end_offset"))
        run(vltava, "mirror pause m")
        wait_status(vltava, repartition, state="paused")
        copied = status(vltava, repartition)["end_offset"]
        pay_until(ledger, instance, "a purge beyond the copy",
                  lambda: ledger.consumer.get_watermark_offsets(TopicPartition(repartition, 0), TIMEOUT)[0] > copied)
        run(vltava, "mirror resume m")
        pay_until(ledger, instance, "more totals")
        # The promotion has to wait until Kafka aborts a transaction that this leaves open.
        instance.kill()
        ledger.pay()
        assert ledger.producer.flush(TIMEOUT) == 0
    run(vltava, "mirror promote m --yes --quiet-period 1")
    kafka.destroy()
    with closing(Ledger(vltava.bootstrap, ledger.payments)) as ledger, ExitStack() as cleanup:
        instance = Instance(vltava.bootstrap, tmp_path / "on-vltava")
        cleanup.callback(instance.kill)
        pay_until(ledger, instance, "totals on Vltava")
        wait_for("the final totals", lambda: ledger.has_counted(ledger.payments), TIMEOUT)
        assert sum(ledger.totals.values()) == ledger.payments * (ledger.payments + 1) // 2


def test_schemas_keep_their_ids_and_the_registry_takes_writes_after_the_promotion(start, tmp_path):
    source, target = (start(vltava_schema_registry_listener="127.0.0.1:0") for _ in range(2))

    def schemas(cluster, line, code=0):
        return run(cluster, f"schemas {line} --schema-registry {cluster.brokers[0].registry_url}", code)

    def register(cluster, kind, code=0):
        (tmp_path / "schema.avsc").write_text(json.dumps(kind))
        return schemas(cluster, f"register {kind}-value {tmp_path}/schema.avsc", code)

    def id_of(kind):
        return json.loads(schemas(target, f"get {kind}-value", None).stdout or "[{}]")[0].get("id")

    register(source, "long")
    # A read must not create the topic that the mirror is about to copy.
    assert id_of("long") is None
    run(target, f"mirror create m --source {source.bootstrap}")
    register(source, "string")
    wait_for("the copied schemas", lambda: id_of("string"), TIMEOUT, 0.5)
    assert "mirror" in register(target, "double", 1).stderr
    register(source, "bytes")
    run(target, "mirror promote m --yes --quiet-period 0")
    register(target, "double")
    assert [id_of(kind) for kind in ["long", "string", "bytes", "double"]] == [1, 2, 3, 4]
