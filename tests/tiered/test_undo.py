"""A backup undoes mistakes in the cluster that took it: bad writes, deleted topics and deleted schemas."""

import json
import re
import stat
import time
import urllib.request
from datetime import UTC, datetime

import pytest
from test_restore import commit, committed, moved, ranges, restore
from test_whole_backup import BACKUP, UNTIERED, points, registry, set_default, values, wait_point
from tiering import Topic, assert_same, rows, wait_finding

from harness.commands import vltava
from harness.processes import wait_for
from harness.topics import consume, create_topic, produce


def now():
    return datetime.now(UTC).isoformat()


def ask(cluster, method, path, body=None):
    request = urllib.request.Request(cluster.brokers[0].registry_url + path, body and json.dumps(body).encode(),
                                     {"Content-Type": "application/json"}, method=method)
    with urllib.request.urlopen(request, timeout=30) as response:
        return json.load(response)


def register(cluster, subject, name, kind="long", **more):
    schema = {"type": "record", "name": name, "fields": [{"name": "field", "type": kind}]}
    return ask(cluster, "POST", f"/subjects/{subject}/versions", {"schema": json.dumps(schema), **more})["id"]


def delete_subject(cluster, subject):
    for query in ("", "?permanent=true"):
        ask(cluster, "DELETE", f"/subjects/{subject}{query}")


@pytest.mark.long
def test_a_topic_returns_beside_the_live_one_as_it_was_at_a_listed_time(start, files):
    cluster = start(files, **BACKUP)
    plain, tiered = Topic(cluster, "plain", 2, **UNTIERED), Topic(cluster, "tiered", local_retention_bytes=0)
    right = [topic.write(20, 100) for topic in (plain, tiered)]
    tiered.wait_offloaded(0)
    commit(plain, "billing", 9, 20)
    wait_point(files)
    assert ", up to " in restore(cluster, "--topics", "tiered", "--as", "old", "--dry-run")[1]
    listed = rows(cluster, f"restore --list-points --at {now()}")[-1]
    assert (listed["topics"], listed["state"]) == (2, "complete")
    for topic, records in zip((plain, tiered), right, strict=True):
        topic.write(5, 100)
        wait_point(files)
        _, messages = restore(cluster, "--topics", topic.name, "--at", listed["time"], "--as", f"{topic.name}-old")
        assert f"backup point: {listed['time']}" in messages and f"-old: {len(records)} record(s)" in messages
        topic.assert_readable()
        old = moved(topic, cluster)
        old.name = f"{topic.name}-old"
        assert_same(old.read(), records)
    assert set(cluster.committed("billing")) == {("plain", 0), ("plain", 1)}
    assert "exactly one topic" in restore(cluster, "--topics", "plain,tiered", "--as", "both", code=1)[1]
    assert "topic tiered: a topic of this name" in restore(cluster, "--topics", "plain", "--as", "tiered", code=1)[1]
    assert "add --deleted" in restore(cluster, "--topics", "plain", code=1)[1]
    assert "cannot be renamed" in restore(cluster, "--topics", "plain", "--as", "_schemas", code=1)[1]
    modes = {stat.S_IMODE((files.directory / key).stat().st_mode) for key in files.objects() if "/logs/" in key}
    assert modes == {0o600}


@pytest.mark.long
def test_a_restore_has_nothing_that_was_written_while_its_point_was_uploading(start, files):
    cluster = start(files, **BACKUP, remote_log_manager_copy_max_bytes_per_second="10000000")
    clicks, balances = Topic(cluster, "clicks", **UNTIERED), Topic(cluster, "balances", **UNTIERED)
    right = balances.write(10, 10)
    wait_point(files)
    set_default(cluster, "vltava.backup.interval.ms=900000")
    time.sleep(1)
    clicks.write(200, 500_000)
    objects = set(files.objects())
    set_default(cluster, "vltava.backup.interval.ms=300")
    wait_for("the first upload", lambda: any("/logs/" in key for key in set(files.objects()) - objects))
    before, count = now(), len(points(files))
    balances.write(10, 10)
    assert len(points(files)) == count, "the point was still uploading"
    wait_point(files)
    vltava(cluster, "topics", "delete", "balances")
    restore(cluster, "--topics", "balances", "--at", before)
    assert_same(balances.read(), right)


