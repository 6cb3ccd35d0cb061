"""The suite's options, and its mount namespace."""

import ctypes
import os
import subprocess

import pytest

CLONE_NEWNS = 0x20000


def pytest_addoption(parser):
    parser.addoption("--cuts", type=int, default=5, help="the number of power cuts in each test")


@pytest.fixture(scope="session", autouse=True)
def private_mounts():
    """The mounts end with this process. No other namespace gets a copy, which would outlast a power cut."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS) != 0:
        pytest.fail(f"cannot create a mount namespace ({os.strerror(ctypes.get_errno())}): run this suite as root")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
