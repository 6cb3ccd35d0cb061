"""Random schemas that differ from each other in a few decisions, and the registry's verdicts on them."""

import random
from collections.abc import Sequence
from typing import TypeVar

from schemas.rest import Refused, Registry

T = TypeVar("T")


class Choices:
    """Each decision depends on the seed and on its place. A variant other than 0 takes some of them differently."""

    def __init__(self, seed: int, variant: int, rate: float) -> None:
        self.seed, self.variant, self.rate = seed, variant, rate

    def __call__(self, place: str, options: Sequence[T]) -> T:
        changed = random.Random(f"{self.seed} {self.variant} {place}")
        is_changed = self.variant and changed.random() < self.rate
        return (changed if is_changed else random.Random(f"{self.seed} {place}")).choice(options)


def verdict(registry: Registry, subject: str, kind: str, text: str) -> str:
    """Whether this schema reads the records of the subject's latest version."""
    try:
        answer = registry.call("POST", f"/compatibility/subjects/{subject}/versions/latest",
                               {"schemaType": kind, "schema": text})
    except Refused as refused:
        assert refused.code == 42201, refused
        return "INVALID"
    return "COMPATIBLE" if answer["is_compatible"] else "INCOMPATIBLE"
