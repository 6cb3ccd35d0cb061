"""`make-secrets` finds a `vltava`, and keeps what an earlier release's script made."""

import os
import shutil
import subprocess
from pathlib import Path

from harness.certificates import Authority, openssl
from harness.processes import binary

MAKE_SECRETS = Path(__file__).resolve().parents[2] / "deploy/compose/make-secrets"
OLDER_VLTAVA = "#!/bin/sh\nexit 2\n"

#: Runs the image's command on this machine.
DOCKER = """#!/bin/sh
echo "$*" >> "$0.log"
[ "$1" = run ] || exit 0
while [ "$1" != vltava ]; do shift; done
shift
exec "$IMAGE_PROGRAM" "$@"
"""


def make_secrets(secrets, programs, code=0, **variables):
    environment = os.environ | {"PATH": f"{programs}:{os.environ['PATH']}", **variables}
    done = subprocess.run([MAKE_SECRETS, secrets], env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == code, done.stderr
    return done.stderr


def verify(broker, scratch):
    """Returns the subject of a broker's certificate."""
    openssl("pkcs12", "-in", broker / "keystore.p12", "-passin", f"file:{broker / 'keystore.password'}", "-nokeys",
            "-out", scratch / "broker.pem")
    openssl("verify", "-x509_strict", "-CAfile", broker / "ca.pem", "-verify_hostname", broker.name,
            scratch / "broker.pem")
    return openssl("x509", "-in", scratch / "broker.pem", "-noout", "-subject", "-nameopt", "RFC2253").strip()


def test_the_authority_and_the_passwords_of_release_0_1_5_are_kept(tmp_path):
    secrets = tmp_path / "secrets"
    (secrets / "broker-1").mkdir(parents=True)
    authority = Authority(tmp_path / "authority")
    shutil.copy(authority.key, secrets / "ca.key")
    shutil.copy(authority.certificate, secrets / "ca.pem")
    (secrets / "admin.password").write_text("0123abcd\n")
    (secrets / "broker-1/keystore.password").write_text("4567cdef\n")
    before = {path: path.read_bytes() for path in secrets.rglob("*") if path.is_file()}

    (tmp_path / "vltava").symlink_to(binary())
    make_secrets(secrets, tmp_path)
    assert {path: path.read_bytes() for path in before} == before
    assert verify(secrets / "broker-1", tmp_path) == "subject=CN=broker-1"
    assert 'user_admin="0123abcd";' in (secrets / "broker-3/jaas.conf").read_text()
    token = (secrets / "prometheus/metrics.token").read_text()
    make_secrets(secrets, tmp_path)
    assert [path.read_text() for path in secrets.glob("*/metrics.token")] == [token] * 4


def test_without_a_recent_vltava_the_image_writes_files_that_only_the_containers_can_read(tmp_path):
    for name, script in {"vltava": OLDER_VLTAVA, "docker": DOCKER}.items():
        (tmp_path / name).write_text(script)
        (tmp_path / name).chmod(0o755)
    secrets = tmp_path / "my secrets"
    assert "docker build" in make_secrets(secrets, tmp_path, code=1, IMAGE_PROGRAM=str(tmp_path / "vltava"))

    make_secrets(secrets, tmp_path, IMAGE_PROGRAM=str(binary()))
    assert f"--user {os.getuid()}:{os.getgid()} --volume {secrets}:{secrets}" in (tmp_path / "docker.log").read_text()
    assert verify(secrets / "broker-2", tmp_path) == "subject=CN=broker-2"
    assert [path.stat().st_mode & 0o777 for path in (secrets, secrets / "ca.key", secrets / "broker-2")] == [
        0o700, 0o600, 0o755]
    assert {path.stat().st_mode & 0o777 for path in secrets.glob("*/*")} == {0o644}
    assert (secrets / "prometheus").stat().st_mode & 0o777 == 0o755
