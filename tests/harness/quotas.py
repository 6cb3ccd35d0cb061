"""Sets client quotas with AlterClientQuotas, which the Python clients lack."""

import struct

from . import wire

ALTER_CLIENT_QUOTAS = 49


def set_quota(connection: wire.Connection, entity: dict[str, str | None], key: str, value: float | None) -> None:
    """`entity` maps `user` or `client-id` to a name, or to None for the default. A value of None removes the quota."""
    body = struct.pack(">ii", 1, len(entity))
    for kind, name in entity.items():
        body += wire.string(kind) + (struct.pack(">h", -1) if name is None else wire.string(name))
    body += struct.pack(">i", 1) + wire.string(key) + struct.pack(">d??", value or 0.0, value is None, False)
    reader = connection.call(ALTER_CLIENT_QUOTAS, 0, body)
    _throttle, _entries, error = struct.unpack(">iih", reader.take(10))
    assert error == 0, reader.take(len(reader.data) - reader.at)
