"""`deploy/packages/publish-npm` with the real npm, and a mock registry on loopback."""

import base64
import io
import json
import os
import subprocess
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

PACKAGES = Path(__file__).parents[2] / "deploy/packages"
PLATFORMS = ["darwin-arm64", "linux-x64"]


class Handler(BaseHTTPRequestHandler):
    """Serves the last upload as the only package."""

    def do_GET(self):
        self.respond(*((200, self.server.uploads[-1]) if self.server.uploads else (404, {})))

    def do_PUT(self):
        self.server.uploads.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.respond(200, {})

    def respond(self, status, body):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


@pytest.fixture
def registry():
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.uploads = []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def pack(directory, version, platform):
    path = directory / f"{platform}.tgz"
    manifest = (PACKAGES / "npm/package.json").read_text().replace("@VERSION@", version)
    with tarfile.open(path, "w:gz") as archive:
        for name, text in {"package.json": manifest, f"bin/{platform}/vltava": platform}.items():
            entry = tarfile.TarInfo(f"package/{name}")
            entry.size, entry.mode = len(text), 0o755
            archive.addfile(entry, io.BytesIO(text.encode()))
    return path


@pytest.mark.long
def test_the_workflow_passes_once_a_maintainer_has_published_the_first_version(registry, tmp_path):
    def publish(version, is_logged_in, code=0):
        address = f"//127.0.0.1:{registry.server_port}/"
        (tmp_path / ".npmrc").write_text(f"{address}:_authToken=mock" if is_logged_in else "")
        environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "npm_config_registry": f"http:{address}",
                       "npm_config_globalconfig": os.devnull, "npm_config_update_notifier": "false"}
        files = [pack(tmp_path, version, platform) for platform in PLATFORMS]
        done = subprocess.run([PACKAGES / "publish-npm", "https://example.com/vltava", *files], env=environment,
                              capture_output=True, text=True, check=False)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    # The workflow has no token while the package does not exist, because its OIDC exchange fails.
    assert "for its first version" in publish("1.0.0", is_logged_in=False, code=1)
    publish("1.0.0", is_logged_in=True)
    assert "published already" in publish("1.0.0", is_logged_in=False)
    publish("1.0.1", is_logged_in=True)

    assert [list(upload["versions"]) for upload in registry.uploads] == [["1.0.0"], ["1.0.1"]]
    first = registry.uploads[0]
    assert first["versions"]["1.0.0"]["repository"]["url"] == "git+https://example.com/vltava.git"
    [attachment] = first["_attachments"].values()
    with tarfile.open(fileobj=io.BytesIO(base64.b64decode(attachment["data"]))) as archive:
        assert all(archive.getmember(f"package/bin/{platform}/vltava").mode & 0o100 for platform in PLATFORMS)
