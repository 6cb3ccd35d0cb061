"""Tokens and key sets in the shapes that the usual identity providers issue, from a mock provider on loopback."""

import base64
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

import pytest
from test_sasl import Key, Server

from harness import sasl
from harness.certificates import EC, openssl
from harness.connect import write_properties
from harness.processes import binary, running

# Name: the token's header and claims, the key's members, and the listener's settings.
PROVIDERS = {
    "keycloak": (
        {"typ": "JWT"},
        {"aud": ["kafka", "account"], "sub": "0b6f", "typ": "Bearer", "azp": "app", "scope": "profile email",
         "preferred_username": "service-account-app", "realm_access": {"roles": ["offline_access"]}, "nbf": 0},
        {"alg": "RS256", "x5c": ["AA=="], "x5t": "AA", "x5t#S256": "AA"},
        {"expected.audience": "kafka", "sub.claim.name": "preferred_username"},
    ),
    "entra": (
        {"typ": "JWT", "x5t": "AA"},
        {"aud": "api://kafka", "sub": "6a1c", "roles": ["Kafka.Write"], "ver": "1.0", "appidacr": "1"},
        {"x5t": "AA", "x5c": ["AA=="], "issuer": "https://idp.example/{tenantid}", "cloud_instance_name": "example"},
        {"expected.audience": "api://kafka", "scope.claim.name": "roles"},
    ),
    "okta": (
        {"typ": "application/okta-internal-at+jwt"},
        {"ver": 1, "aud": "api://default", "sub": "0oa1", "cid": "0oa1", "scp": ["kafka"]},
        {"alg": "RS256", "status": "ACTIVE"},
        {"expected.audience": "api://other, api://default", "scope.claim.name": "scp"},
    ),
    "auth0": (
        {"typ": "at+jwt"},
        {"aud": "https://kafka.example/", "sub": "Zx9@clients", "gty": "client-credentials", "permissions": []},
        {"alg": "RS256", "x5t": "AA", "x5c": ["AA=="]},
        {"expected.audience": "https://kafka.example/"},
    ),
    "cognito": (
        {},
        {"sub": "4k2q", "token_use": "access", "scope": "kafka/write", "client_id": "4k2q", "version": 2},
        {"alg": "RS256"},
        {"allow.unverified.audience": "true"},
    ),
}
KEY_ID = "a+b/c="
STRIMZI = "io.strimzi.kafka.oauth.server"


