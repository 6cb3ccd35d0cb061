//! A client's TLS and SASL settings.

use vltava_security::{SecurityProtocol, sasl, tls};

use crate::{SettingError, Settings};

/// librdkafka's name for a PEM trust store.
const CA_LOCATION: &str = "ssl.ca.location";

/// How connections are encrypted and authenticated. The default is PLAINTEXT. Clones share certificates and tokens.
#[derive(Clone, Debug, Default)]
pub struct Security {
    pub(crate) tls: Option<tls::Connector>,
    pub(crate) sasl: Option<sasl::ClientConfig>,
}

impl Security {
    /// Consumes `security.protocol` and the `ssl.*` and `sasl.*` settings, and reads the stores that they name. Without
    /// credentials in the settings, it reads the JAAS file that `KAFKA_OPTS` names.
    pub fn from_settings(settings: &mut Settings) -> Result<Self, SettingError> {
        let protocol = match settings.take("security.protocol") {
            None => SecurityProtocol::Plaintext,
            Some(value) => SecurityProtocol::from_name(value.trim()).ok_or_else(|| SettingError::Invalid {
                name: "security.protocol".to_owned(),
                value,
                problem: "String must be one of (case insensitive): SASL_SSL, PLAINTEXT, SSL, SASL_PLAINTEXT"
                    .to_owned(),
            })?,
        };
        let is_ours =
            |name: &&str| name.starts_with("sasl.") || *name == CA_LOCATION || tls::SETTING_NAMES.contains(name);
        let names: Vec<String> = settings.names().filter(is_ours).map(str::to_owned).collect();
        let mut taken: Settings = names.iter().filter_map(|name| Some((name, settings.take(name)?))).collect();
        if let Some(path) = taken.take(CA_LOCATION) {
            taken.set_default("ssl.truststore.location", path);
        }
        let lookup = |name: &str| taken.get(name).map(str::to_owned);
        Ok(Self {
            tls: protocol.uses_tls().then(|| tls::Connector::new(&lookup)).transpose().map_err(unusable)?,
            sasl: protocol.uses_sasl().then(|| sasl_config(&lookup)).transpose().map_err(unusable)?,
        })
    }

    /// The TLS settings, for other services of the same cluster.
    #[must_use]
    pub const fn tls(&self) -> Option<&tls::Connector> {
        self.tls.as_ref()
    }

    /// The credentials, for other services of the same cluster.
    #[must_use]
    pub const fn sasl(&self) -> Option<&sasl::ClientConfig> {
        self.sasl.as_ref()
    }

    /// The certificates of this client's key store and trust store.
    #[must_use]
    pub fn certificates(&self) -> Vec<tls::CertificateInfo> {
        self.tls.as_ref().map(tls::Connector::certificates).unwrap_or_default()
    }

    /// As [`Self::certificates`], with their lifetimes.
    #[must_use]
    pub fn dated_certificates(&self) -> Vec<tls::DatedCertificate> {
        self.tls.as_ref().map(tls::Connector::dated_certificates).unwrap_or_default()
    }

    #[must_use]
    pub const fn protocol(&self) -> SecurityProtocol {
        match (&self.tls, &self.sasl) {
            (None, None) => SecurityProtocol::Plaintext,
            (Some(_), None) => SecurityProtocol::Ssl,
            (None, Some(_)) => SecurityProtocol::SaslPlaintext,
            (Some(_), Some(_)) => SecurityProtocol::SaslSsl,
        }
    }
}

fn sasl_config(lookup: sasl::Lookup<'_>) -> Result<sasl::ClientConfig, sasl::ConfigError> {
    let has_credentials = lookup("sasl.jaas.config").or_else(|| lookup("sasl.username")).is_some();
    let jaas = if has_credentials { sasl::JaasFile::default() } else { sasl::JaasFile::from_environment()? };
    sasl::ClientConfig::new(lookup, &jaas)
}

/// Avoids [`SettingError::Invalid`], which would print the value, possibly a secret.
fn unusable(error: impl ToString) -> SettingError {
    SettingError::Conflict(error.to_string())
}
