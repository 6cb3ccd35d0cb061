use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use vltava_host::{clock, fs, net, task};

use super::*;

struct Key(&'static str, EcdsaKeyPair);

impl Key {
    fn new(id: &'static str) -> Self {
        let document = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
        Self(id, EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &SystemRandom::new()).unwrap())
    }

    fn key_set(&self) -> String {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        let key = json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": BASE64.encode(x), "y": BASE64.encode(y)});
        json!({"keys": [{"kty": "future"}, {"kty": "oct", "kid": "shared", "k": "c2VjcmV0"}, key]}).to_string()
    }

    /// A valid token, with these claims replaced.
    fn token(&self, changes: &Value) -> String {
        let signed = unsigned(&json!({"alg": "ES256", "kid": self.0}), changes);
        format!("{signed}.{}", BASE64.encode(self.1.sign(&SystemRandom::new(), signed.as_bytes()).unwrap()))
    }
}

fn unsigned(header: &Value, changes: &Value) -> String {
    let mut claims = json!({"sub": "alice", "iss": "issuer", "aud": "kafka", "exp": clock::now().0 / 1000 + 3600});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()))
}

fn server_with_keys(url: &str) -> ServerConfig {
    server(&format!(
        "sasl.enabled.mechanisms=OAUTHBEARER
         sasl.oauthbearer.jwks.endpoint.url={url}
         sasl.oauthbearer.expected.issuer=issuer
         sasl.oauthbearer.expected.audience=kafka,other"
    ))
    .unwrap()
}

async fn present(server: &ServerConfig, token: &str) -> Result<String, String> {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&path, format!("\u{feff}{token}\r\n")).unwrap();
    let lines = format!("sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:{}", path.display());
    log_in(&client(&lines).unwrap(), server, ScramUsers::NONE).await
}

const STRIMZI: &str = "listener.name.client.oauthbearer.sasl.server.callback.handler.class=\
                       io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler";

fn server_with_options(lines: &str, options: &str) -> Result<ServerConfig, ConfigError> {
    server(&format!(
        "sasl.enabled.mechanisms=OAUTHBEARER
         {lines}
         listener.name.client.oauthbearer.sasl.jaas.config=\
         org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required {options};"
    ))
}

#[tokio::test]
async fn strimzis_options_decide_who_logs_in() {
    let key = Key::new("1");
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&file, key.key_set()).unwrap();
    let options = format!(
        r#"oauth.jwks.endpoint.uri="file:{}" oauth.valid.issuer.uri="issuer" oauth.check.audience="true" oauth.client.id="kafka" oauth.username.claim="['user'].['name']" oauth.fallback.username.claim="sub" oauth.fallback.username.prefix="client-" oauth.custom.claim.check="!@.banned""#,
        file.display()
    );
    let kafkas = format!(
        "sasl.oauthbearer.jwks.endpoint.url=file:{}
         sasl.oauthbearer.allow.unverified.issuer=true
         sasl.oauthbearer.allow.unverified.audience=true",
        file.display()
    );
    let servers = [STRIMZI, &kafkas].map(|lines| server_with_options(lines, &options).unwrap());
    for (changes, expected) in [
        (json!({"typ": "Bearer", "user": {"name": "ann"}}), [Some("User:ann"), Some("User:alice")]),
        (json!({"token_type": "Bearer", "aud": ["a", "kafka"]}), [Some("User:client-alice"), Some("User:alice")]),
        (json!({"typ": "ID"}), [None, Some("User:alice")]),
        (json!({"typ": "Bearer", "iss": "other"}), [None, None]),
        (json!({"typ": "Bearer", "aud": "other"}), [None, None]),
        (json!({"typ": "Bearer", "banned": 1}), [None, None]),
        (json!({"typ": "Bearer", "exp": 1}), [None, None]),
    ] {
        for (server, expected) in servers.iter().zip(expected) {
            assert_eq!(present(server, &key.token(&changes)).await.ok().as_deref(), expected, "{changes}");
        }
    }
    assert!(present(&servers[0], &Key::new("1").token(&json!({"typ": "Bearer"}))).await.is_err());

    fs::remove_file(&file).unwrap();
    tokio::time::pause();
    tokio::time::advance(Duration::from_mins(7)).await;
    let token = key.token(&json!({"typ": "Bearer"}));
    assert!(present(&servers[0], &token).await.is_err(), "Strimzi's keys expire");
    assert!(present(&servers[1], &token).await.is_ok());
}

