"""A PostgreSQL server of the tests' own, on loopback, with a password and TLS."""

import copy
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from harness.connect import TIMEOUT
from harness.processes import free_ports, wait_for

PASSWORD = "open&sesame"


class Database:
    def __init__(self, programs: Path | None = None) -> None:
        """`programs` is the directory of a server other than Debian's."""
        installed = sorted(Path("/usr/lib/postgresql").glob("*/bin"))
        assert installed, "PostgreSQL is needed (on Debian: apt-get install postgresql)"
        self.bin = programs or installed[-1]
        self.port = free_ports(1)[0]
        self.name = "postgres"
        self.url = f"jdbc:postgresql://localhost:{self.port}/postgres"
        self.process: subprocess.Popen[bytes] | None = None
        # The server refuses to run as root, and its user cannot enter pytest's directories.
        self.directory = Path(tempfile.mkdtemp(prefix="vltava-postgres-"))
        self.prefix = ["setpriv", "--pdeathsig", "QUIT"]
        if os.geteuid() == 0:
            shutil.chown(self.directory, "postgres")
            self.prefix += ["--reuid=postgres", "--regid=postgres", "--clear-groups"]
        (self.directory / "password").write_text(PASSWORD)
        (self.directory / "password").chmod(0o644)
        self.run(
            str(self.bin / "initdb"),
            "data",
            "--no-sync",
            "--encoding=UTF8",
            "--locale=C",
            "--username=connect",
            "--pwfile=password",
            "--auth=scram-sha-256",
        )
        self.certificate = self.make_certificate("data/server")

    def run(self, *command: str) -> None:
        done = subprocess.run([*self.prefix, *command], cwd=self.directory, capture_output=True, check=False)
        assert done.returncode == 0, done

    def make_certificate(self, name: str) -> Path:
        self.run(
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-nodes",
            "-subj",
            "/CN=localhost",
            "-addext",
            "subjectAltName=DNS:localhost",
            "-addext",
            "basicConstraints=CA:FALSE",
            "-keyout",
            f"{name}.key",
            "-out",
            f"{name}.crt",
        )
        return self.directory / f"{name}.crt"

    def start(self) -> None:
        # A time zone and a date style that the connectors must not depend on.
        settings = [
            "listen_addresses=127.0.0.1",
            f"port={self.port}",
            "unix_socket_directories=",
            "ssl=on",
            "fsync=off",
            "wal_level=logical",
            # All tests share the server, and leave their slots.
            "max_replication_slots=512",
            "max_wal_senders=64",
            "timezone=America/New_York",
            "datestyle=German",
        ]
        with (self.directory / "log").open("ab") as log:
            command = [*self.prefix, str(self.bin / "postgres"), "-D", "data", *(f"--{each}" for each in settings)]
            self.process = subprocess.Popen(command, cwd=self.directory, stdout=log, stderr=log)
        wait_for("the database to start", lambda: self.psql("SELECT 1").returncode == 0, TIMEOUT, interval=0.2)

    def crash(self) -> None:
        """An immediate shutdown: connections break, and the next start recovers from the log."""
        if self.process is not None:
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait(TIMEOUT)

    def shut_down(self) -> None:
        """A fast shutdown, which waits for the replication connections."""
        assert self.process is not None
        self.process.send_signal(signal.SIGINT)
        self.process.wait(30)

    def back_up(self) -> None:
        """Copies the files of the stopped server, with its slots."""
        self.shut_down()
        self.run("sh", "-c", "rm -rf backup && cp -a data backup")
        self.start()

    def restore(self, is_promoted: bool = False) -> None:
        """Returns to the backup. If `is_promoted`, that is a standby which takes over on a new timeline."""
        self.crash()
        self.run("sh", "-c", "rm -rf data && cp -a backup data" + " && touch data/standby.signal" * is_promoted)
        self.start()
        if is_promoted:
            self.sql("SELECT pg_promote()")

    def destroy(self) -> None:
        self.crash()
        shutil.rmtree(self.directory)

    def create(self, name: str, options: str = "") -> "Database":
        """A new database on this server, for running statements."""
        self.sql(f'CREATE DATABASE "{name}" {options}')
        other = copy.copy(self)
        other.name, other.url = name, self.url.removesuffix(self.name) + name
        return other

    def session(self) -> subprocess.Popen[str]:
        """A `psql` that runs what is written to it."""
        command = [
            str(self.bin / "psql"),
            "-XAtq",
            "-v",
            "ON_ERROR_STOP=1",
            "-h",
            "127.0.0.1",
            "-p",
            str(self.port),
            "-U",
            "connect",
            self.name,
        ]
        environment = {"PGPASSWORD": PASSWORD, "PGTZ": "UTC", "PGDATESTYLE": "ISO", "PGCLIENTENCODING": "UTF8"}
        pipe = subprocess.PIPE
        return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, env=environment, encoding="utf-8")

    def psql(self, text: str) -> subprocess.CompletedProcess[str]:
        with self.session() as session:
            output, errors = session.communicate(text)
        return subprocess.CompletedProcess(session.args, session.returncode, output, errors)

    def sql(self, text: str) -> str:
        done = self.psql(text)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    @property
    def login(self) -> dict[str, str]:
        return {"connection.url": self.url, "connection.user": "connect", "connection.password": PASSWORD}
