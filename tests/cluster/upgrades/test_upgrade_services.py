"""A share group, schemas, a mirror and a tiered topic continue from the data of an earlier release."""

import subprocess

import pytest
from confluent_kafka import AcknowledgeType, KafkaError, Producer

from harness.processes import binary, wait_for
from harness.startup import command, rows
from schemas.rest import framed, record
from upgrade import archives, services
from upgrade.all_features import Installation
from upgrade.levels import finalize_and_restart
from upgrade.services import MIRRORED, ONLY_LOCAL, ONLY_REMOTE, SCHEMAS, Services, commit, committed

RELEASES = ["b2f62a8", "db78b2b", *(pytest.param(it, marks=pytest.mark.long) for it in ("8ce3c53", "d3f33d2")),
            "284705e"]


def unpack(release, directory):
    archives.unpack(f"{release}-services", directory)
    return Services(directory)


@pytest.fixture(scope="module", params=RELEASES)
def release(request):
    return request.param


@pytest.fixture(scope="module", params=["unfinalized", "finalized"])
def upgraded(request, release, tmp_path_factory):
    """The tests share one broker, and each changes only its own topics."""
    installation = unpack(release, tmp_path_factory.mktemp("upgraded"))
    try:
        installation.start()
        if request.param == "finalized":
            finalize_and_restart(installation.cluster)
        installation.cluster.wait_in_sync("jobs", "dlq.workers", "people", "mirrored", "history")
        yield installation
    finally:
        installation.destroy()


def produce_error(upgraded, topic, value):
    producer, errors = Producer(upgraded.client), []
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error and error.code()))
    assert producer.flush(30) == 0
    return errors[0]


def test_a_share_group_delivers_only_its_unfinished_records(upgraded):
    delivered = []
    with upgraded.queue_member() as member:
        while (b"waiting", 1) not in delivered:
            for job in wait_for("jobs", lambda: list(member.poll(0.2))):
                delivered.append((job.value(), job.delivery_count()))
                member.acknowledge(job, AcknowledgeType["REJECT" if job.value() == b"released" else "ACCEPT"])
        assert list(member.commit_sync().values()) == [None]
    # A lock is not stored, so the delivery that was in flight does not count.
    assert delivered == [(b"in flight", 1), (b"released", 2), (b"waiting", 1)]
    upgraded.wait_queue(waiting=0, in_flight=0, dead=2, discarded=0)
    assert upgraded.values("dlq.workers") == [b"rejected", b"released"]
    [redriven] = rows(upgraded.broker, "queues", "redrive", "workers", "--dry-run")
    assert (redriven["topic"], redriven["sent"]) == ("jobs", 2)


def test_a_queue_that_its_backoff_has_stopped_is_reported_and_continues_after_finalizing(tmp_path):
    installation = unpack("b2f62a8", tmp_path)
    try:
        # The mirror's source stays down, because the shared installation may be using its address.
        installation.cluster.start()
        broker, producer = installation.broker, Producer(installation.client | {"batch.num.messages": 100})
        command(broker, *"queues configure workers --backoff 1h -c share.partition.max.record.locks=100".split())
        for _ in range(300):
            producer.produce("jobs", b"fails")
        assert producer.flush(30) == 0

        def doctor():
            line = [binary(), "doctor", "-b", broker.address, "-o", "json"]
            return subprocess.run(line, capture_output=True, text=True, timeout=90, check=False).stdout

        with installation.queue_member() as member:
            def release_all():
                for job in member.poll(0.2):
                    member.acknowledge(job, AcknowledgeType.RELEASE)
                member.commit_sync()

            wait_for("the finding", lambda: release_all() or "queue workers takes no new records of jobs-0" in doctor())
            command(broker, "features", "upgrade")
            wait_for("the other jobs", lambda: release_all() or rows(broker, "queues", "list")[0]["delayed"] == 303)
        assert "takes no new records" not in doctor()
        installation.cluster.destroy()
        installation.cluster.start().wait_in_sync("jobs")
        installation.wait_queue(delayed=303, waiting=0)
    finally:
        installation.destroy()


def test_schemas_keep_their_ids_and_rules(upgraded):
    registry = upgraded.registry
    assert registry.get("/subjects") == ["address", "json", "people-value", "protobuf"]
    for schema_id, (subject, schema) in enumerate(SCHEMAS, 1):
        assert registry.call("POST", f"/subjects/{subject}?deleted=true", schema)["id"] == schema_id
    assert registry.get("/subjects/address/versions/2/referencedby") == [3]
    assert "level FULL" in registry.refusal("POST", "/subjects/address/versions", record("Address")).message
    assert registry.register("new", record("New")) == len(SCHEMAS) + 1
    assert produce_error(upgraded, "people", framed(3)) is None
    assert produce_error(upgraded, "people", framed(1)) == KafkaError.INVALID_RECORD


def test_a_mirror_resumes_by_itself_and_can_be_promoted(upgraded):
    assert committed(upgraded, "mirrored") == services.MIRRORED_POSITION
    assert produce_error(upgraded, "mirrored", b"refused") == KafkaError.POLICY_VIOLATION
    upgraded.source.write("mirrored", b"resumed")
    commit(upgraded.source, "mirrored", len(MIRRORED) + 1)
    wait_for("the copy", lambda: upgraded.values("mirrored") == [*MIRRORED, b"resumed"], 60)
    command(upgraded.broker, "mirror", "promote", "migration", "--yes", "--quiet-period", "0")
    upgraded.write("mirrored", b"promoted")
    found = [(message.offset(), message.value()) for message in upgraded.read("mirrored")]
    assert found == list(enumerate([*MIRRORED, b"resumed", b"promoted"]))
    assert committed(upgraded, "mirrored") == len(MIRRORED) + 1


def test_a_tiered_topic_is_whole_and_its_uploads_continue(upgraded, release, tmp_path):
    released = unpack(release, tmp_path)
    disk = b"".join(file.read_bytes() for file in released.broker.data.rglob("*") if file.is_file())
    assert not any(value in disk for value in ONLY_REMOTE)
    assert not any(map(released.is_uploaded, ONLY_LOCAL))

    assert upgraded.values("history") == ONLY_REMOTE + ONLY_LOCAL
    command(upgraded.broker, "configs", "set", "topic", "history", "local.retention.bytes=0")
    upgraded.write("history", b"after the upgrade")
    upgraded.wait_offloaded(b"after the upgrade")
    expected = [b"aborted", *ONLY_REMOTE, *ONLY_LOCAL, b"after the upgrade"]
    assert upgraded.values("history", "read_uncommitted") == expected
    assert len(list(upgraded.store.directory.glob("cluster-*"))) == 1, "the cluster must keep its directory"


def test_a_new_cluster_is_restored_from_the_released_bucket(release, tmp_path):
    new = Installation(tmp_path / "new")
    new.broker.settings |= unpack(release, tmp_path).store.settings | services.QUICK_UPLOADS
    try:
        new.cluster.start()
        if release == "b2f62a8":
            command(new.broker, "restore")
        else:
            # Later releases record what a restore without a backup lacks.
            assert "left behind: mirrors (migration)" in command(new.broker, "restore", code=1)
            command(new.broker, "restore", "--leave-behind", "topics,group-configs,mirrors")
        assert new.values("history") == ONLY_REMOTE
        assert committed(new, "history") == services.TIERED_POSITION
    finally:
        new.cluster.destroy()