def test_deleted_topics_return_with_the_newest_records_of_each_partition(start, files):
    cluster = start(files, **BACKUP)
    plain, tiered = Topic(cluster, "plain", **UNTIERED), Topic(cluster, "tiered", 2)
    plain.write(10, 100)
    commit(plain, "billing", 7)
    tiered.write(10, 100)
    wait_point(files)
    vltava(cluster, "topics", "delete", "plain")
    # Partition 1 has records that are only in the backup, and partition 0 later ones that are only tiered.
    tiered.wait_uploaded()
    set_default(cluster, "vltava.remote.storage.upload.interval.ms=900000")
    tiered.partitions = range(1, 2)
    tiered.write(5, 100)
    wait_point(files)
    set_default(cluster, "vltava.backup.interval.ms=900000")
    time.sleep(1)
    tiered.partitions = range(1)
    tiered.write(3, 700_000)
    wait_for("the closed segments", lambda: tiered.offset(-5) == 11)
    del tiered.written[0, 12]
    vltava(cluster, "topics", "delete", "tiered")

    found, messages = restore(cluster, "--deleted")
    assert ranges(found) == [(0, 10, "restored"), (0, 12, "restored"), (0, 15, "restored")]
    assert "topic plain: 10 record(s)" in messages and "topic tiered: 27 record(s)" in messages
    tiered.partitions = range(2)
    for topic in (plain, tiered):
        topic.assert_readable()
    assert committed(plain, "billing") == [(7, "é")]


@pytest.mark.long
def test_permanently_deleted_schemas_return_without_replacing_newer_ones(start, files):
    cluster = start(files, **BACKUP, **registry())
    register(cluster, "money", "Money")
    reference = {"references": [{"name": "Money", "subject": "money", "version": 1}]}
    payment = register(cluster, "payments-value", "Payment", "Money", **reference)
    order = register(cluster, "orders-value", "Order")
    register(cluster, "unrelated-value", "Unrelated")
    for topic, value in (("payments", '{"field":{"field":1}}'), ("orders", '{"field":2}')):
        vltava(cluster, "topics", "create", topic)
        vltava(cluster, "produce", topic, value, "--schema")
    wait_point(files)
    set_default(cluster, "vltava.backup.interval.ms=900000")
    time.sleep(1)
    vltava(cluster, "topics", "delete", "payments", "orders")
    for subject in ("payments-value", "money", "orders-value", "unrelated-value"):
        delete_subject(cluster, subject)
    newer = register(cluster, "orders-value", "Order", "string")

    assert "deleted schemas to import" in restore(cluster, "--deleted", "--dry-run")[1]
    assert ask(cluster, "GET", "/subjects?deleted=true") == ["orders-value"]
    restore(cluster, "--deleted")
    assert [values(cluster, topic) for topic in ("payments", "orders")] == [[{"field": {"field": 1}}], [{"field": 2}]]
    latest = [ask(cluster, "GET", f"/subjects/{it}-value/versions/latest")["id"] for it in ("payments", "orders")]
    assert latest == [payment, newer] and order != newer
    assert ask(cluster, "GET", "/subjects?deleted=true") == ["money", "orders-value", "payments-value"]
    assert ask(cluster, "GET", "/mode/payments-value?defaultToGlobal=true") == {"mode": "READWRITE"}


def freeze(cluster, files):
    """No point follows the next one."""
    wait_point(files)
    set_default(cluster, "vltava.backup.interval.ms=900000")
    time.sleep(1)


