//! The signed JWT with which a client proves its identity to a token endpoint (RFC 7523, KIP-1139, KIP-1258).

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivateKeyDer;
use serde_json::Value;
use vltava_host::{clock, random};

use crate::sasl::oauthbearer::Claims;
use crate::sasl::settings::{self, ConfigError, Settings};
use crate::tls;

const FILE: &str = "sasl.oauthbearer.assertion.file";
const KEY_FILE: &str = "sasl.oauthbearer.assertion.private.key.file";
const PASSPHRASE: &str = "sasl.oauthbearer.assertion.private.key.passphrase";
const TEMPLATE_FILE: &str = "sasl.oauthbearer.assertion.template.file";
const ALGORITHM: &str = "sasl.oauthbearer.assertion.algorithm";

/// Files are read for every request, so that another process can replace them.
pub(super) enum Assertion {
    File(PathBuf),
    Signed(Signer),
}

pub(super) struct Signer {
    key_file: PathBuf,
    passphrase: Option<String>,
    is_ecdsa: bool,
    claims: Claims,
    template_file: Option<PathBuf>,
    lifetime_seconds: i64,
    backdating_seconds: i64,
    has_id: bool,
}

impl Assertion {
    /// Whether the client credentials grant uses an assertion instead of a secret.
    pub fn replaces_secret(settings: &Settings<'_>) -> bool {
        settings.get(FILE).or_else(|| settings.get("sasl.oauthbearer.assertion.claim.iss")).is_some()
    }

    pub fn new(settings: &Settings<'_>) -> Result<Self, ConfigError> {
        if let Some(path) = settings.text(FILE) {
            return Ok(Self::File(path.into()));
        }
        let key_file = settings.text(KEY_FILE);
        let key_file =
            key_file.ok_or_else(|| ConfigError::new(KEY_FILE, format!("an assertion needs it or {FILE}")))?;
        let is_ecdsa = match settings.text(ALGORITHM).map(|name| name.to_ascii_uppercase()).as_deref() {
            None | Some("RS256") => false,
            Some("ES256") => true,
            Some(_) => return Err(ConfigError::new(ALGORITHM, "expected RS256 or ES256")),
        };
        let setting = |claim: &str| format!("sasl.oauthbearer.assertion.claim.{claim}");
        let claim = |name: &str| Some((name.to_owned(), settings.text(&setting(name))?.into()));
        let seconds = |name, default| settings.number(&setting(name), default, 0..=86_400).map(u64::cast_signed);
        Ok(Self::Signed(Signer {
            key_file: key_file.into(),
            passphrase: settings.text(PASSPHRASE),
            is_ecdsa,
            claims: ["aud", "iss", "sub"].into_iter().filter_map(claim).collect(),
            template_file: settings.text(TEMPLATE_FILE).map(PathBuf::from),
            lifetime_seconds: seconds("exp.seconds", 300)?,
            backdating_seconds: seconds("nbf.seconds", 60)?,
            has_id: settings.flag(&setting("jti.include"))?,
        }))
    }

    /// Blocks on the disk.
    pub fn create(&self) -> Result<String, ConfigError> {
        match self {
            Self::File(path) => settings::read_text(path)
                .map(|text| text.trim().to_owned())
                .map_err(|error| ConfigError::new(FILE, error)),
            Self::Signed(signer) => {
                let content = signer.content().map_err(|error| ConfigError::new(TEMPLATE_FILE, error))?;
                let signature = signer.sign(content.as_bytes()).map_err(|error| ConfigError::new(KEY_FILE, error))?;
                Ok(format!("{content}.{}", URL_SAFE_NO_PAD.encode(signature)))
            }
        }
    }
}

impl Signer {
    /// As in Kafka, the template overrides the settings' claims, and the times and the algorithm override both.
    fn content(&self) -> Result<String, String> {
        let mut header = Claims::new();
        let mut claims = self.claims.clone();
        if let Some(path) = &self.template_file {
            let template: Claims = vltava_json::from_str(&settings::read_text(path)?)
                .map_err(|error| format!("not a JSON object: {error}"))?;
            for (name, part) in [("header", &mut header), ("payload", &mut claims)] {
                match template.get(name) {
                    Some(Value::Object(members)) => part.extend(members.clone()),
                    Some(_) => return Err(format!("its {name} is not a JSON object")),
                    None => {}
                }
            }
        }
        header.insert("alg".to_owned(), if self.is_ecdsa { "ES256" } else { "RS256" }.into());
        header.insert("typ".to_owned(), "JWT".into());
        let now = clock::now().0 / 1000;
        for (name, time) in [("iat", now), ("exp", now + self.lifetime_seconds), ("nbf", now - self.backdating_seconds)]
        {
            claims.insert(name.to_owned(), time.into());
        }
        if self.has_id {
            claims.insert("jti".to_owned(), URL_SAFE_NO_PAD.encode(random::bytes::<16>()).into());
        }
        Ok([header, claims].map(|part| URL_SAFE_NO_PAD.encode(Value::Object(part).to_string())).join("."))
    }

    fn sign(&self, content: &[u8]) -> Result<Vec<u8>, String> {
        let key = tls::private_key_in(&settings::read_text(&self.key_file)?, self.passphrase.as_deref(), PASSPHRASE)?;
        let random = SystemRandom::new();
        let rsa = |key: RsaKeyPair| {
            let mut signature = vec![0; key.public().modulus_len()];
            key.sign(&RSA_PKCS1_SHA256, &random, content, &mut signature).ok().map(|()| signature)
        };
        let signature = match key {
            _ if self.is_ecdsa => EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.secret_der(), &random)
                .ok()
                .and_then(|key| Some(key.sign(&random, content).ok()?.as_ref().to_vec())),
            PrivateKeyDer::Pkcs1(_) => RsaKeyPair::from_der(key.secret_der()).ok().and_then(rsa),
            _ => RsaKeyPair::from_pkcs8(key.secret_der()).ok().and_then(rsa),
        };
        signature.ok_or_else(|| {
            format!(
                "the key does not fit {ALGORITHM}: RS256 needs RSA with 2048 to 4096 bits, ES256 P-256 in PKCS#8 form"
            )
        })
    }
}
