use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use super::*;
use crate::sasl::scram::client::{Identity, Started};
use crate::sasl::scram::server::Challenged;

/// The example of RFC 7677, section 3.
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";
const PROOF: &str = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

fn salted_pencil() -> Vec<u8> {
    static SALTED: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    SALTED
        .get_or_init(|| ScramMechanism::Sha256.salted_password(b"pencil", &STANDARD.decode(SALT).unwrap(), 4096))
        .clone()
}

fn example_user(mechanism: ScramMechanism, name: &str) -> Option<ScramCredential> {
    let salt = STANDARD.decode(SALT).unwrap();
    (name == "user").then(|| ScramCredential::from_salted_password(mechanism, &salted_pencil(), &salt, 4096))
}

fn challenge(first: &str, seed: &[u8]) -> Result<(Challenged, String), AuthenticationError> {
    let users = ScramUsers { find: &example_user, decoy_seed: seed };
    let (state, challenge) = Challenged::new(ScramMechanism::Sha256, first.as_bytes(), users, SERVER_NONCE)?;
    Ok((state, String::from_utf8(challenge).unwrap()))
}

/// Sends these messages, with the proof that the password `pencil` gives for them.
fn exchange(header: &str, bare: &str, without_proof: &str) -> Result<Step, AuthenticationError> {
    let (state, challenge) = challenge(&format!("{header}{bare}"), b"seed")?;
    let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
    let stored_key = example_user(ScramMechanism::Sha256, "user").unwrap().stored_key;
    let signature = sign(&stored_key, &format!("{bare},{challenge},{without_proof}"));
    let client_key = sign(&salted_pencil(), "Client Key");
    let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();
    state.verify(format!("{without_proof},p={}", STANDARD.encode(proof)).as_bytes())
}

#[test]
fn both_sides_reproduce_the_example_of_rfc_7677() {
    let identity = Arc::new(Identity::new(ScramMechanism::Sha256, "user", "pencil"));
    let (client, first) = Started::new(identity, CLIENT_NONCE.to_owned());
    let (server, challenge) = challenge(str::from_utf8(&first).unwrap(), b"").unwrap();
    assert_eq!(challenge, format!("r={CLIENT_NONCE}{SERVER_NONCE},s={SALT},i=4096"));
    let (client, last) = client.prove(challenge.as_bytes()).unwrap();
    assert_eq!(last, format!("c=biws,r={CLIENT_NONCE}{SERVER_NONCE},p={PROOF}").as_bytes());
    let Ok(Step::Done { response, .. }) = server.verify(&last) else { panic!("the login failed") };
    assert_eq!(response, SERVER_FINAL.as_bytes());
    client.verify(&response).unwrap();
}

#[test]
fn exactly_two_forms_of_the_nonce_are_accepted() {
    for (prefix, is_accepted) in [("abc", true), ("abcabc", true), ("", false), ("xabc", false), ("abcabcabc", false)] {
        let result = exchange("n,,", "n=user,r=abc", &format!("c=biws,r={prefix}{SERVER_NONCE}"));
        assert_eq!(result.is_ok(), is_accepted, "{prefix}");
    }
}

#[test]
fn authorization_ids_and_extensions_are_checked() {
    let check = |header, bare| exchange(header, bare, &format!("c=biws,r=abc{SERVER_NONCE}")).is_ok();
    assert!(check("n,a=user,", "n=user,r=abc"));
    assert!(check("n,,", "n=user,r=abc,tokenauth=false,other=1"));
    assert!(!check("n,a=admin,", "n=user,r=abc"));
    assert!(!check("n,,", "n=user,r=abc,tokenauth=true"));
    assert!(!check("n,,", "m=mandatory,n=user,r=abc"));
    assert!(!check("p=tls-unique,,", "n=user,r=abc"));
    assert!(exchange("n,,", "n=user,r=abc", &format!("c=eSws,r=abc{SERVER_NONCE}")).is_err());
}