@pytest.mark.long
def test_subjects_return_as_they_were_or_not_at_all(start, files):
    cluster = start(files, **BACKUP, **registry())
    topics = ("early", "shared", "named", "half", "soft")
    for topic in topics:
        create_topic(cluster, topic)
    early, named = register(cluster, "early-value", "Early"), register(cluster, "com.acme.Order", "Order")
    retired = register(cluster, "com.acme.Retired", "Retired")
    register(cluster, "soft-value", "Soft", "string")
    ask(cluster, "DELETE", "/subjects/soft-value")
    register(cluster, "soft-value", "Soft")
    ask(cluster, "PUT", "/config/soft-value", {"compatibility": "FULL_TRANSITIVE"})
    shared = [register(cluster, f"{it}-value", "Shared", kind)
              for it, kind in (("shared", "int"), ("shared", "long"), ("other", "long"))]
    register(cluster, "money", "Money")
    references = [{"name": "Money", "subject": "money", "version": 1}]
    half = register(cluster, "half-value", "Half", "Money", references=references)
    wait_point(files)
    for subject in ("early-value", "com.acme.Retired"):
        delete_subject(cluster, subject)
    for _ in range(17):
        produce(cluster, "early", [{"value": b"x"}])
        wait_point(files)
    freeze(cluster, files)
    vltava(cluster, "topics", "delete", *topics)
    for subject in ("shared-value", "com.acme.Order"):
        delete_subject(cluster, subject)
    newer = register(cluster, "com.acme.Order", "Order", "string")
    ask(cluster, "DELETE", "/subjects/soft-value")

    def latest(subject):
        return ask(cluster, "GET", f"/subjects/{subject}/versions/latest")["id"]

    ask(cluster, "PUT", "/mode", {"mode": "READONLY"})
    assert "mode READONLY" in restore(cluster, "--deleted", "--topics", "early", code=1)[1]
    ask(cluster, "PUT", "/mode", {"mode": "READWRITE"})
    restore(cluster, "--deleted", "--topics", "early,shared,named,soft")
    assert [latest(it) for it in ("shared-value", "com.acme.Order")] == [shared[1], newer]
    assert all("long" in ask(cluster, "GET", f"/schemas/ids/{it}")["schema"] for it in (early, named, retired))
    assert not {"early-value", "com.acme.Retired"} & set(ask(cluster, "GET", "/subjects"))
    assert ask(cluster, "GET", "/subjects/soft-value/versions") == [2]
    assert ask(cluster, "GET", "/config/soft-value")["compatibilityLevel"] == "FULL_TRANSITIVE"

    for subject in ("half-value", "money"):
        delete_subject(cluster, subject)
        register(cluster, subject, "Other", "string")
    restore(cluster, "--deleted", "--topics", "half")
    assert [ask(cluster, "GET", f"/subjects/{it}/versions") for it in ("half-value", "money")] == [[1], [1]]
    assert '"long"' in ask(cluster, "GET", f"/schemas/ids/{half}?format=resolved")["schema"]


@pytest.mark.long
def test_a_deleted_topic_returns_into_another_cluster_with_its_deleted_subject(start, files):
    old = start(files, **BACKUP, **registry())
    ids = [register(old, "orders-value", "Order", kind) for kind in ("int", "long")]
    register(old, "orders-key", "Key")
    vltava(old, "topics", "create", "orders")
    vltava(old, "produce", "orders", '{"field":2}', "--schema")
    wait_point(files)
    delete_subject(old, "orders-value")
    register(old, "other-value", "Other")
    wait_point(files)
    vltava(old, "topics", "delete", "orders")
    freeze(old, files)

    new = start(files, **registry())
    restore(new, "--deleted")
    assert values(new, "orders") == [{"field": 2}]
    assert [ask(new, "GET", f"/subjects/orders-value/versions/{it}?deleted=true")["id"] for it in (1, 2)] == ids


@pytest.mark.long
def test_tiered_records_after_the_last_point_get_the_schemas_of_the_next_one(start, files):
    cluster = start(files, **BACKUP, **registry())
    Topic(cluster, "orders")
    register(cluster, "orders-value", "Order", "int")
    freeze(cluster, files)
    register(cluster, "orders-value", "Order")
    vltava(cluster, "produce", "orders", '{"field":9000000000}', "--schema")
    wait_for("the upload", lambda: any("/orders-" in key and key.endswith(".log") for key in files.objects()))
    vltava(cluster, "topics", "delete", "orders")
    set_default(cluster, "vltava.backup.interval.ms=300")
    wait_point(files)
    delete_subject(cluster, "orders-value")
    freeze(cluster, files)

    restore(cluster, "--deleted")
    assert values(cluster, "orders") == [{"field": 9000000000}]


