"""One broker that accepts every kind of login, for tests of clients and tools.

The listener CLIENT is SASL_SSL with all mechanisms, and MUTUAL is SSL with client certificates. Only `alice` and
`admin` have any rights, so a request that succeeds also shows that the login gave the right principal.
"""

import json
import time
from pathlib import Path
from typing import Any

from . import certificates
from .processes import free_ports
from .sasl import base64url
from .secure import SecureCluster, password

MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER")
ISSUER, AUDIENCE = "https://issuer.example", "vltava"

#: Small internal topics, and a session that handshakes on a busy machine cannot outlast.
SMALL_WITH_LONG_SESSION = {"offsets_topic_num_partitions": "1", "transaction_state_log_num_partitions": "1",
                           "broker_session_timeout_ms": "30000"}


class EveryLogin(SecureCluster):
    def __init__(self, directory: Path, **overrides: Any) -> None:
        super().__init__(directory, 1, "SASL_SSL", "SSL", authorizer=True, **overrides)
        self.mutual = f"127.0.0.1:{free_ports(1)[0]}"
        self.token_file = directory / "token"
        self.token_file.write_text(self.issue_token("alice"))
        settings = self.brokers[0].settings
        settings["listeners"] += f",MUTUAL://{self.mutual}"
        settings["listener.security.protocol.map"] += ",MUTUAL:SSL"
        settings["super.users"] += ";User:alice"
        users = (f"{name}=[name=alice,password={password('alice')}]" for name in MECHANISMS if "SCRAM" in name)
        settings |= {
            "sasl.enabled.mechanisms": ",".join(MECHANISMS),
            "vltava.scram.initial.users": ",".join(users),
            "sasl.oauthbearer.jwks.endpoint.url": (directory / "keys.json").as_uri(),
            "sasl.oauthbearer.expected.issuer": ISSUER,
            "sasl.oauthbearer.expected.audience": AUDIENCE,
        }

    def issue_token(self, subject: str) -> str:
        """Makes the issuer's key set, and a token that it verifies."""
        key, signed, signature = (self.directory / name for name in ("issuer.key", "signed", "signature"))
        certificates.openssl("genrsa", "-out", key, "2048")
        modulus = bytes.fromhex(certificates.openssl("rsa", "-in", key, "-noout", "-modulus").partition("=")[2])
        public = {"kty": "RSA", "kid": "one", "alg": "RS256", "use": "sig", "n": base64url(modulus), "e": "AQAB"}
        (self.directory / "keys.json").write_text(json.dumps({"keys": [public]}))
        now = int(time.time())
        claims = {"iss": ISSUER, "aud": AUDIENCE, "sub": subject, "iat": now, "exp": now + 3600}
        header = {"alg": "RS256", "typ": "JWT", "kid": "one"}
        signed.write_text(f"{base64url(header)}.{base64url(claims)}")
        certificates.openssl("dgst", "-sha256", "-sign", key, "-out", signature, signed)
        return f"{signed.read_text()}.{base64url(signature.read_bytes())}"

    def properties(self, mechanism: str | None) -> dict[str, str]:
        """The settings with which a Java client or our tools act as `alice`; by certificate without a mechanism."""
        authority = certificates.shared()
        if mechanism is None:
            return {"bootstrap.servers": self.mutual, "security.protocol": "SSL", **authority.settings(),
                    **authority.issue("alice").settings()}
        settings = {"bootstrap.servers": self.bootstrap, **self.access("alice", mechanism).java()}
        if mechanism == "OAUTHBEARER":
            package = "org.apache.kafka.common.security.oauthbearer"
            settings |= {
                "sasl.jaas.config": f"{package}.OAuthBearerLoginModule required;",
                "sasl.login.callback.handler.class": f"{package}.OAuthBearerLoginCallbackHandler",
                "sasl.oauthbearer.token.endpoint.url": self.token_file.as_uri(),
            }
        return settings
