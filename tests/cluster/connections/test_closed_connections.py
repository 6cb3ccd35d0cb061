"""Whatever makes a broker keep closing a client's connections, the doctor names the client, its user, the reason and
the remedy. The one reason that no client can cause is a bug in the broker."""

import json
import re
import struct
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import NamedTuple

import pytest

from harness import sasl, wire
from harness.commands import vltava
from harness.processes import wait_for
from harness.secure import SecureCluster, password

FETCH = 1
QUICK = "too-large"


class Case(NamedTuple):
    #: What the client does after its login. It leaves the connection open.
    act: Callable[[wire.Connection], object]
    reason: str
    remedy: str
    settings: tuple[tuple[str, str], ...] = ()


def begin_frame(length: int, sent: int = 0) -> Callable[[wire.Connection], object]:
    return lambda connection: connection.socket.sendall(struct.pack(">i", length) + bytes(sent))


def write_without_acks(connection: wire.Connection) -> None:
    connection.send(wire.PRODUCE, 3, wire.produce_body("missing", 0, wire.record_batch([b"x"]), 0))


def outlive_the_session(connection: wire.Connection) -> None:
    time.sleep(1.1)
    sasl.is_served(connection)


CASES = {
    "too-old": Case(lambda it: it.send(FETCH, 3, b""), "version 3 of Fetch is not supported", "kafka_version"),
    "unsupported": Case(lambda it: it.send(FETCH, 99, b""), "version 99 of Fetch is not supported", "lower that"),
    "malformed": Case(begin_frame(-1), "frame length -1 is negative", "security.protocol"),
    "too-large": Case(begin_frame(200 << 20), "exceeds socket.request.max.bytes", "max.request.size"),
    "failed-write": Case(write_without_acks, "a write with acks=0 failed: UNKNOWN_TOPIC_OR_PARTITION", "acks=all"),
    "slow": Case(begin_frame(250_000, 40_000), "others wait for it", "whether it hangs",
                 (("queued_max_request_bytes", "1048576"),)),
    "session-expired": Case(outlive_the_session, "the SASL session expired", "re-authenticates",
                            (("listener_name_client_plain_connections_max_reauth_ms", "1000"),)),
    "replaced": Case(sasl.is_served, "a new one needs its slot", "limit of connections", (("max_connections", "16"),)),
}


@pytest.mark.parametrize("name", [QUICK, *(pytest.param(it, marks=pytest.mark.long) for it in CASES if it != QUICK)])
def test_the_doctor_names_client_user_reason_and_remedy(make_cluster, tmp_path, name):
    case = CASES[name]
    cluster = make_cluster(1, SecureCluster, protocol="SASL_PLAINTEXT", **dict(case.settings))
    admin = ("--command-config", cluster.access("admin").write(tmp_path / "admin"))

    def noted() -> list[dict[str, str]]:
        with suppress(ConnectionError, wire.ConnectionClosed):
            connection = connections.enter_context(wire.Connection(cluster.broker(1).port, client_id="shop"))
            wire.api_versions(connection)
            assert not sasl.log_in(connection, "PLAIN", "alice", password("alice")).error
            case.act(connection)
        if "client-connections-closed" not in cluster.broker(1).log_text():
            return []
        rows = json.loads(vltava(cluster, "doctor", "--output", "json", *admin, code=None) or "[]")
        return [row for row in rows if "connections closed" in row["problem"]]

    with ExitStack() as connections:
        (note,) = wait_for("the note", noted, 90, interval=0.3)
    who = 'client "shop" of user "alice" at 127.0.0.1'
    assert re.search(f"{who} keeps having its connections closed: .*{case.reason}", note["problem"]), note
    assert note["severity"] == "note" and case.remedy in note["fix"], note
