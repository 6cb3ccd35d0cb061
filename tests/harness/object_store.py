"""Object stores for tiered storage: SeaweedFS on the loopback interface with static keys, and a directory."""

import hashlib
import hmac
import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from .processes import free_ports, wait_for

BUCKET, KEY_ID, SECRET = "history", "test-key-id", "test-secret-key"


def weed() -> Path:
    """SeaweedFS's program: WEED, or the one that xtask installed."""
    target = Path(__file__).resolve().parents[2] / os.environ.get("CARGO_TARGET_DIR", "target")
    path = Path(os.environ.get("WEED", target / "clients/seaweedfs/bin/weed"))
    assert path.exists(), f"{path} is missing: run `cargo xtask test tiered`, or set WEED to SeaweedFS's program"
    return path


class S3Server:
    """One SeaweedFS process with the bucket `BUCKET`."""

    process: subprocess.Popen[bytes]

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        flags = [f"-{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        self.ports = dict(zip(flags, free_ports(len(flags)), strict=True))
        self.port = self.ports["-s3.port"]
        self.endpoint = f"http://127.0.0.1:{self.port}"

    def start(self) -> "S3Server":
        return self.launch().wait_ready()

    def launch(self) -> "S3Server":
        """Returns at once. Call on the main thread only: the process ends with its parent."""
        self.directory.mkdir(parents=True, exist_ok=True)
        identity = {"name": "test", "credentials": [{"accessKey": KEY_ID, "secretKey": SECRET}], "actions": ["Admin"]}
        (self.directory / "keys.json").write_text(json.dumps({"identities": [identity]}))
        # Without the two addresses, it would listen on the machine's outside address.
        command = ["setpriv", "--pdeathsig", "KILL", str(weed()), "server", "-dir=.", "-ip=127.0.0.1",
                   "-ip.bind=127.0.0.1", "-master.telemetry=false", "-master.volumeSizeLimitMB=8000", "-volume.max=64",
                   "-master.peers=none", "-volume.minFreeSpace=100MiB", "-s3", "-s3.port.iceberg=0",
                   "-s3.config=keys.json", *(f"{flag}={port}" for flag, port in self.ports.items())]
        with (self.directory / "weed.log").open("ab") as log:
            self.process = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL,
                                            stdout=log, stderr=log)
        return self

    def wait_ready(self) -> "S3Server":
        """A new master holds back writes for 15 seconds, though the first one may pass."""
        def is_ready() -> bool:
            assert self.process.poll() is None, (self.directory / "weed.log").read_text()[-2000:]
            has_bucket = self.request("PUT", "")[0] in (200, 409)
            return has_bucket and all(self.request("PUT", "ready", b"x")[0] == 200 for _ in range(3))

        wait_for("SeaweedFS", is_ready, 120, 0.2)
        return self

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        for flag, port in self.ports.items():
            Path(f"/tmp/seaweedfs{flag.replace('.port', '').replace('.', '-')}-{port}.sock").unlink(missing_ok=True)

    @contextmanager
    def hung(self) -> Iterator[None]:
        """Connections are accepted, but get no response."""
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def request(self, method: str, key: str, body: bytes = b"",
                query: dict[str, str] | None = None) -> tuple[int, bytes]:
        path = quote(f"/{BUCKET}/{key}".rstrip("/"))
        arguments = urlencode(sorted((query or {}).items()), quote_via=quote)
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(method, f"{path}?{arguments}", body, self.signed_headers(method, path, arguments))
            response = connection.getresponse()
            return response.status, response.read()

    def signed_headers(self, method: str, path: str, arguments: str = "") -> dict[str, str]:
        """AWS Signature Version 4."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now}
        scope, names = f"{now[:8]}/us-east-1/s3/aws4_request", ";".join(headers)
        lines = [method, path, arguments, *map(":".join, headers.items()), "", names, "UNSIGNED-PAYLOAD"]
        digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
        signature = f"AWS4{SECRET}".encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}"]:
            signature = hmac.digest(signature, part.encode(), "sha256")
        fields = f"Credential={KEY_ID}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
        return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}


class S3Store:
    """A prefix of the server's bucket. `settings` are the broker settings that select it."""

    def __init__(self, server: S3Server, prefix: str) -> None:
        self.server, self.prefix = server, f"{prefix}/"
        self.settings = {
            "remote.log.storage.system.enable": "true",
            "vltava.remote.storage.url": f"s3://{BUCKET}/{quote(prefix)}",
            "vltava.remote.storage.endpoint": server.endpoint,
            "vltava.remote.storage.access.key.id": KEY_ID,
            "vltava.remote.storage.secret.access.key": SECRET,
        }

    def objects(self) -> list[str]:
        """All keys, sorted and relative to the prefix."""
        keys, query = [], {"list-type": "2", "prefix": self.prefix}
        while True:
            page = ElementTree.fromstring(successful(*self.server.request("GET", "", query=query)))
            keys += [str(key.text).removeprefix(self.prefix) for key in page.findall("{*}Contents/{*}Key")]
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")
            if page.findtext("{*}IsTruncated") != "true":
                return sorted(keys)

    def get(self, key: str) -> bytes:
        return successful(*self.server.request("GET", self.prefix + key))

    def put(self, key: str, content: bytes) -> None:
        successful(*self.server.request("PUT", self.prefix + key, content))

    def delete(self, key: str) -> None:
        successful(*self.server.request("DELETE", self.prefix + key))


class FileStore:
    """A directory, with the interface of `S3Store`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.settings = {"remote.log.storage.system.enable": "true", "vltava.remote.storage.url": directory.as_uri()}

    def objects(self) -> list[str]:
        paths = [Path(parent, name) for parent, _, names in os.walk(self.directory) for name in names]
        return sorted(str(path.relative_to(self.directory)) for path in paths if not path.name.startswith("."))

    def get(self, key: str) -> bytes:
        return (self.directory / key).read_bytes()

    def put(self, key: str, content: bytes) -> None:
        (self.directory / key).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / key).write_bytes(content)

    def delete(self, key: str) -> None:
        (self.directory / key).unlink()


def successful(status: int, body: bytes) -> bytes:
    assert status < 300, (status, body)
    return body
