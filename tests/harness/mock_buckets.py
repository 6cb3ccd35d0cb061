"""Small imitations of S3, Google Cloud Storage, Azure Blob Storage and an HTTP proxy, on the loopback interface.

They enforce what a bucket's owner can require. They check which credentials a request carries, but not its signature.
"""

import base64
import hashlib
import json
import re
import select
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape

from .certificates import openssl
from .object_store import BUCKET, KEY_ID, SECRET
from .processes import free_ports

PREFIX = "cluster/"
MODIFIED = "Thu, 01 Jan 2026 00:00:00 GMT"


@dataclass
class Request:
    method: str
    key: str
    query: dict[str, str]
    headers: Message
    body: bytes


@dataclass
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


def error(status: int, code: str) -> Response:
    return Response(status, f"<Error><Code>{code}</Code></Error>".encode())


def store_settings(values: dict[str, str]) -> dict[str, str]:
    return {f"vltava.remote.storage.{name}": value for name, value in values.items()}


class Server:
    """Serves while it is used as a context manager."""

    def __init__(self) -> None:
        respond = self.respond

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def handle(self) -> None:
                with suppress(OSError):
                    super().handle()

            def serve(self) -> None:
                respond(self)

            def log_message(self, format: str, *args: object) -> None:
                pass

            do_GET = do_PUT = do_POST = do_DELETE = do_CONNECT = serve

        (self.port,) = free_ports(1)
        self.http = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)

    def __enter__(self) -> Self:
        threading.Thread(target=self.http.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.http.shutdown()
        self.http.server_close()

    def respond(self, handler: BaseHTTPRequestHandler) -> None:
        raise NotImplementedError


class MockBucket(Server):
    """The bucket `BUCKET`. `settings` are the broker settings that select it, and `secrets` must stay out of logs."""

    missing = "NoSuchKey"

    def __init__(self, scheme: str, credentials: dict[str, str], secrets: list[str]) -> None:
        super().__init__()
        self.content: dict[str, bytes] = {}
        self.is_locked: Callable[[str], bool] = lambda _: False
        self.secrets = secrets
        location = {"url": f"{scheme}://{BUCKET}/{PREFIX}", "endpoint": f"http://127.0.0.1:{self.port}"}
        self.settings = {"remote.log.storage.system.enable": "true", **store_settings(location | credentials)}

    def objects(self) -> list[str]:
        return sorted(key.removeprefix(PREFIX) for key in self.content.copy())

    def respond(self, handler: BaseHTTPRequestHandler) -> None:
        url = urlsplit(handler.path)
        bucket, _, key = unquote(url.path)[1:].partition("/")
        assert bucket == BUCKET
        body = handler.rfile.read(int(handler.headers.get("content-length", 0)))
        request = Request(handler.command, key, dict(parse_qsl(url.query, True)), handler.headers, body)
        response = self.refusal(request) or self.execute(request)
        handler.send_response(response.status)
        common = {"etag": '"1"', "last-modified": MODIFIED, "content-length": str(len(response.body))}
        for header in (common | response.headers).items():
            handler.send_header(*header)
        handler.end_headers()
        handler.wfile.write(response.body)

    def execute(self, request: Request) -> Response:
        match request.method:
            case "PUT":
                self.content[request.key] = request.body
                return Response(200)
            case "DELETE":
                return self.delete(request.key)
            case "POST":
                return self.delete_many(request)
            case _ if request.key:
                return self.get(request)
        prefix = request.query.get("prefix", "")
        names = {re.sub("/.*", "/", key[len(prefix):]) for key in self.content.copy() if key.startswith(prefix)}
        keys = sorted(escape(prefix + name) for name in names)
        objects, directories = ([key for key in keys if key.endswith("/") == side] for side in (False, True))
        return Response(200, self.listing(objects, directories).encode())

    def get(self, request: Request) -> Response:
        if (content := self.content.get(request.key)) is None:
            return error(404, self.missing)
        if "range" not in request.headers:
            return Response(200, content)
        first, last = map(int, re.findall(r"\d+", request.headers["range"]))
        return Response(206, content[first:last + 1], {"content-range": f"bytes {first}-{last}/{len(content)}"})

    def delete(self, key: str) -> Response:
        if self.is_locked(key):
            return error(403, "AccessDenied")
        return error(404, self.missing) if self.content.pop(key, None) is None else Response(204)

    def delete_many(self, request: Request) -> Response:
        return error(501, "NotImplemented")

    def listing(self, objects: list[str], directories: list[str]) -> str:
        details = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
        entries = [f"<Contents><Key>{key}</Key>{details}</Contents>" for key in objects]
        entries += [f"<CommonPrefixes><Prefix>{key}</Prefix></CommonPrefixes>" for key in directories]
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>"

    def refusal(self, request: Request) -> Response | None:
        raise NotImplementedError


class MockS3(MockBucket):
    """`policy` has the headers that a PUT needs. A `token` is required of every request, but is not in `settings`."""

    def __init__(self, policy: dict[str, str] | None = None, object_lock: bool = False, bulk_delete: bool = True,
                 token: str | None = None) -> None:
        secrets = [KEY_ID, SECRET, *filter(None, [token])]
        super().__init__("s3", {"access.key.id": KEY_ID, "secret.access.key": SECRET}, secrets)
        self.policy, self.object_lock, self.bulk_delete, self.token = policy or {}, object_lock, bulk_delete, token

    def refusal(self, request: Request) -> Response | None:
        headers = request.headers
        if f"Credential={KEY_ID}/" not in headers["authorization"] or headers["x-amz-security-token"] != self.token:
            return error(403, "InvalidAccessKeyId")
        if request.method != "PUT":
            is_misplaced = "x-amz-server-side-encryption" in headers
            return error(400, "InvalidArgument") if is_misplaced else None
        if any(headers[name] != value for name, value in self.policy.items()):
            return error(403, "AccessDenied")
        checksum = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
        if self.object_lock and headers["x-amz-checksum-sha256"] != checksum:
            return error(400, "InvalidRequest")
        return None

    def delete_many(self, request: Request) -> Response:
        if not self.bulk_delete:
            return super().delete_many(request)
        results = [
            f"<Error><Key>{key}</Key><Code>AccessDenied</Code><Message>The object is locked</Message></Error>"
            if self.delete(key).status == 403 else f"<Deleted><Key>{key}</Key></Deleted>"
            for key in re.findall("<Key>(.*?)</Key>", request.body.decode())
        ]
        return Response(200, f"<DeleteResult>{''.join(results)}</DeleteResult>".encode())


class MockGcs(MockBucket):
    """A client signs its own token with a service account's key, so it needs no other server."""

    ACCOUNT = "broker@project.test"

    def __init__(self) -> None:
        pem = openssl("genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048")
        key = json.dumps({"private_key": pem, "private_key_id": "1", "client_email": self.ACCOUNT})
        # A properties file would interpret the backslashes.
        super().__init__("gs", {"gcs.service.account.key": key.replace("\\", "\\\\")}, [pem.splitlines()[2]])

    def refusal(self, request: Request) -> Response | None:
        claims = json.loads(base64.urlsafe_b64decode(request.headers["authorization"].split(".")[1] + "=="))
        return None if claims["iss"] == self.ACCOUNT else error(401, "AuthenticationRequired")


class MockAzure(MockBucket):
    ACCOUNT, SIGNATURE = "company", "test-signature"
    missing = "BlobNotFound"

    def __init__(self, sas: bool = False) -> None:
        key = base64.b64encode(SECRET.encode()).decode()
        secret = {"azure.sas.token": f"?sv=2024-11-04&sig={self.SIGNATURE}"} if sas else {"azure.account.key": key}
        super().__init__("az", {"azure.account.name": self.ACCOUNT, **secret}, [key, self.SIGNATURE])

    def refusal(self, request: Request) -> Response | None:
        has_key = request.headers.get("authorization", "").startswith(f"SharedKey {self.ACCOUNT}:")
        return None if has_key or request.query.get("sig") == self.SIGNATURE else error(403, "AuthenticationFailed")

    def delete_many(self, request: Request) -> Response:
        keys = re.findall(rf"^DELETE /{BUCKET}/([^? ]+)", request.body.decode(), re.MULTILINE)
        statuses = [{204: "202 Accepted", 403: "409 Immutable", 404: "404 Missing"}[self.delete(unquote(key)).status]
                    for key in keys]
        parts = [f"--part\r\nContent-ID: {index}\r\n\r\nHTTP/1.1 {status}\r\n\r\n"
                 for index, status in enumerate(statuses)]
        body = "".join([*parts, "--part--\r\n"]).encode()
        return Response(202, body, {"content-type": "multipart/mixed; boundary=part"})

    def listing(self, objects: list[str], directories: list[str]) -> str:
        details = f"<Last-Modified>{MODIFIED}</Last-Modified><Content-Length>1</Content-Length><Content-Type/>"
        entries = [f"<Blob><Name>{key}</Name><Properties>{details}</Properties></Blob>" for key in objects]
        entries += [f"<BlobPrefix><Name>{key}</Name></BlobPrefix>" for key in directories]
        return f"<EnumerationResults><Blobs>{''.join(entries)}</Blobs></EnumerationResults>"


class MockProxy(Server):
    """Needs a `login` of the form USER:PASSWORD. Every tunnel leads to one loopback port, whatever its target is."""

    def __init__(self, port: int, login: str) -> None:
        super().__init__()
        self.upstream, self.authorization = port, f"Basic {base64.b64encode(login.encode()).decode()}"
        self.targets: list[str] = []

    def respond(self, handler: BaseHTTPRequestHandler) -> None:
        self.targets.append(handler.path)
        is_allowed = handler.command == "CONNECT" and handler.headers["proxy-authorization"] == self.authorization
        handler.send_response(200 if is_allowed else 407)
        handler.end_headers()
        handler.close_connection = True
        if is_allowed:
            with socket.create_connection(("127.0.0.1", self.upstream)) as server:
                client = handler.connection
                while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                    (server if source is client else client).sendall(data)