@pytest.mark.long
def test_a_schema_is_not_imported_without_the_version_that_it_refers_to(start, files):
    cluster = start(files, **BACKUP, **registry())
    register(cluster, "money", "Money")
    money = {"name": "Money", "subject": "money", "version": 1}
    register(cluster, "orders-value", "Order", "Money", references=[money])
    create_topic(cluster, "orders")
    freeze(cluster, files)
    vltava(cluster, "topics", "delete", "orders")
    for subject in ("orders-value", "money"):
        delete_subject(cluster, subject)
    register(cluster, "money", "Money", "string")
    ask(cluster, "PUT", "/mode/money", {"mode": "READONLY"})

    for options in (["--dry-run"], []):
        assert "orders-value: it refers to subject money" in restore(cluster, "--deleted", *options, code=1)[1]
    assert ask(cluster, "GET", "/subjects?deleted=true") == ["money"]


@pytest.mark.long
def test_another_cluster_gets_the_deleted_schemas_of_tiered_topics_and_of_earlier_points(start, files):
    old = start(files, **BACKUP, **registry())
    Topic(old, "tiered")
    create_topic(old, "plain")
    for topic in ("tiered", "plain"):
        register(old, f"{topic}-value", topic)
        vltava(old, "produce", topic, '{"field":2}', "--schema")
    wait_for("the upload", lambda: any("/tiered-" in key and key.endswith(".log") for key in files.objects()))
    wait_point(files)
    before = now()
    vltava(old, "topics", "delete", "tiered", "plain")
    for topic in ("tiered", "plain"):
        delete_subject(old, f"{topic}-value")
    freeze(old, files)

    new = start(files, **registry())
    _, messages = restore(new, "--deleted", "--topics", "tiered", "--leave-behind=schemas")
    assert "of other topics are not imported: plain-value" in messages and "may be newer than the saved" in messages
    restore(new, "--topics", "plain", "--at", before)
    assert [values(new, topic) for topic in ("tiered", "plain")] == [[{"field": 2}]] * 2


@pytest.mark.long
def test_records_that_the_registry_would_misread_are_a_problem(start, files):
    cluster = start(files, **BACKUP, **registry())

    def register_protobuf(fields):
        schema = {"schema": f'syntax = "proto3"; message M {{ {fields} }}', "schemaType": "PROTOBUF"}
        ask(cluster, "POST", "/subjects/maps-value/versions", schema)

    register(cluster, "orders-value", "Order")
    ask(cluster, "PUT", "/config/maps-value", {"messageIndexes": "DECLARED"})
    register_protobuf("map<string, string> m = 1; message A { int32 a = 1; }")
    for topic in ("orders", "maps"):
        create_topic(cluster, topic)
    freeze(cluster, files)
    vltava(cluster, "topics", "delete", "orders", "maps")
    delete_subject(cluster, "maps-value")
    register_protobuf("int32 n = 1;")
    assert "messageIndexes=DECLARED" in restore(cluster, "--deleted", "--topics", "maps", code=1)[1]

    vltava(cluster, "topics", "delete", "_schemas", "--delete-schemas")
    cluster.stop()
    cluster.start()
    assert register(cluster, "orders-value", "Refund") == 1
    assert "the id 1 has another schema" in restore(cluster, "--deleted", "--topics", "orders", code=1)[1]


@pytest.mark.long
def test_versions_whose_numbers_are_taken_return_in_their_order(start, files):
    cluster = start(files, **BACKUP, **registry())
    ids = [register(cluster, "orders-value", "Order", kind) for kind in ("int", "long")]
    create_topic(cluster, "orders")
    freeze(cluster, files)
    vltava(cluster, "topics", "delete", "orders")
    delete_subject(cluster, "orders-value")
    register(cluster, "orders-value", "Order", "string")
    ask(cluster, "DELETE", "/subjects/orders-value")

    restore(cluster, "--deleted")
    versions = ask(cluster, "GET", "/subjects/orders-value/versions")
    assert [ask(cluster, "GET", f"/subjects/orders-value/versions/{it}")["id"] for it in versions] == ids


