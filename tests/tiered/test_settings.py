"""What a broker says about wrong settings. Every case keeps a loopback endpoint and a static key."""

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from confluent_kafka import KafkaException
from conftest import SHORT_TIERING_TIMERS, SMALL, running_checked
from tiering import Topic, alter

from harness.commands import vltava
from harness.object_store import KEY_ID, SECRET, FileStore
from harness.processes import Cluster, free_ports, wait_for
from upgrade import archives, fixture

URL, ENDPOINT, REGION, ID_SETTING, SECRET_SETTING = (
    f"vltava.remote.storage.{name}" for name in ("url", "endpoint", "region", "access.key.id", "secret.access.key"))


def assert_logged(broker, message):
    wait_for(f"{message!r} in {broker.log_file}", lambda: message in broker.log_text())
    assert SECRET not in broker.log_text() and KEY_ID not in broker.log_text()


@pytest.mark.parametrize(("settings", "message"), [
    ({URL: f"s3://{KEY_ID}:{SECRET}@history"}, "must not hold keys"),
    ({URL: f"s3://history?secret={SECRET}"}, "must not hold keys"),
    ({URL: "s3://127.0.0.1:{port}/history"}, f"belongs in {ENDPOINT}"),
    ({URL: "s3://history/a/../b"}, "invalid part"),
    ({URL: "file://history"}, "absolute path"),
    ({URL: "ftp://history"}, "must be s3://"),
    ({ENDPOINT: "127.0.0.1:{port}"}, f"{ENDPOINT} must be"),
    ({ENDPOINT: "http://127.0.0.1:99999"}, f"{ENDPOINT} must be"),
    ({ENDPOINT: f"http://{KEY_ID}:{SECRET}@127.0.0.1:{{port}}"}, "without keys"),
    ({REGION: "US East"}, f"{REGION} must be"),
    ({SECRET_SETTING: ""}, f"needs {ID_SETTING} and {SECRET_SETTING}"),
    ({ID_SETTING: r"a\nb"}, "printable"),
])
def test_an_invalid_setting_prevents_the_start(tmp_path, s3, settings, message):
    settings = {name: value.format(port=s3.server.port) for name, value in settings.items()}
    (broker,) = Cluster(tmp_path, 1, **s3.settings | settings).brokers
    broker.start()
    assert broker.process.wait(60) > 0
    assert_logged(broker, message)


@pytest.mark.long
@pytest.mark.parametrize(("settings", "message"), [
    ({URL: "s3://misspelled/prefix"}, "the bucket misspelled does not exist"),
    ({ID_SETTING: f"{KEY_ID}2"}, "the access key is unknown"),
    ({SECRET_SETTING: f"{SECRET}2"}, "the secret key is wrong"),
    ({ENDPOINT: "http://127.0.0.1:{unused}"}, "Connection refused"),
    ({URL: "file://{file}/history"}, "Not a directory"),
])
def test_an_unusable_store_is_named_and_the_broker_serves(start, s3, settings, message):
    cluster = start(s3, **{name: it.format(unused=free_ports(1)[0], file=__file__) for name, it in settings.items()})
    assert_logged(cluster.broker(1), message)
    topic = Topic(cluster)
    topic.write(1)
    topic.assert_readable()


@pytest.mark.parametrize(("status", "headers", "body", "message"), [
    (301, {"x-amz-bucket-region": "eu-west-1"}, "<Code>PermanentRedirect</Code>", f"is in eu-west-1; correct {REGION}"),
    (400, {}, "<Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region>", "is in eu-west-1"),
    (403, {}, f"<Code>AccessDenied</Code><AWSAccessKeyId>{KEY_ID}</AWSAccessKeyId>", "must allow listing"),
    (503, {}, "<Code>SlowDown</Code>", "overloaded"),
    (404, {}, "<html>", f"not an S3 response; check {ENDPOINT}"),
    (200, {"content-length": str(1 << 40)}, "", "too large"),
])
def test_the_responses_of_other_servers_are_explained(start, s3, status, headers, body, message):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(status)
            for header in headers.items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(body.encode())

    with HTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            assert_logged(start(s3, **{ENDPOINT: f"http://127.0.0.1:{server.server_port}"}).broker(1), message)
        finally:
            server.shutdown()


def test_another_clusters_prefix_is_named_and_left_alone(start, files, tmp_path):
    owner, moved = Topic(start(files)), Topic(start(FileStore(tmp_path / "other")))
    for topic in (owner, moved):
        topic.write(1)
        topic.wait_uploaded()
        topic.cluster.destroy()
    before = files.objects()
    moved.cluster.broker(1).settings |= files.settings
    assert_logged(moved.cluster.start().broker(1), "but the data of another cluster")
    moved.write(300)
    moved.assert_readable()
    assert files.objects() == before
    assert_logged(start(files).broker(1), "also holds the data of another cluster")


def test_a_tiered_topic_needs_the_broker_setting_and_no_compaction(start, files):
    with pytest.raises(KafkaException, match="Tiered Storage functionality is disabled"):
        Topic(start(None, timers={}))
    with pytest.raises(KafkaException, match="only supports topics with cleanup"):
        Topic(start(files, timers={}), cleanup_policy="compact")


def test_a_tiered_topic_is_served_with_default_timers(start, files):
    topic = Topic(start(files, timers={}))
    topic.write(300)
    topic.assert_readable()


@pytest.mark.long
def test_full_segments_are_uploaded_with_default_timers(start, files):
    topic = Topic(start(files, timers={}))
    topic.write(300)
    wait_for("an upload", lambda: any(key.endswith(".log") for key in files.objects()), 120)
    topic.assert_readable()


def test_an_upgraded_cluster_uses_the_store_once_it_is_finalized(tmp_path, files):
    archives.unpack("865f5ab", tmp_path)
    cluster = fixture.single_broker(tmp_path / "stopped")
    cluster.broker(1).settings = SMALL | SHORT_TIERING_TIMERS | files.settings | cluster.broker(1).settings
    with running_checked(cluster):
        with pytest.raises(KafkaException, match="vltava features upgrade"):
            alter(cluster, "topic", "events", remote_storage_enable="true")
        assert not files.objects()
        vltava(cluster, "features", "upgrade")
        alter(cluster, "topic", "events", remote_storage_enable="true")
        wait_for("an upload of the old records", lambda: any(key.endswith(".log") for key in files.objects()))
