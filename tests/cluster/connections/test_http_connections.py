"""Idle and slow HTTP clients do not keep probes out."""

import contextlib
import os
import resource
import socket
import urllib.request

import pytest

from harness.connect import Worker

CONNECTIONS = 2000

#: Well below the time after which the listeners close an idle connection by themselves.
PROBE_TIMEOUT = 20

POST = b"Host: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: 1000\r\n\r\n{"
OPENINGS = {
    "silent": b"",
    "half a head": b"GET /livez HTTP/1.1\r\nHost:",
    "kept alive": b"GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n",
    "half a body": b"POST /api/produce HTTP/1.1\r\n" + POST,
    "unread responses": b"GET /assets/vendor/uPlot.iife.min.js HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n" * 20,
}


@contextlib.contextmanager
def crowd(port, opening, count):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with contextlib.ExitStack() as connections:
        for _ in range(count):
            connection = connections.enter_context(socket.socket())
            # A small window and small segments keep the kernel from buffering the responses.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 512)
            connection.settimeout(PROBE_TIMEOUT)
            connection.connect(("127.0.0.1", port))
            connection.sendall(opening)
        yield


@pytest.mark.long
def test_probes_and_scrapes_are_answered(make_cluster):
    (broker,) = make_cluster(1).brokers
    for kind, opening in OPENINGS.items():
        # The responses cost CPU time, so fewer clients ask for them.
        with crowd(broker.http_port, opening, 300 if kind == "unread responses" else CONNECTIONS):
            statuses = [broker.get(path, PROBE_TIMEOUT)[0] for path in ("/livez", "/readyz", "/metrics")]
            assert statuses == [200] * 3, kind
            assert len(os.listdir(f"/proc/{broker.pid}/fd")) < 400, kind


def test_a_connect_worker_answers_its_probe(make_cluster, tmp_path):
    worker = Worker(tmp_path / "worker", make_cluster(1).bootstrap).start()
    try:
        for opening in (b"", b"POST /connectors HTTP/1.1\r\n" + POST):
            with crowd(int(worker.url.rpartition(":")[2]), opening, 200):
                assert urllib.request.urlopen(f"{worker.url}/health", timeout=PROBE_TIMEOUT).status == 200
    finally:
        worker.kill()
