"""A broker without a controller listener serves clients and other nodes on one port."""

import struct
import time

import pytest

from harness import wire


@pytest.mark.long
def test_a_client_may_stay_silent_before_or_within_its_first_request(make_cluster):
    [broker] = make_cluster(1, separate_controller=True).brokers
    request = struct.pack(">ihhih", 10, wire.API_VERSIONS, 0, 1, -1)
    with broker.connect() as silent, broker.connect() as hesitant:
        hesitant.socket.sendall(request[:6])
        # Other nodes must identify themselves within ten seconds.
        time.sleep(11)
        hesitant.socket.sendall(request[6:])
        assert hesitant.receive().int16() == 0
        assert wire.PRODUCE in wire.api_versions(silent)