#[test]
fn a_restriction_of_strimzi_that_cannot_be_enforced_stops_the_start() {
    let keys = r#"oauth.jwks.endpoint.uri="http://127.0.0.1:1/keys""#;
    let kafkas = "sasl.oauthbearer.jwks.endpoint.url=http://127.0.0.1:1/keys
                  sasl.oauthbearer.expected.issuer=i
                  sasl.oauthbearer.expected.audience=a";
    for lines in [STRIMZI, kafkas] {
        let start = |more: &str| server_with_options(lines, &format!(r#"{keys} oauth.valid.issuer.uri="i" {more}"#));
        assert!(start(r#"oauth.groups.claim="$.groups""#).is_ok());
        for option in [
            r#"oauth.introspection.endpoint.uri="http://127.0.0.1:1/""#,
            r#"oauth.valid.token.type="access_token""#,
            r#"oauth.access.token.is.jwt="false""#,
            r#"oauth.check.audience="true""#,
            r#"oauth.check.audience="perhaps""#,
            r#"oauth.custom.claim.check="@.level > 3""#,
        ] {
            assert_eq!(start(option).unwrap_err().origin, option.split_once('=').unwrap().0);
        }
    }
    assert_eq!(server_with_options(STRIMZI, keys).unwrap_err().origin, "oauth.valid.issuer.uri");
    assert!(server_with_options(kafkas, r#"oauth.valid.issuer.uri="other""#).is_err());
    let unsigned = "vltava.sasl.oauthbearer.allow.unsigned.tokens=true";
    assert!(server_with_options(unsigned, r#"oauth.custom.claim.check="@.a""#).is_err());
}

#[test]
fn a_listener_of_strimzi_can_have_an_issuer_of_its_own() {
    let options = r#"oauth.jwks.endpoint.uri="http://127.0.0.1:1/keys" oauth.valid.issuer.uri="own""#;
    let lines = format!("{STRIMZI}\nsasl.oauthbearer.expected.issuer=common");
    let error = server_with_options(&lines, options).unwrap_err().to_string();
    assert!(error.contains("set listener.name.NAME.sasl.oauthbearer.expected.issuer"), "{error}");
    let lines = format!("{lines}\nlistener.name.client.sasl.oauthbearer.expected.issuer=own");
    assert!(server_with_options(&lines, options).is_ok());
}

/// Answers one request with each response, and returns the URL and the requests.
async fn http_server(responses: Vec<(u16, String)>) -> (String, task::JoinHandle<Vec<String>>) {
    let listener = net::bind("127.0.0.1", 0).await.unwrap();
    let url = format!("http://{}/path", listener.local_addr().unwrap());
    let served = task::spawn(async move {
        let mut requests = Vec::new();
        for (status, body) in responses {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![stream.read_u8().await.unwrap()];
            let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            // A client that has read enough closes the connection early.
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.read_to_end(&mut request).await;
            requests.push(String::from_utf8(request).unwrap());
        }
        requests
    });
    (url, served)
}

#[tokio::test]
async fn a_token_needs_the_issuers_signature_and_the_expected_claims() {
    let key = Key::new("1");
    let (url, _served) = http_server(vec![(200, key.key_set())]).await;
    let server = server_with_keys(&url);
    let now = clock::now().0 / 1000;
    for changes in [json!({}), json!({"aud": ["x", "other"]}), json!({"exp": now - 1}), json!({"nbf": now + 10})] {
        assert_eq!(present(&server, &key.token(&changes)).await, Ok("User:alice".to_owned()), "{changes}");
    }
    let shared = unsigned(&json!({"alg": "HS256", "kid": "shared"}), &json!({}));
    let tag = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"secret"), shared.as_bytes());
    for (token, reason) in [
        (key.token(&json!({"iss": "other"})), "issuer differs"),
        (key.token(&json!({"iss": null})), "claim iss"),
        (key.token(&json!({"aud": "x"})), "audience is not"),
        (key.token(&json!({"aud": null})), "claim aud"),
        (key.token(&json!({"exp": now - 31})), "expired"),
        (key.token(&json!({"exp": "never"})), "claim exp"),
        (key.token(&json!({"nbf": now + 3000})), "not valid yet"),
        (key.token(&json!({"sub": 7})), "claim sub"),
        (Key::new("1").token(&json!({})), "signature is wrong"),
        (unsigned(&json!({"alg": "none"}), &json!({})) + ".", "supported signature"),
        (format!("{shared}.{}", BASE64.encode(tag)), "has no key"),
    ] {
        let error = present(&server, &token).await.unwrap_err();
        assert!(error.contains(reason), "{error} should contain {reason}");
    }
}

#[tokio::test]
async fn an_unknown_key_id_fetches_the_keys_and_a_failed_fetch_keeps_the_old_ones() {
    let old = Key::new("old");
    let new = Key::new("new");
    let too_large = new.key_set() + &" ".repeat(1024 * 1024);
    let (url, served) = http_server(vec![(200, old.key_set()), (200, too_large), (200, new.key_set())]).await;
    let server = server_with_keys(&url);
    let accepts = async |key: &Key| present(&server, &key.token(&json!({}))).await.is_ok();
    assert!(accepts(&old).await);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!accepts(&new).await);
    assert!(accepts(&old).await);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(accepts(&new).await);
    assert!(!accepts(&old).await);
    assert_eq!(served.await.unwrap().len(), 3);
}

#[tokio::test]
async fn a_client_retries_its_token_endpoint_and_reuses_the_token() {
    let key = Key::new("1");
    let keys = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    fs::write(&keys, key.key_set()).unwrap();
    let server = server_with_keys(&format!("file://{}", keys.display()));
    let refusal = json!({"error": "invalid_client", "error_description": "hush"}).to_string();
    let granted = json!({"access_token": key.token(&json!({}))}).to_string();
    let (url, served) = http_server(vec![(401, refusal), (503, String::new()), (200, granted)]).await;
    let client = client(&format!(
        "sasl.mechanism=OAUTHBEARER
         sasl.oauthbearer.token.endpoint.url={url}
         sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             clientId=id clientSecret=hush scope='a b' extension_trace=x;"
    ))
    .unwrap();
    let refused = log_in(&client, &server, ScramUsers::NONE).await.unwrap_err();
    assert!(refused.ends_with("answered 401 Unauthorized (invalid_client)"), "{refused}");
    for _ in 0..2 {
        assert_eq!(log_in(&client, &server, ScramUsers::NONE).await, Ok("User:alice".to_owned()));
    }
    assert!(client.begin().await.unwrap().1.ends_with(b"\x01trace=x\x01\x01"));
    let request = served.await.unwrap().pop().unwrap();
    assert!(request.starts_with("POST /path ") && request.contains("Basic aWQ6aHVzaA=="), "{request}");
    assert!(request.ends_with("grant_type=client_credentials&scope=a%20b"), "{request}");
}

#[tokio::test]
async fn unsigned_tokens_work_after_the_opt_in() {
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";
    let server = server(&format!(
        "sasl.enabled.mechanisms=OAUTHBEARER
         vltava.sasl.oauthbearer.allow.unsigned.tokens=true
         listener.name.client.oauthbearer.sasl.jaas.config={module} unsecuredValidatorRequiredScope=write;"
    ))
    .unwrap();
    for (scopes, expected) in [("|read|write", Ok("User:bob")), ("|read", Err("the token lacks the scope write"))] {
        let client = client(&format!(
            "sasl.mechanism=OAUTHBEARER
             sasl.jaas.config={module} unsecuredLoginStringClaim_sub=bob unsecuredLoginListClaim_scope='{scopes}';"
        ));
        let result = log_in(&client.unwrap(), &server, ScramUsers::NONE).await;
        assert_eq!(result, expected.map(str::to_owned).map_err(str::to_owned));
    }
}
