"""The console on its own HTTPS listener."""

import http.client
import json
import ssl
import subprocess

from harness import secure
from harness.processes import binary, free_ports, wait_for
from harness.secure import SecureCluster

LOGIN = json.dumps({"mechanism": "PLAIN", "user": "alice", "password": secure.password("alice")})


def log_in(connection: http.client.HTTPConnection, scheme: str) -> tuple[int, str]:
    headers = {"Content-Type": "application/json", "Origin": f"{scheme}://localhost:{connection.port}"}
    try:
        connection.request("POST", "/api/login", LOGIN, headers)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def test_logins_need_https_and_probes_do_not(tmp_path, nodes, authority):
    [port] = free_ports(1)
    store = tmp_path / "console.pem"
    store.write_bytes(authority.issue("console").key_store().read_bytes())
    cluster = SecureCluster(tmp_path, vltava_console_https_listener=f"127.0.0.1:{port}",
                            listener_name_console_ssl_keystore_location=str(store))
    nodes += cluster.nodes
    node = cluster.start().brokers[0]
    context = ssl.create_default_context(cafile=authority.certificate)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    https = http.client.HTTPSConnection("localhost", port, timeout=60, context=context)

    status, body = log_in(https, "https")
    assert status == 200 and "token" in body, body
    assert log_in(https, "http")[0] == 403
    refusal = (403, f"the console is served only over HTTPS, on port {port}\n")
    assert node.get("/", 30) == refusal
    assert log_in(http.client.HTTPConnection("localhost", node.http_port, timeout=60), "http") == refusal

    assert 'listener="CONSOLE",store="keystore",subject="CN=console"' in node.get("/metrics", 30)[1]
    health = [binary(), "health", "--live", "--address", f"127.0.0.1:{node.http_port}"]
    subprocess.run(health, check=True, timeout=60)
    assert "has no effect" not in node.log_text()

    renewed = authority.issue("renewed-console")
    store.write_bytes(renewed.key_store().read_bytes())
    expected = renewed.certificate.read_text()
    wait_for("the renewed certificate", lambda: ssl.get_server_certificate(("127.0.0.1", port)) == expected)
