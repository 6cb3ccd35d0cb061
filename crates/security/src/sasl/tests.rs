mod jaas;
mod leniency;
mod passwords;
mod tokens;

use crate::sasl::*;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

/// Looks names up in `name=value` lines. A later line wins.
fn lookup(lines: &str) -> impl Fn(&str) -> Option<String> {
    move |name| lines.lines().rev().find_map(|line| Some(line.trim().strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

fn server(lines: &str) -> Result<ServerConfig, ConfigError> {
    ServerConfig::new(&lookup(lines), "CLIENT", &JaasFile::default())
}

fn client(lines: &str) -> Result<ClientConfig, ConfigError> {
    ClientConfig::new(&lookup(lines), &JaasFile::default())
}

/// Runs a whole exchange, and returns the principal or the first error.
async fn log_in(client: &ClientConfig, server: &ServerConfig, users: ScramUsers<'_>) -> Result<String, String> {
    let (mut client_side, mut message) = client.begin().await.map_err(|error| error.to_string())?;
    let mut server_side = server.begin(client.mechanism()).unwrap();
    loop {
        match server_side.step(&message, users).await.map_err(|error| error.to_string())? {
            Step::Continue(challenge) => {
                message = client_side.step(&challenge).map_err(|error| error.to_string())?.unwrap();
            }
            Step::Done { response, login } => {
                assert_eq!(client_side.step(&response).map_err(|error| error.to_string())?, None);
                return Ok(login.principal.to_string());
            }
        }
    }
}

#[test]
fn settings_that_cannot_be_honored_are_errors_that_name_them() {
    let scram = "sasl.enabled.mechanisms=SCRAM-SHA-256";
    let oauth = "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=http://127.0.0.1:1/keys";
    let complete = format!("{oauth}\nsasl.oauthbearer.expected.issuer=i\nsasl.oauthbearer.expected.audience=a");
    assert!(server(scram).is_ok() && server(&complete).is_ok());
    for (base, line, origin) in [
        ("", "", "sasl.enabled.mechanisms"),
        ("", "sasl.enabled.mechanisms=PLAIN", "listener.name.client.plain.sasl.jaas.config"),
        ("", "sasl.enabled.mechanisms=OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url"),
        (scram, "listener.name.client.sasl.enabled.mechanisms=GSSAPI", ""),
        (scram, "listener.name.client.scram-sha-256.sasl.server.callback.handler.class=com.example.Ldap", ""),
        (scram, "listener.name.client.scram-sha-256.sasl.jaas.config=com.example.LdapLoginModule required;", ""),
        (scram, "connections.max.reauth.ms=soon", ""),
        (oauth, "sasl.oauthbearer.expected.audience=a", "sasl.oauthbearer.expected.issuer"),
        (oauth, "sasl.oauthbearer.expected.issuer=i", "sasl.oauthbearer.expected.audience"),
        (&complete, "vltava.sasl.oauthbearer.allow.unsigned.tokens=true", "sasl.oauthbearer.jwks.endpoint.url"),
        (&complete, "sasl.oauthbearer.jwks.endpoint.url=ftp://127.0.0.1/keys", ""),
        (&complete, "sasl.oauthbearer.jwks.endpoint.url=file:/no/such/file", ""),
        (&complete, "sasl.oauthbearer.jwt.validator.class=com.example.Validator", ""),
    ] {
        let origin = if origin.is_empty() { line.split_once('=').unwrap().0 } else { origin };
        assert_eq!(server(&format!("{base}\n{line}")).unwrap_err().origin, origin);
    }
    for (lines, origin) in [
        ("", "sasl.mechanism"),
        ("sasl.mechanism=PLAIN", "sasl.jaas.config"),
        ("sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url"),
        ("sasl.mechanism=PLAIN\nsasl.client.callback.handler.class=a.B", "sasl.client.callback.handler.class"),
    ] {
        assert_eq!(client(lines).unwrap_err().origin, origin);
    }
}

#[test]
fn a_session_ends_at_the_earlier_of_the_limit_and_the_expiry() {
    use vltava_types::TimestampMs;
    let config = server(
        "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512
         listener.name.client.scram-sha-512.connections.max.reauth.ms=500",
    )
    .unwrap();
    let lifetime = |scram, expires_at: Option<i64>| {
        let login = Login { expires_at: expires_at.map(TimestampMs), ..Login::unlimited("alice") };
        config.session_lifetime(Mechanism::Scram(scram), &login, TimestampMs(1000)).map(|time| time.as_millis())
    };
    assert_eq!(lifetime(ScramMechanism::Sha256, None), None);
    assert_eq!(lifetime(ScramMechanism::Sha256, Some(3000)), Some(2000));
    assert_eq!(lifetime(ScramMechanism::Sha512, None), Some(500));
    assert_eq!(lifetime(ScramMechanism::Sha512, Some(1200)), Some(200));
    // Zero would tell the client that the session never ends.
    assert_eq!(lifetime(ScramMechanism::Sha512, Some(900)), Some(1));
}
