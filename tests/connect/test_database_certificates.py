"""PostgreSQL servers with the certificates that its documentation's recipes make."""

import pytest
from database import Database

from harness.connect import TIMEOUT
from harness.processes import wait_for

NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


@pytest.mark.long
def test_a_version_1_certificate(make_worker, name):
    database = Database()
    try:
        for command in [
            f"req -x509 {NEW_KEY} -subj /CN=root -keyout root.key -out root.crt",
            f"req -x509 {NEW_KEY} -subj /CN=root -keyout other.key -out other.crt",
            f"req -new {NEW_KEY} -subj /CN=localhost -keyout data/server.key -out request",
            "x509 -req -in request -CA root.crt -CAkey root.key -set_serial 1 -out data/server.crt",
        ]:
            database.run("openssl", *command.split())
        database.start()
        database.sql(f"CREATE TABLE {name} AS SELECT 1 AS id")
        verified = f"{database.url}?sslmode=verify-full&sslrootcert={database.directory}"
        accepted = {"default": database.url, "signed": f"{verified}/root.crt", "listed": f"{verified}/data/server.crt"}
        refused = {"foreign": f"{verified}/other.crt", "host": accepted["signed"].replace("localhost", "127.0.0.1")}
        source = {"connector.class": "JdbcSource", **database.login, "table.whitelist": name, "mode": "bulk"}
        urls = accepted | refused
        worker = make_worker().start(*(source | {"name": case, "connection.url": url} for case, url in urls.items()))
        wait_for("the rows", lambda: all(worker.task(case)["records"] for case in accepted), TIMEOUT)
        for case in refused:
            assert "certificate" in worker.wait_for_failure(case)["trace"]
    finally:
        database.destroy()
