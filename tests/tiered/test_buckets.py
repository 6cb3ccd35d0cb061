"""Buckets with requirements, and those of other clouds. Every case has a mock on loopback and a static key."""

import json
import ssl
from contextlib import ExitStack
from functools import partial

import pytest
from confluent_kafka import TopicPartition
from tiering import Topic, findings, offsets_of

from harness.certificates import Authority
from harness.mock_buckets import PREFIX, MockAzure, MockGcs, MockProxy, MockS3, Response, store_settings
from harness.processes import free_ports, wait_for

SSE, TOKEN, KMS_KEY = "x-amz-server-side-encryption", "test-session-token", "alias/history"
KMS_POLICY = {SSE: "aws:kms", f"{SSE}-aws-kms-key-id": KMS_KEY, f"{SSE}-bucket-key-enabled": "true"}
KMS_SETTINGS = {"sse.algorithm": "aws:kms", "sse.kms.key.id": KMS_KEY, "sse.bucket.key.enable": "true"}
KAFKA_STORAGE_ERROR = 56


def long(*values, **options):
    return pytest.param(*values, marks=pytest.mark.long, **options)


@pytest.fixture
def serve():
    with ExitStack() as servers:
        yield servers.enter_context


def offloaded(cluster):
    """A topic with three remote segments or more."""
    topic = Topic(cluster, local_retention_bytes=0)
    topic.write(300)
    topic.wait_offloaded(0)
    return topic


def delete_records(topic, offset):
    (deleted,) = topic.admin.delete_records([TopicPartition(topic.name, 0, offset)]).values()
    deleted.result(60)


def assert_logged(cluster, message, secrets):
    wait_for(f"{message!r} in {cluster.broker(1).log_file}", lambda: message in cluster.broker(1).log_text())
    assert not [secret for secret in secrets if secret in cluster.broker(1).log_text()]


@pytest.mark.parametrize(("mock", "settings"), [
    pytest.param(partial(MockS3, KMS_POLICY, object_lock=True, token=TOKEN),
                 KMS_SETTINGS | {"checksum.algorithm": "SHA256", "session.token": TOKEN}, id="kms-lock-token"),
    long(partial(MockS3, {SSE: "AES256"}, bulk_delete=False),
         {"sse.algorithm": "AES256", "bulk.delete.enable": "false"}, id="sse-s3-without-bulk-deletion"),
    pytest.param(MockGcs, {}, id="gcs"),
    pytest.param(MockAzure, {}, id="azure-key"),
    long(partial(MockAzure, sas=True), {}, id="azure-sas"),
])
def test_a_bucket_is_written_read_and_emptied_around_a_locked_object(serve, start, mock, settings):
    bucket = serve(mock())
    topic = offloaded(start(bucket, **store_settings(settings)))
    locked, gone, *_ = keys = topic.objects(bucket, ".log")
    records = bucket.content.pop(PREFIX + gone)
    assert topic.fetch(offsets_of(gone)[0]) == (KAFKA_STORAGE_ERROR, b"")
    assert_logged(topic.cluster, f"{gone} is missing", bucket.secrets)
    bucket.content[PREFIX + gone] = records
    topic.assert_readable()

    bucket.is_locked = lambda key: key == PREFIX + locked
    del bucket.content[PREFIX + gone]
    delete_records(topic, offsets_of(keys[-1])[1])
    wait_for("the deletion of the other objects", lambda: topic.objects(bucket) == [locked])
    assert_logged(topic.cluster, "cannot delete obsolete objects", bucket.secrets)
    topic.write(100)
    topic.wait_offloaded(0)
    topic.assert_readable(300)
    bucket.is_locked = lambda _: False
    topic.wait_no_orphans(bucket)


class VersionedS3(MockS3):
    """Records how many delete markers each listing of the claims has to skip."""

    def __init__(self):
        super().__init__()
        self.markers, self.skipped = [], []

    def delete(self, key):
        response = super().delete(key)
        if response.status == 204 and "/claims/" in key:
            self.markers.append(key)
        return response

    def execute(self, request):
        prefix, start = request.query.get("prefix", ""), request.query.get("start-after", "")
        if not prefix.endswith("/claims/"):
            return super().execute(request)
        self.skipped.append(sum(key > start for key in self.markers.copy()))
        keys = sorted(key for key in self.content.copy() if key.startswith(prefix) and key > start)
        return Response(200, self.listing(keys, []).encode())

    def claims(self):
        return [key for key in self.objects() if "/claims/0" in key]


@pytest.mark.long
def test_listings_avoid_the_delete_markers_of_claims_and_still_find_a_second_writer(serve, start):
    bucket = serve(VersionedS3())
    cluster = start(bucket, **{"remote.log.manager.task.interval.ms": "50"})
    Topic(cluster)
    wait_for("many renewals", lambda: len(bucket.markers) > 60, 120)
    assert max(bucket.skipped) < 30

    bucket.is_locked = lambda _: True
    wait_for("more claims than a listing begins with", lambda: len(bucket.claims()) > 30, 120)
    bucket.is_locked = lambda _: False
    wait_for("their deletion", lambda: len(bucket.claims()) <= 4)

    directory = bucket.claims()[0].rpartition("/")[0]
    bucket.content[f"{PREFIX}{directory}/{1 << 32:020}-{1:016x}"] = b""
    assert_logged(cluster, "another cluster from the same disks", bucket.secrets)


