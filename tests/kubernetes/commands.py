"""kubectl, other commands, HTTP requests, and waiting for their effects."""

import json
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

#: Seconds for any one step. It is long because the machine may be busy.
TIMEOUT = 300
T = TypeVar("T")


class CommandFailed(Exception):
    """The message has the command and its output."""


def run(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=2 * TIMEOUT)
    if done.returncode != 0:
        raise CommandFailed(f"{' '.join(map(str, command))}\n{done.stdout}{done.stderr}")
    return done.stdout


def kubectl(*arguments: str | Path, stdin: str = "") -> str:
    return run("kubectl", *arguments, stdin=stdin)


def get(*arguments: str) -> Any:
    return json.loads(kubectl("get", *arguments, "--output", "json"))


def apply(*resources: dict[str, Any]) -> str:
    return kubectl("apply", "--filename=-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": resources}))


def http(url: str, body: object = None, **headers: str) -> tuple[int, str]:
    """The status and text of a GET, or of a POST if there is a body."""
    data = None if body is None else json.dumps(body).encode()
    named = {"content-type": "application/json", **{name.replace("_", "-"): value for name, value in headers.items()}}
    try:
        with urllib.request.urlopen(urllib.request.Request(url, data, named), timeout=2 * TIMEOUT) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def wait_for(what: str, condition: Callable[[], T | None]) -> T:
    """Returns the first true result. A command that fails counts as a false one."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        failure = None
        try:
            if result := condition():
                return result
        except CommandFailed as error:
            failure = error
        if deadline < time.monotonic():
            raise TimeoutError(f"waited {TIMEOUT} s for {what}") from failure
        time.sleep(1)