class Provider(ThreadingHTTPServer):
    """Redirects /NAME to that provider's key set, and issues Okta's token at /token."""

    def __init__(self, directory):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.key, self.requests = Key(directory, "provider"), []
        self.url = f"http://127.0.0.1:{self.server_port}"

    def token(self, name, **changes):
        header, claims, _, _ = PROVIDERS[name]
        now = int(time.time())
        claims = {"iss": f"https://{name}.example/", "iat": now, "exp": now + 3600, **claims, **changes}
        signed = f"{sasl.base64url({'alg': 'RS256', 'kid': KEY_ID, **header})}.{sasl.base64url(claims)}"
        command = ["openssl", "dgst", "-sha256", "-sign", self.key.file]
        signature = subprocess.run(command, input=signed.encode(), capture_output=True, check=True).stdout
        return f"{signed}.{sasl.base64url(signature)}"

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            name, _, page = self.path[1:].partition("/")
            if not page:
                return self.reply(302, {}, Location=f"/{name}/keys")
            key = self.server.key.public | {"kid": KEY_ID} | PROVIDERS[name][2]
            # Hand-made key sets often have standard Base64.
            padded = key | {"n": base64.b64encode(decode(key["n"])).decode()}
            for_encryption = key | {"kid": "other", "use": "enc", "alg": "RSA-OAEP"}
            return self.reply(200, {"keys": [for_encryption, padded if name == "okta" else key]})

        def do_POST(self):
            form = self.rfile.read(int(self.headers["Content-Length"])).decode()
            self.server.requests.append((self.headers["Authorization"], dict(parse_qsl(form))))
            self.reply(200, {"id_token": self.server.token("okta"), "expires_in": "3599"})

        def reply(self, status, document, **headers):
            body = json.dumps(document).encode()
            self.send_response(status)
            for name, value in {"Content-Length": str(len(body)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)


def decode(text):
    return base64.urlsafe_b64decode(text + "==")


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    with Provider(tmp_path_factory.mktemp("provider")) as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        yield provider
        provider.shutdown()


@pytest.fixture(scope="module")
def server(tmp_path_factory, provider):
    settings = {"sasl.enabled.mechanisms": "GSSAPI,OAUTHBEARER", "sasl.kerberos.service.name": "kafka"}
    for name, (*_, own) in PROVIDERS.items():
        own = own | {"jwks.endpoint.url": f"{provider.url}/{name}", "expected.issuer": f"https://{name}.example/"}
        settings |= {f"listener.name.{name}.oauthbearer.sasl.oauthbearer.{key}": value for key, value in own.items()}
    server = Server(tmp_path_factory.mktemp("providers"), [name.upper() for name in PROVIDERS], **settings)
    try:
        server.cluster.start()
        yield server
    finally:
        server.cluster.destroy()


@pytest.fixture
def log_in(server, provider, tmp_path):
    """Logs a tool in with these `sasl.oauthbearer.*` settings. Returns what it sent to the token endpoint."""
    def run(settings):
        settings = {"token.endpoint.url": f"{provider.url}/token", **settings}
        file = write_properties(tmp_path / "client.properties", {
            "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER",
            **{f"sasl.oauthbearer.{name}": value for name, value in settings.items()}})
        subprocess.run([binary(), "topics", "list", "--bootstrap-server", f"127.0.0.1:{server.ports['OKTA']}",
                        "--command-config", file], timeout=120, check=True)
        return provider.requests.pop()

    return run


@pytest.mark.parametrize("name", PROVIDERS)
def test_tokens(server, provider, name):
    def accepts(**changes):
        return server.accepts("OAUTHBEARER", "", provider.token(name, **changes), name.upper())

    assert accepts()
    _, claims, _, settings = PROVIDERS[name]
    server.await_log("logged in", f"User:{claims[settings.get('sub.claim.name', 'sub')]}")
    assert not accepts(iss="https://other.example/")
    assert accepts(aud="other") == (name == "cognito")


def test_a_listener_of_strimzi(tmp_path, provider, monkeypatch):
    options = ('oauth.username.claim="preferred_username" oauth.groups.claim="$.groups" '
               f'oauth.jwks.endpoint.uri="{provider.url}/keycloak" '
               'oauth.custom.claim.check="\'kafka-user\' in @.realm_access.roles"')
    entry = f"{sasl.MODULES}.oauthbearer.OAuthBearerLoginModule required {options};"
    monkeypatch.setenv("OAUTH_VALID_ISSUER_URI", "https://keycloak.example/")
    server = Server(tmp_path, ["STRIMZI", "KAFKA"], **{
        "sasl.enabled.mechanisms": "OAUTHBEARER",
        "principal.builder.class": f"{STRIMZI}.OAuthKafkaPrincipalBuilder",
        "listener.name.strimzi.oauthbearer.sasl.server.callback.handler.class":
            f"{STRIMZI}.JaasServerOauthValidatorCallbackHandler",
        "listener.name.strimzi.oauthbearer.sasl.jaas.config": entry,
        "listener.name.kafka.oauthbearer.sasl.jaas.config": entry,
        "listener.name.kafka.sasl.oauthbearer.jwks.endpoint.url": f"{provider.url}/keycloak",
        "listener.name.kafka.sasl.oauthbearer.expected.issuer": "https://keycloak.example/",
        "sasl.oauthbearer.expected.audience": "kafka",
    })
    with running(server.cluster):
        role = {"realm_access": {"roles": ["kafka-user"]}}
        for listener, user in [("STRIMZI", "service-account-app"), ("KAFKA", "0b6f")]:
            for changes, expected in [(role, True), ({}, False), (role | {"iss": "https://other.example/"}, False),
                                      (role | {"aud": "other"}, False)]:
                assert server.accepts("OAUTHBEARER", "", provider.token("keycloak", **changes), listener) == expected
            server.await_log("logged in", listener, f"User:{user}")
        server.await_log("have no effect", "oauth.username.claim")


def test_a_scope_may_append_a_parameter(log_in):
    secret = {"client.credentials.client.id": "id", "client.credentials.client.secret": "hush"}
    sent = log_in(secret | {"scope": "read write&audience=kafka"})
    form = {"grant_type": "client_credentials", "scope": "read write", "audience": "kafka"}
    assert sent == ("Basic aWQ6aHVzaA==", form)


def test_an_assertion_from_a_file(log_in, tmp_path):
    (tmp_path / "assertion").write_text("a.b.c\r\n")
    assert log_in({"assertion.file": tmp_path / "assertion", "client.credentials.client.id": "id"}) == (None, {
        "grant_type": "client_credentials", "client_id": "id", "client_assertion": "a.b.c",
        "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"})


@pytest.mark.parametrize("algorithm", ["RS256", "ES256"])
def test_a_signed_assertion(log_in, provider, tmp_path, algorithm):
    key = provider.key.file
    if algorithm == "ES256":
        key = tmp_path / "key.pem"
        openssl("genpkey", "-algorithm", *EC[1:], "-out", key)
    openssl("pkcs8", "-topk8", "-in", key, "-passout", "pass:hush", "-out", tmp_path / "encrypted.pem")
    (tmp_path / "template").write_text(json.dumps({"header": {"kid": "1"}, "payload": {"sub": "template", "exp": 0}}))
    _, form = log_in({
        "jwt.retriever.class": f"{sasl.MODULES}.oauthbearer.JwtBearerJwtRetriever", "assertion.algorithm": algorithm,
        "assertion.private.key.file": tmp_path / "encrypted.pem", "assertion.private.key.passphrase": "hush",
        "assertion.template.file": tmp_path / "template", "assertion.claim.iss": "app",
        "assertion.claim.sub": "setting"})
    assert form["grant_type"] == "urn:ietf:params:oauth:grant-type:jwt-bearer"
    header, claims, signature = map(decode, form["assertion"].split("."))
    assert json.loads(header) == {"alg": algorithm, "typ": "JWT", "kid": "1"}
    now = json.loads(claims)["iat"]
    assert json.loads(claims) == {"iss": "app", "sub": "template", "iat": now, "exp": now + 300, "nbf": now - 60}
    if algorithm == "ES256":
        numbers = [int.from_bytes(half) for half in (signature[:32], signature[32:])]
        integers = [number.to_bytes(number.bit_length() // 8 + 1) for number in numbers]
        content = b"".join(bytes([2, len(integer)]) + integer for integer in integers)
        signature = bytes([0x30, len(content)]) + content
    (tmp_path / "signature").write_bytes(signature)
    (tmp_path / "signed").write_text(form["assertion"].rpartition(".")[0])
    verified = openssl("dgst", "-sha256", "-prverify", key, "-signature", tmp_path / "signature", tmp_path / "signed")
    assert verified == "Verified OK\n"
