"""Damaged objects, and stores that hang or are slow."""

import select
import shutil
import socket
import socketserver
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from tiering import LATEST_TIERED, MIB, Topic, assert_same, metric, offsets_of

from harness.certificates import Authority
from harness.processes import free_ports, wait_for

CORRUPT_MESSAGE, REQUEST_TIMED_OUT, KAFKA_STORAGE_ERROR = 2, 7, 56


def flip(position):
    return lambda content: content[:position] + bytes([content[position] ^ 1]) + content[position + 1:]


DAMAGE = {
    "a value": (".log", flip(5000)),
    "a base offset, which no batch's CRC covers": (".log", flip(7)),
    "truncated records": (".log", lambda content: content[:-1]),
    "empty records": (".log", lambda _: b""),
    "missing records": (".log", None),
    "a changed manifest": (".json", lambda content: content.replace(b'"end_offset":', b'"end_offset":1')),
    "a truncated manifest": (".json", lambda content: content[:80]),
    "a missing manifest": (".json", None),
}


def test_a_damaged_object_is_never_served_and_can_be_repaired(start, store):
    topic = Topic(start(store), local_retention_ms=1)
    topic.write(1000)
    topic.wait_offloaded(0)
    keys = [topic.objects(store, suffix)[index] for index, (suffix, _) in enumerate(DAMAGE.values())]
    originals = {key: store.get(key) for key in keys}
    for key, (name, (_, damage)) in zip(keys, DAMAGE.items(), strict=True):
        if damage:
            store.put(key, damage(originals[key]))
        else:
            store.delete(key)
        assert topic.fetch(offsets_of(key)[0]) == (CORRUPT_MESSAGE if damage else KAFKA_STORAGE_ERROR, b""), name
    assert topic.list_offset(0)[0] != 0
    assert keys[0] in topic.cluster.broker(1).log_text()
    topic.assert_readable(offsets_of(keys[-1])[1])
    for key, content in originals.items():
        store.put(key, content)
    wait_for("the repair", lambda: all(topic.fetch(offsets_of(key)[0])[0] == 0 for key in keys))
    topic.assert_readable()


@pytest.mark.long
def test_a_hung_store_stops_only_uploads_and_remote_reads(start, s3):
    topic = Topic(start(s3))
    broker = topic.cluster.broker(1)
    topic.write(400)
    topic.wait_offloaded()
    with s3.server.hung():
        assert topic.list_offset(0, timeout_ms=200)[0] == REQUEST_TIMED_OUT
        topic.write(400)
        topic.assert_readable(400)
        assert topic.fetch(0) == (KAFKA_STORAGE_ERROR, b"")
        wait_for("the log to name the cause", lambda: "no response for 10 s" in broker.log_text())
        assert topic.offset(LATEST_TIERED) == 399
        assert topic.local_bytes(broker) > 4_000_000
    topic.assert_readable()
    topic.wait_offloaded()


@pytest.mark.parametrize("client", ["read", pytest.param("java", marks=pytest.mark.long)])
def test_a_consumer_waits_for_an_absent_store(start, files, tmp_path, client):
    topic = Topic(start(files))
    topic.write(400)
    topic.wait_offloaded()
    files.directory.rename(tmp_path / "unmounted")
    with ThreadPoolExecutor() as pool:
        reading = pool.submit(getattr(topic, client))
        wait_for("a download", lambda: metric(topic.cluster.broker(1), "vltava_remote_cache_bytes"), 90)
        # A claim that was being written during the rename creates the directory again, and then fails.
        time.sleep(1)
        shutil.rmtree(files.directory, ignore_errors=True)
        time.sleep(1)
        assert not reading.done() and not files.directory.exists()
        (tmp_path / "unmounted").rename(files.directory)
        assert_same(reading.result(), topic.written)


@contextmanager
def proxy(port, wrap=lambda client: client, upload_rate=float("inf")):
    """Yields the address of a proxy for a loopback port."""
    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with (suppress(OSError), wrap(self.request) as client,
                  socket.create_connection(("127.0.0.1", port)) as server):
                while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                    (server if source is client else client).sendall(data)
                    time.sleep(len(data) / upload_rate if source is client else 0)

    class Listener(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    with Listener(("127.0.0.1", *free_ports(1)), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=[0.05]).start()
        try:
            yield f"127.0.0.1:{listener.server_address[1]}"
        finally:
            listener.shutdown()


def test_an_https_endpoint_needs_a_trusted_certificate(start, s3, tmp_path, monkeypatch):
    authority, context = Authority(tmp_path / "tls"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.issue("store").key_store())
    with proxy(s3.server.port, lambda client: context.wrap_socket(client, server_side=True)) as address:
        cluster = start(s3, vltava_remote_storage_endpoint=f"https://{address}")
        wait_for("the log to name the cause", lambda: "invalid peer certificate" in cluster.broker(1).log_text())
        cluster.destroy()
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.certificate))
        topic = Topic(cluster.start())
        topic.write(300)
        topic.wait_offloaded()
        topic.assert_readable()


@pytest.mark.long
def test_the_largest_upload_finishes_over_a_slow_link(start, s3):
    with proxy(s3.server.port, upload_rate=1.5 * MIB) as address:
        cluster = start(s3, vltava_remote_storage_endpoint=f"http://{address}")
        topic = Topic(cluster, remote_storage_enable="false", segment_bytes=100 * MIB)
        topic.write(670, size=100_000)
        topic.alter(remote_storage_enable="true")
        topic.wait_uploaded()
        assert len(topic.objects(s3, ".log")) == 1
        assert metric(cluster.broker(1), "vltava_remote_request_errors_total", "put") == 0