#[test]
fn an_unknown_user_gets_a_stable_salt_and_fails_like_a_wrong_password() {
    let salt = |user, seed| challenge(&format!("n,,n={user},r=abc"), seed).unwrap().1;
    assert_eq!(salt("nobody", b"seed"), salt("nobody", b"seed"));
    assert_ne!(salt("nobody", b"seed"), salt("other", b"seed"));
    assert_ne!(salt("nobody", b"seed"), salt("nobody", b"else"));
    let [unknown, wrong] = ["nobody", "user"].map(|user| {
        let (state, _) = challenge(&format!("n,,n={user},r=abc"), b"seed").unwrap();
        state.verify(format!("c=biws,r=abc{SERVER_NONCE},p={PROOF}").as_bytes()).unwrap_err()
    });
    assert_eq!((unknown.to_string().as_str(), wrong.to_string().as_str()), ("unknown user", "wrong password"));
    let mechanism = Mechanism::Scram(ScramMechanism::Sha256);
    assert_eq!(unknown.client_message(mechanism, false), wrong.client_message(mechanism, false));
}

#[test]
fn only_the_log_says_that_a_user_has_another_mechanism() {
    let stored = ScramCredential::from_password(ScramMechanism::Sha512, "pencil", 8192);
    let attempt = |exists: bool| {
        let find = |scram, _: &str| (exists && scram == ScramMechanism::Sha512).then(|| stored.clone());
        let users = ScramUsers { find: &find, decoy_seed: b"seed" };
        let (state, challenge) = Challenged::new(ScramMechanism::Sha256, b"n,,n=user,r=abc", users, "d").unwrap();
        let error = state.verify(format!("c=biws,r=abcd,p={PROOF}").as_bytes()).unwrap_err();
        let message = error.client_message(Mechanism::Scram(ScramMechanism::Sha256), false);
        (error.to_string(), (challenge, message))
    };
    let (reason, told) = attempt(true);
    let (_, told_if_unknown) = attempt(false);
    assert_eq!(reason, "the client uses SCRAM-SHA-256, but the user has a credential only for SCRAM-SHA-512");
    assert_eq!(told, told_if_unknown);
}

#[test]
fn a_client_refuses_a_server_that_weakens_or_fakes_the_exchange() {
    let identity = Arc::new(Identity::new(ScramMechanism::Sha256, "user", "pencil"));
    let prove = |challenge: &str| Started::new(identity.clone(), "abc".to_owned()).0.prove(challenge.as_bytes());
    for challenge in ["r=abcd,s=AA==,i=1", "r=abcd,s=AA==,i=4000000000", "r=abc,s=AA==,i=4096", "r=xbcd,s=AA==,i=4096"]
    {
        assert!(prove(challenge).is_err(), "{challenge}");
    }
    assert!(prove("r=abcd,s=AA==,i=4096").unwrap().0.verify(SERVER_FINAL.as_bytes()).is_err());
}

#[tokio::test]
async fn only_the_right_password_logs_in() {
    let user = "a,b=2C\u{17e}";
    let password = "p\u{e4}ss word";
    let server = server(&format!(
        "sasl.enabled.mechanisms=PLAIN, SCRAM-SHA-256, SCRAM-SHA-512
         listener.name.client.plain.sasl.jaas.config={PLAIN_MODULE} required \"user_{user}\"=\"{password}\";"
    ))
    .unwrap();
    let stored = ScramMechanism::ALL.map(|scram| ScramCredential::from_password(scram, password, 4096));
    let find = |scram, name: &str| (name == user).then(|| stored[scram as usize].clone());
    let users = ScramUsers { find: &find, decoy_seed: b"seed" };
    for mechanism in server.mechanisms() {
        for (name, given, expected) in [
            (user, password, Ok(format!("User:{user}"))),
            (user, "other", Err("wrong password".to_owned())),
            ("other", password, Err("unknown user".to_owned())),
        ] {
            let client = ClientConfig::with_password(mechanism, name, given).unwrap();
            assert_eq!(log_in(&client, &server, users).await, expected, "{mechanism}");
            assert!(!format!("{client:?} {server:?}").contains(password));
        }
    }
}
