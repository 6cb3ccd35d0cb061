"""A worker whose task stops at a chosen row, and a model of a target."""

import json
from collections.abc import Callable, Mapping
from typing import Any

from changes import PLAIN_JSON, Change

from harness.connect import Worker

#: A row with a longer note stops the task.
LIMIT = 20_000
TOO_LONG = f"repeat('x', {LIMIT})"


def start(make_worker: Callable[[Mapping[str, object]], Worker], exactly_once: str) -> Worker:
    settings = {"exactly.once.source.support": exactly_once, "offset.flush.interval.ms": 50, **PLAIN_JSON}
    return make_worker({**settings, "producer.max.request.size": LIMIT}).start()


def apply(changes: list[Change], is_strict: bool, has_key: bool = True) -> list[dict[str, Any]]:
    """The rows that a sink would hold. If `is_strict`, no record may repeat or skip a version."""
    table: dict[str, list[dict[str, Any]]] = {}
    for change in changes:
        if change.value is None:
            continue
        operation, before, after = change.value["op"], change.value["before"], change.value["after"]
        if not has_key:
            if before:
                table[json.dumps(before)].pop()
            if after:
                table.setdefault(json.dumps(after), []).append(after)
            continue
        old = table.pop(json.dumps(change.key), [])
        if is_strict:
            assert (not old) == (operation in "rc"), change
            assert operation != "u" or after["version"] == old[0]["version"] + 1, change
        if after:
            table[json.dumps(change.key)] = [after]
    return sorted((row for copies in table.values() for row in copies), key=json.dumps)
