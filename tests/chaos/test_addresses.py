"""Wildcard listeners and slow name lookups, in network namespaces."""

import socket
import struct
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from socketserver import BaseRequestHandler, ThreadingUDPServer
from time import sleep

import pytest

from chaos.network import Network
from harness import wire
from harness.processes import REPLICATED, Cluster, Home, wait_for

DNS_DELAY_SECONDS = 2.5


@pytest.mark.parametrize("wildcard", ["", "0.0.0.0", "[::]"])
def test_a_wildcard_listener_accepts_both_address_families(tmp_path, wildcard):
    with Network(1) as network, ExitStack() as cleanup:
        cluster = Cluster(tmp_path, 1, homes=[network.home(1)])
        cleanup.callback(cluster.destroy)
        [broker] = cluster.brokers
        broker.settings["advertised.listeners"] = broker.settings["listeners"]
        for name in ("listeners", "vltava.http.listener"):
            broker.settings[name] = broker.settings[name].replace(broker.home.host, wildcard)
        cluster.start()
        controller_port = int(broker.settings["listeners"].rpartition(":")[2])
        ports = (broker.port, controller_port, broker.http_port)
        addresses = [(host, port) for host in ("127.0.0.1", "::1") for port in ports]
        connect = f"import socket; [socket.create_connection(address) for address in {addresses}]"
        subprocess.run([*broker.home.enter, sys.executable, "-c", connect], check=True)


class SlowDns(BaseRequestHandler):
    """Resolves `10-1-2-3.test` to 10.1.2.3, late."""

    def handle(self):
        query, server = self.request
        question = query[12:query.index(0, 12) + 5]
        answer = b""
        if question.endswith(b"\x04test\0\0\x01\0\x01"):
            address = socket.inet_aton(question[1:1 + question[0]].decode().replace("-", "."))
            answer = struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + address
        sleep(DNS_DELAY_SECONDS)
        header = query[:2] + struct.pack(">HHHHH", 0x8180, 1, bool(answer), 0, 0)
        # The test may have closed the socket meanwhile.
        with suppress(OSError):
            server.sendto(header + question + answer, self.client_address)


def test_a_cluster_forms_and_replicates_when_dns_is_slow(tmp_path):
    with Network(3) as network, ExitStack() as cleanup:
        name_server = network.address(network.CLIENTS)
        dns = cleanup.enter_context(ThreadingUDPServer((name_server, 53), SlowDns))
        threading.Thread(target=dns.serve_forever).start()
        cleanup.callback(dns.shutdown)
        resolver = tmp_path / "resolv.conf"
        resolver.write_text(f"nameserver {name_server}\n")
        with_resolver = ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', resolver)
        homes = [Home(home.host, home.enter + with_resolver) for home in map(network.home, network.nodes)]
        cluster = Cluster(tmp_path, homes=homes, **REPLICATED)
        cleanup.callback(cluster.destroy)
        for settings in (broker.settings for broker in cluster.brokers):
            settings["advertised.listeners"] = settings["listeners"]
            for name in ("advertised.listeners", "controller.quorum.voters"):
                for home in homes:
                    settings[name] = settings[name].replace(home.host, home.host.replace(".", "-") + ".test")
        cluster.start()
        cluster.ask(lambda connection: wire.metadata(connection, ["t"], create=True))
        with cluster.leader("t").connect(30) as connection:
            batch = wire.record_batch([b"replicated"])
            wait_for("a replicated write", lambda: wire.produce(connection, "t", 0, batch)[0] == "NONE")
