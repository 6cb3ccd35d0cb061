//! Fuzzes SASL messages to servers and clients. No login may succeed without the password or the issuer's key.
//!
//! An input is a digit that selects the receiver, then messages separated by the byte 0xff. Two escapes supply what the
//! fuzzer cannot guess: 0xfe stands for the nonce of the server's challenge, and text between two 0xfd bytes is encoded
//! in base64url. None of the three bytes occurs in UTF-8.

use std::io::Write as _;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tempfile::NamedTempFile;
use tokio::runtime::{Builder, Runtime};
use vltava_security::sasl::{
    ClientConfig, JaasFile, Login, Mechanism, ScramCredential, ScramMechanism, ScramUsers, ServerConfig, Step,
};

/// A public key of each type, without a known private key.
const KEY_SET: &str = r#"{"keys": [
    {"kty": "RSA", "kid": "r", "n": "AP__", "e": "AQAB"},
    {"kty": "EC", "kid": "c", "crv": "P-256", "x": "AQ", "y": "Ag"},
    {"kty": "OKP", "kid": "e", "crv": "Ed25519", "x": "AQ"}
]}"#;

struct Fixture {
    runtime: Runtime,
    /// Accepts unsigned tokens.
    open: ServerConfig,
    signed: ServerConfig,
    _key_set: NamedTempFile,
}

static FIXTURE: LazyLock<Fixture> = LazyLock::new(|| {
    let mut key_set = NamedTempFile::new().expect("a temporary file");
    key_set.write_all(KEY_SET.as_bytes()).expect("it is written");
    let url = format!("file:{}", key_set.path().display());
    let lookup = |name: &str| {
        let value = match name {
            "sasl.enabled.mechanisms" => "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
            "listener.name.open.vltava.sasl.oauthbearer.allow.unsigned.tokens" => "true",
            "listener.name.signed.sasl.oauthbearer.jwks.endpoint.url" => &url,
            "listener.name.signed.sasl.oauthbearer.expected.issuer" => "issuer",
            "listener.name.signed.sasl.oauthbearer.expected.audience" => "kafka",
            _ if name.ends_with(".plain.sasl.jaas.config") => {
                "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=secret;"
            }
            _ => return None,
        };
        Some(value.to_owned())
    };
    let server = |listener| ServerConfig::new(&lookup, listener, &JaasFile::default()).expect("valid settings");
    let runtime = Builder::new_current_thread().enable_time().build().expect("a runtime");
    Fixture { runtime, open: server("open"), signed: server("signed"), _key_set: key_set }
});

pub fn run(data: &[u8]) {
    let Some((receiver, data)) = data.split_first() else { return };
    let messages: Vec<&[u8]> = data.split(|byte| *byte == 0xff).collect();
    let Fixture { runtime, open, signed, .. } = &*FIXTURE;
    let serve = |config, mechanism| runtime.block_on(serve(config, mechanism, &messages));
    match receiver % 8 {
        0 => {
            let Some(login) = serve(open, Mechanism::Plain) else { return };
            assert_eq!(login.principal.name(), "alice");
            assert!(expand(messages[0], b"").ends_with(b"\0alice\0secret"));
        }
        1 => assert_eq!(serve(open, Mechanism::Scram(ScramMechanism::Sha256)), None),
        2 => assert_eq!(serve(open, Mechanism::Scram(ScramMechanism::Sha512)), None),
        3 => assert!(serve(open, Mechanism::OAuthBearer).is_none_or(|login| login.expires_at.is_some())),
        4 | 5 => assert_eq!(serve(signed, Mechanism::OAuthBearer), None),
        _ => runtime.block_on(answer_client(&messages)),
    }
}

async fn serve(config: &ServerConfig, mechanism: Mechanism, messages: &[&[u8]]) -> Option<Login> {
    let find = |mechanism: ScramMechanism, user: &str| {
        let key = vec![1; mechanism.key_length()];
        let credential = ScramCredential { salt: vec![2], stored_key: key.clone(), server_key: key, iterations: 4096 };
        (user == "alice").then_some(credential)
    };
    let mut exchange = config.begin(mechanism).expect("it is enabled");
    let mut nonce = Vec::new();
    let mut has_failed = false;
    for message in messages.iter().take(4) {
        let step = exchange.step(&expand(message, &nonce), ScramUsers { find: &find, decoy_seed: b"seed" }).await;
        assert!(!has_failed || step.is_err(), "a failure is final");
        match step {
            Ok(Step::Done { login, .. }) => return Some(login),
            Ok(Step::Continue(challenge)) => {
                nonce = challenge.into_iter().skip(2).take_while(|byte| *byte != b',').take(100).collect();
            }
            Err(_) => has_failed = true,
        }
    }
    None
}

async fn answer_client(replies: &[&[u8]]) {
    let config = ClientConfig::with_password(Mechanism::Scram(ScramMechanism::Sha256), "alice", "secret");
    let (mut exchange, _) = config.expect("valid").begin().await.expect("a password is configured");
    for reply in replies.iter().take(4) {
        assert!(exchange.step(reply).is_err(), "a reply without the client's nonce is refused");
    }
}

fn expand(message: &[u8], nonce: &[u8]) -> Vec<u8> {
    let message = message.split(|byte| *byte == 0xfe).collect::<Vec<_>>().join(nonce);
    let parts = message.split(|byte| *byte == 0xfd).enumerate();
    parts
        .flat_map(|(index, part)| if index % 2 == 0 { part.to_vec() } else { URL_SAFE_NO_PAD.encode(part).into() })
        .collect()
}