@pytest.mark.parametrize("named", ["key.json", long("missing.json"), "federation.json"])
def test_googles_variable_comes_before_gclouds_file_if_it_names_a_key(serve, start, tmp_path, monkeypatch, named):
    """A service account signs its own token. gcloud's file always has a key, so the broker has no reason to look for a
    metadata server. The bucket accepts only the key that the broker should choose."""
    bucket = serve(MockGcs())
    escaped = bucket.settings.pop("vltava.remote.storage.gcs.service.account.key")
    key = json.loads(escaped.replace("\\\\", "\\")) | {"type": "service_account"}
    key["token_uri"] = f"http://127.0.0.1:{bucket.port}/token"
    (tmp_path / "key.json").write_text(json.dumps(key))
    (tmp_path / "federation.json").write_text(json.dumps({"type": "external_account", "token_url": key["token_uri"]}))
    gcloud = tmp_path / ".config/gcloud/application_default_credentials.json"
    gcloud.parent.mkdir(parents=True)
    gcloud.write_text(json.dumps(key | ({"client_email": "other@project.test"} if named == "key.json" else {})))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / named))
    for name in ("GCE_METADATA_HOST", "GCE_METADATA_IP"):
        monkeypatch.setenv(name, f"127.0.0.1:{bucket.port}")
    cluster = start(bucket, **store_settings({"instance.credentials.enable": "true"}))
    offloaded(cluster).assert_readable()
    assert ("ignoring GOOGLE_APPLICATION_CREDENTIALS" in cluster.broker(1).log_text()) == (named != "key.json")


@pytest.mark.long
def test_a_bucket_that_deletes_nothing_stops_nothing_else(serve, start):
    bucket = serve(MockS3())
    bucket.is_locked = lambda _: True
    topic = offloaded(start(bucket))
    delete_records(topic, 200)
    topic.alter(retention_ms=123_456_789)
    wait_for("the new setting", lambda: any(b"123456789" in content for content in bucket.content.copy().values()))
    topic.write(300)
    topic.wait_offloaded(0)
    topic.assert_readable(200)
    wait_for("a finding", lambda: any("not deleted" in it for it in findings(topic.cluster)))
    assert not [it for it in findings(topic.cluster) if it.startswith("critical") or "cannot save" in it]


@pytest.mark.parametrize(("mock", "settings", "message"), [
    (partial(MockS3, KMS_POLICY), {}, "may require vltava.remote.storage.sse.algorithm"),
    (partial(MockS3, object_lock=True), {}, "Object Lock needs vltava.remote.storage.checksum.algorithm"),
    (partial(MockS3, token=TOKEN), {}, "vltava.remote.storage.session.token"),
    (partial(MockAzure, sas=True), {"azure.sas.token": f"sig={MockAzure.SIGNATURE}2"}, "wrong or have expired"),
])
def test_an_unmet_requirement_is_named(serve, start, mock, settings, message):
    bucket = serve(mock())
    cluster = start(bucket, **store_settings(settings))
    Topic(cluster)
    assert_logged(cluster, message, bucket.secrets)


@pytest.mark.long
def test_a_server_without_bulk_deletion_is_named(serve, start):
    bucket = serve(MockS3(bulk_delete=False))
    topic = offloaded(start(bucket))
    delete_records(topic, 300)
    assert_logged(topic.cluster, "needs vltava.remote.storage.bulk.delete.enable=false", bucket.secrets)


@pytest.mark.parametrize("scheme", ["https", long("http")])
def test_a_store_is_reached_only_through_the_proxy(serve, start, tmp_path, monkeypatch, scheme):
    bucket = MockS3()
    if scheme == "https":
        authority, context = Authority(tmp_path / "tls"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(authority.issue("store").key_store())
        bucket.http.socket = context.wrap_socket(bucket.http.socket, server_side=True)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.certificate))
    proxy, closed = serve(MockProxy(serve(bucket).port, "broker:p@ss")), f"127.0.0.1:{free_ports(1)[0]}"
    settings = {"endpoint": f"{scheme}://{closed}", "proxy.url": f"http://broker:p%40ss@127.0.0.1:{proxy.port}"}
    offloaded(start(bucket, **store_settings(settings))).assert_readable()
    assert set(proxy.targets) == {closed}


@pytest.mark.long
def test_a_proxy_that_refuses_is_named_and_can_be_excluded(serve, start):
    bucket = serve(MockS3())
    proxy = serve(MockProxy(bucket.port, "broker:right"))
    settings = {"proxy.url": f"http://broker:mistyped@127.0.0.1:{proxy.port}"}
    cluster = start(bucket, **store_settings(settings))
    assert_logged(cluster, "authorization required); check vltava.remote.storage.proxy.url", ["mistyped"])
    cluster.destroy()
    offloaded(start(bucket, **store_settings(settings | {"proxy.excludes": "127.0.0.1"}))).assert_readable()
