"""The protocols between nodes, as far as tests speak them, and a view of the controller listeners' traffic."""

import re
import socket
import struct
import threading
from contextlib import suppress
from pathlib import Path

from . import wire
from .processes import Broker, Cluster, free_ports
from .secure import Access, listener_port

ROOT = Path(__file__).resolve().parents[2]
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA_PLANE = b"VLTAVA-D"
PLANES = (b"", DATA_PLANE)
DATA, HEADERS, SETTINGS = 0, 1, 4
END_STREAM, END_HEADERS = 1, 4


def services() -> list[str]:
    """The path of each service's first method, from the definitions, so that none can be missed."""
    paths = []
    for file in ROOT.glob("proto/**/*.proto"):
        text = file.read_text()
        (package,) = re.findall(r"^package ([\w.]+);", text, re.MULTILINE)
        found = re.findall(r"^service (\w+) \{.*?rpc (\w+)", text, re.MULTILINE | re.DOTALL)
        paths += [f"/{package}.{service}/{method}" for service, method in found]
    # It is served only during an import, whose tests cover it.
    paths.remove("/vltava.import.Import/Announce")
    assert len(paths) >= 6
    return paths


def frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload


def call(connection: wire.Connection, plane: bytes, path: str) -> bytes | None:
    """Calls a method with an empty message. Returns the response's header block, or None if HTTP/2 is not served."""
    fields = {":method": "POST", ":scheme": "http", ":authority": "node", ":path": path,
              "content-type": "application/grpc", "te": "trailers"}
    block = b"".join(bytes([0, len(name)]) + name.encode() + bytes([len(value)]) + value.encode()
                     for name, value in fields.items())
    request = frame(SETTINGS, 0, 0, b"") + frame(HEADERS, END_HEADERS, 1, block) + frame(DATA, END_STREAM, 1, bytes(5))
    with connection:
        try:
            connection.socket.sendall(plane + PREFACE + request)
            head = connection.read_exactly(9)
        except (wire.ConnectionClosed, OSError) as error:
            assert not isinstance(error, TimeoutError), "a refused connection stays open"
            return None
        while True:
            payload = connection.read_exactly(int.from_bytes(head[:3], "big"))
            if head[3] == HEADERS:
                return payload
            head = connection.read_exactly(9)


def message(kind: bytes, payload: bytes) -> bytes:
    """A message of the handshake between nodes."""
    return kind + struct.pack(">I", len(payload)) + payload


def reply(node: Broker, access: Access, path: str) -> bytes | None:
    """How the data plane of a controller listener without authentication answers. The block's date is cut off."""
    block = call(access.open(listener_port(node, "CONTROLLER")), DATA_PLANE, path)
    return block and block[:60]


def serves_records(node: Broker, access: Access) -> bool:
    """A listener that serves no records gives the same refusal for every service."""
    return reply(node, access, "/vltava.replica.Replica/Follow") != reply(node, access, "/vltava.backup.Backup/Step")


class Wiretap:
    """Relays and keeps the traffic of the controller listeners. Create it before the cluster starts."""

    def __init__(self, cluster: Cluster) -> None:
        self.streams: list[bytearray] = []
        self.listeners: list[socket.socket] = []
        voters = [node for node in cluster.nodes if "CONTROLLER://" in node.settings["listeners"]]
        addresses = []
        for node, port in zip(voters, free_ports(len(voters)), strict=True):
            listener = socket.create_server(("127.0.0.1", port))
            self.listeners.append(listener)
            target = listener_port(node, "CONTROLLER")
            threading.Thread(target=self._relay, args=(listener, target), daemon=True).start()
            addresses.append(f"{node.node_id}@127.0.0.1:{port}")
        for node in cluster.nodes:
            node.settings["controller.quorum.voters"] = ",".join(addresses)

    def count(self, text: bytes) -> int:
        return sum(stream.count(text) for stream in self.streams)

    def close(self) -> None:
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()

    def _relay(self, listener: socket.socket, port: int) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._connect, args=(listener.accept()[0], port), daemon=True).start()

    def _connect(self, near: socket.socket, port: int) -> None:
        with near, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
            back = threading.Thread(target=self._copy, args=(far, near), daemon=True)
            back.start()
            self._copy(near, far)
            back.join()

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        stream = bytearray()
        self.streams.append(stream)
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                stream += data
                target.sendall(data)
        for end in (source, target):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
