"""Runs a program with a wrong wall clock. It needs Debian's libfaketime."""

import math
import time
from pathlib import Path

#: The start of a command; `FAKETIME` or `FAKETIME_TIMESTAMP_FILE` follows. The `faketime` program is not used: it fails
#: if a killed process with the same id has left its semaphore behind.
FAKE_CLOCK = ("env", "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", "FAKETIME_DONT_FAKE_MONOTONIC=1")


def resumed_at(file: Path) -> dict[str, str]:
    """The environment of a program whose clock resumes where the file was last written."""
    offset = math.ceil(file.stat().st_mtime - time.time())
    return dict(setting.split("=", 1) for setting in FAKE_CLOCK[1:]) | {"FAKETIME": f"{offset:+}"}