@pytest.mark.long
def test_a_subject_returns_from_the_newest_point_of_the_topics_that_use_it(start, files):
    cluster = start(files, **BACKUP, **registry())
    register(cluster, "customer-value", "Customer", "int")
    references = [{"name": "Customer", "subject": "customer-value", "version": 1}]
    register(cluster, "orders-value", "Order", "Customer", references=references)
    for topic in ("orders", "customer"):
        create_topic(cluster, topic)
    wait_point(files)
    before = now()
    vltava(cluster, "topics", "delete", "orders")
    register(cluster, "customer-value", "Customer", "long")
    freeze(cluster, files)
    vltava(cluster, "topics", "delete", "customer")
    for subject in ("orders-value", "customer-value"):
        delete_subject(cluster, subject)

    restore(cluster, "--topics", "customer", "--at", before, "--as", "earlier")
    assert ask(cluster, "GET", "/subjects") == []
    restore(cluster, "--deleted")
    assert [ask(cluster, "GET", f"/subjects/{it}-value/versions") for it in ("orders", "customer")] == [[1], [1, 2]]


@pytest.mark.long
def test_deleted_names_an_earlier_topic_and_knows_one_that_was_tiered_after_its_point(start, files):
    cluster = start(files, **BACKUP, vltava_remote_storage_upload_interval_ms="900000")
    original = Topic(cluster, "orders", **UNTIERED).write(10, 100)
    wait_point(files)
    vltava(cluster, "topics", "delete", "orders")
    orders, late = Topic(cluster, "orders", **UNTIERED), Topic(cluster, "late", **UNTIERED)
    late.write(10, 100)
    freeze(cluster, files)
    vltava(cluster, "configs", "set", "topic", "late", "remote.storage.enable=true")
    wait_for("the catalog", lambda: any("/late-" in key and "/topic-" in key for key in files.objects()))
    vltava(cluster, "topics", "delete", "orders", "late")

    _, messages = restore(cluster, "--deleted")
    late.assert_readable()
    (advice,) = re.findall(r"left behind; restore it with `(.*) NAME`", messages)
    restore(cluster, *advice.split(), "orders-old")
    orders.name = "orders-old"
    assert_same(orders.read(), original)


@pytest.mark.long
def test_an_excluded_topic_stops_no_point_and_is_named_by_a_restore(start, files):
    cluster = start(files, 3, **BACKUP, offsets_topic_replication_factor="3")
    create_topic(cluster, "kept")
    create_topic(cluster, "scratch", replicas=1)
    cluster.leader("scratch").stop()
    wait_finding(cluster, r"(?s).*scratch-0 has no leader.*vltava.backup.exclude=true.*", 150)
    vltava(cluster, "configs", "set", "topic", "scratch", "vltava.backup.exclude=true")
    produce(cluster, "kept", [{"value": b"x"}])
    wait_point(files)
    new = start(files)
    assert "left behind: topics (scratch)" in restore(new, "--replication-factor=1", code=1)[1]
    restore(new, "--replication-factor=1", "--leave-behind=topics")
    assert [record.value() for record in consume(new, "kept")] == [b"x"]


def test_a_point_uploads_only_the_new_records_of_a_table_that_was_not_cleaned(start, files):
    cluster = start(files, **BACKUP)
    create_topic(cluster, "table", cleanup_policy="compact", delete_retention_ms="1")
    produce(cluster, "table", [{"key": str(key), "value": bytes(1000)} for key in range(500)])
    for key in range(4):
        wait_point(files)
        produce(cluster, "table", [{"key": f"new-{key}", "value": b"x"}], enable_idempotence=False)
    wait_point(files)
    assert sum(len(files.get(key)) for key in files.objects() if key.endswith(".log")) < 1_100_000
