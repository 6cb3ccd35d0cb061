"""Runs a program with a wrong wall clock. It needs Debian's libfaketime."""

#: The start of a command; `FAKETIME` or `FAKETIME_TIMESTAMP_FILE` follows. The `faketime` program is not used: it fails
#: if a killed process with the same id has left its semaphore behind.
FAKE_CLOCK = ("env", "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", "FAKETIME_DONT_FAKE_MONOTONIC=1")
