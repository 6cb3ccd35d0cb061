"""A disagreement between Kafka and Vltava, and the pattern that declares one intended."""

import re
from dataclasses import dataclass


@dataclass(frozen=True)
class Mismatch:
    """One value on which the two disagree."""

    #: An API's name, or "setting".
    subject: str
    #: The input: "v7 Topics.Name=empty", or "log.retention.hours=0".
    case: str
    #: What was observed: a response field such as "Topics.ErrorCode", or "starts".
    path: str
    kafka: object
    vltava: object

    def __str__(self) -> str:
        return f"{self.subject} {self.case}: {self.path}: Kafka {self.kafka!r:.300}, Vltava {self.vltava!r:.300}"


@dataclass(frozen=True, kw_only=True)
class Intended:
    """Regular expressions that must each match the whole `str()` of the mismatch's field of the same name."""

    reason: str
    subject: str
    case: str = ".*"
    path: str = ".*"
    kafka: str = ".*"
    vltava: str = ".*"

    def covers(self, mismatch: Mismatch) -> bool:
        return all(
            re.fullmatch(getattr(self, name), str(getattr(mismatch, name)), re.DOTALL)
            for name in ("subject", "path", "case", "kafka", "vltava")
        )
