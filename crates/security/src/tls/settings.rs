//! Reads the `ssl.*` settings that acceptors and connectors share. Opens no file.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::{ConfigError, Lookup, provided};
use crate::sasl::items;

/// The `ssl.*` settings of a Kafka client. The store types are unused because the content decides the format, and the
/// algorithms because they name parts of the JVM.
pub const SETTING_NAMES: &[&str] = &[
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.factory.class",
    "ssl.key.password",
    "ssl.keymanager.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.provider",
    "ssl.secure.random.implementation",
    "ssl.trustmanager.algorithm",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Holds passwords and keys, so it has no `Debug`.
pub(super) struct Settings {
    pub key_store: Option<Source>,
    pub key_store_password: Option<String>,
    pub key_password: Option<String>,
    pub trust_store: Option<Source>,
    pub trust_store_password: Option<String>,
    pub provider: Arc<CryptoProvider>,
    pub versions: Vec<&'static SupportedProtocolVersion>,
}

/// Where a store comes from, with the setting that says so.
pub(super) enum Source {
    File {
        setting: &'static str,
        path: PathBuf,
    },
    /// The values of one or two settings.
    Inline {
        setting: &'static str,
        parts: Vec<String>,
    },
}

impl Settings {
    pub fn read(lookup: Lookup<'_>) -> Result<Self, ConfigError> {
        refuse_java_extensions(lookup)?;
        let inline_key = match (value(lookup, "ssl.keystore.key"), value(lookup, "ssl.keystore.certificate.chain")) {
            (Some(key), Some(chain)) => Some(vec![key, chain]),
            (None, None) => None,
            _ => {
                return Err(ConfigError(
                    "ssl.keystore.key and ssl.keystore.certificate.chain must be set together".into(),
                ));
            }
        };
        let inline_trust = value(lookup, "ssl.truststore.certificates").map(|pem| vec![pem]);
        let mut versions = versions(lookup)?;
        let mut cipher_suites = cipher_suites(lookup)?;
        cipher_suites.retain(|suite| versions.contains(&suite.version()));
        versions.retain(|version| cipher_suites.iter().any(|suite| suite.version() == *version));
        if versions.is_empty() {
            return Err(ConfigError(
                "no suite of ssl.cipher.suites belongs to a version of ssl.enabled.protocols".into(),
            ));
        }
        Ok(Self {
            key_store: Source::read(lookup, "ssl.keystore.location", "ssl.keystore.key", inline_key)?,
            key_store_password: value(lookup, "ssl.keystore.password"),
            key_password: value(lookup, "ssl.key.password"),
            trust_store: Source::read(lookup, "ssl.truststore.location", "ssl.truststore.certificates", inline_trust)?,
            trust_store_password: value(lookup, "ssl.truststore.password"),
            provider: Arc::new(CryptoProvider { cipher_suites, ..super::crypto_provider() }),
            versions,
        })
    }
}

impl Source {
    fn read(
        lookup: Lookup<'_>,
        file_setting: &'static str,
        inline_setting: &'static str,
        inline: Option<Vec<String>>,
    ) -> Result<Option<Self>, ConfigError> {
        match (value(lookup, file_setting), inline) {
            (Some(_), Some(_)) => {
                Err(ConfigError(format!("{file_setting} and {inline_setting} are both set; set one")))
            }
            (Some(path), None) if path.contains("-----BEGIN") => {
                Err(ConfigError(format!("{file_setting} takes a path; PEM text belongs in {inline_setting}")))
            }
            (Some(path), None) => Ok(Some(Self::File { setting: file_setting, path: path.into() })),
            (None, Some(parts)) => Ok(Some(Self::Inline { setting: inline_setting, parts })),
            (None, None) => Ok(None),
        }
    }

    pub fn can_change(&self) -> bool {
        match self {
            Self::File { .. } => true,
            Self::Inline { parts, .. } => parts.iter().any(|part| provided::has_provider(part)),
        }
    }

    /// An error that names this source.
    pub fn error(&self, cause: impl std::fmt::Display) -> ConfigError {
        ConfigError(match self {
            Self::File { setting, path } => format!("{setting} {}: {cause}", path.display()),
            Self::Inline { setting, .. } => format!("{setting}: {cause}"),
        })
    }
}

/// A setting without surrounding blanks, as Kafka reads it; `None` if nothing is left.
pub(super) fn value(lookup: Lookup<'_>, name: &str) -> Option<String> {
    lookup(name).map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Rejects settings that request protection which Vltava lacks: custom checks, certified cryptography or a hardware
/// key.
fn refuse_java_extensions(lookup: Lookup<'_>) -> Result<(), ConfigError> {
    let refuse =
        |name: &str, given: &str, advice| Err(ConfigError(format!("{name}={given} is not supported; {advice}")));
    if let Some(class) = value(lookup, "ssl.engine.factory.class")
        && class != "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"
    {
        return refuse("ssl.engine.factory.class", &class, "remove it");
    }
    match value(lookup, "ssl.provider") {
        Some(provider) if provider.to_ascii_uppercase().contains("FIPS") => {
            return refuse("ssl.provider", &provider, "Vltava's cryptography is not FIPS certified");
        }
        Some(provider) if provider != "SunJSSE" => tracing::warn!("ssl.provider={provider} has no effect"),
        _ => {}
    }
    for name in ["ssl.keystore.type", "ssl.truststore.type"] {
        if let Some(kind) = value(lookup, name)
            && ["PKCS11", "BCFKS"].iter().any(|unreadable| unreadable.eq_ignore_ascii_case(&kind))
        {
            return refuse(name, &kind, "use JKS, JCEKS, PKCS12 or PEM");
        }
    }
    Ok(())
}

fn versions(lookup: Lookup<'_>) -> Result<Vec<&'static SupportedProtocolVersion>, ConfigError> {
    let Some(names) = value(lookup, "ssl.enabled.protocols") else {
        return Ok(vec![&TLS13, &TLS12]);
    };
    let mut versions = Vec::new();
    for name in items(&names) {
        match name {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            // Old configurations list these, and current JVMs leave them off too.
            "TLSv1.1" | "TLSv1" | "SSLv3" | "SSLv2Hello" => {
                tracing::warn!("ssl.enabled.protocols lists {name}, which is obsolete and stays disabled");
            }
            _ => return Err(ConfigError(format!("ssl.enabled.protocols lists {name:?}; use TLSv1.2 or TLSv1.3"))),
        }
    }
    if versions.is_empty() {
        return Err(ConfigError("ssl.enabled.protocols must list TLSv1.2 or TLSv1.3".into()));
    }
    Ok(versions)
}

/// In order of preference.
fn cipher_suites(lookup: Lookup<'_>) -> Result<Vec<SupportedCipherSuite>, ConfigError> {
    let mut supported = ring::ALL_CIPHER_SUITES.to_vec();
    let Some(names) = value(lookup, "ssl.cipher.suites") else {
        // AES-128 is the fastest on processors with AES instructions.
        supported.sort_by_key(|suite| !standard_name(suite).contains("AES_128"));
        return Ok(supported);
    };
    let mut chosen = Vec::new();
    for name in items(&names) {
        match supported.iter().find(|suite| standard_name(suite) == name) {
            Some(suite) => chosen.push(*suite),
            None => tracing::warn!("ssl.cipher.suites lists {name:?}, which is not supported and stays disabled"),
        }
    }
    if chosen.is_empty() && items(&names).all(|name| name.starts_with("TLS_") || name.starts_with("SSL_")) {
        // No suite that Java has and rustls lacks is stronger than these.
        tracing::warn!("ssl.cipher.suites lists no supported suite; the suites with AES-256-GCM are used instead");
        chosen.extend(supported.iter().filter(|suite| standard_name(suite).contains("AES_256")));
    }
    if chosen.is_empty() {
        let names: Vec<_> = supported.iter().map(standard_name).collect();
        return Err(ConfigError(format!(
            "ssl.cipher.suites lists no supported suite; choose from {}",
            names.join(", ")
        )));
    }
    Ok(chosen)
}

/// The name in IANA's registry, which Java uses.
fn standard_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
