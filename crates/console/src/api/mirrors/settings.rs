//! A mirror's settings as a browser may give them.
//!
//! The brokers use the source's client settings with their own files and environment. Free-form settings could name a
//! key store, a token file or a URL, and SASL without a user name would fall back on the broker's JAAS file. So the form
//! has fixed fields with literal values, and this module chooses the settings' names.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};
use vltava_admin::inventory::Kind;
use vltava_admin::mirrors::messages::Settings;
use vltava_admin::mirrors::status::MirrorStatus;
use vltava_admin::units::Unit;
use vltava_security::SecurityProtocol;
use vltava_security::sasl::Mechanism;
use vltava_types::HostPort;

use crate::Error;
use crate::api::Long;

/// An absent field keeps its value. Has no `Debug`, because it holds credentials.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Form {
    pub name: String,
    source: Option<Source>,
    topics: Option<String>,
    exclude: Option<String>,
    acls: Option<bool>,
    quotas: Option<bool>,
    skip_deleted: Option<bool>,
    /// As the user typed it.
    throttle: Option<String>,
    leave_behind: Option<BTreeSet<Kind>>,
}

/// The address and the credentials change together, so that stored credentials never go to a new address.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Source {
    address: String,
    protocol: String,
    mechanism: String,
    user: String,
    password: String,
    /// These three are PEM text, or empty.
    trusted: String,
    certificate: String,
    key: String,
}

/// Under the names of [`Form`].
pub fn describe(mirror: &MirrorStatus) -> Value {
    json!({
        "topics": mirror.pattern,
        "exclude": mirror.exclude,
        "acls": mirror.copies_acls,
        "quotas": mirror.copies_quotas,
        "skip_deleted": mirror.skips_deleted,
        "throttle": Long(mirror.throttle),
    })
}

impl Form {
    pub fn settings(&self) -> Result<Settings, Error> {
        let addresses = |source: &Source| HostPort::normalize_list(&source.address).collect::<Vec<_>>().join(",");
        Ok(Settings {
            source: self.source.as_ref().map(addresses),
            source_config: self.source.as_ref().map(Source::client_settings).transpose()?,
            topics: self.topics.clone(),
            exclude: self.exclude.clone(),
            copies_acls: self.acls,
            copies_quotas: self.quotas,
            skips_deleted: self.skip_deleted,
            throttle: self.throttle.as_deref().map(|text| Unit::BytesPerSecond.parse(text)).transpose()?,
            is_paused: None,
            leaves_behind: self.leave_behind.clone(),
        })
    }
}

impl Source {
    fn client_settings(&self) -> Result<BTreeMap<String, String>, Error> {
        let protocol = SecurityProtocol::from_name(&self.protocol)
            .ok_or_else(|| Error::invalid("the security protocol is PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"))?;
        let mut settings = vec![("security.protocol", &self.protocol)];
        if protocol.uses_sasl() {
            if !matches!(Mechanism::from_name(&self.mechanism), Some(Mechanism::Plain | Mechanism::Scram(_))) {
                return Err(Error::invalid("choose PLAIN or SCRAM; other mechanisms need `vltava mirror create`"));
            }
            if self.user.trim().is_empty() || self.password.is_empty() {
                return Err(Error::invalid("enter the user name and the password for the source"));
            }
            settings.extend([
                ("sasl.mechanism", &self.mechanism),
                ("sasl.username", &self.user),
                ("sasl.password", &self.password),
            ]);
        }
        if protocol.uses_tls() {
            let pem = [
                ("ssl.truststore.certificates", &self.trusted),
                ("ssl.keystore.certificate.chain", &self.certificate),
                ("ssl.keystore.key", &self.key),
            ];
            settings.extend(pem.into_iter().filter(|(_, text)| !text.trim().is_empty()));
        }
        Ok(settings.into_iter().map(|(name, value)| (name.to_owned(), value.clone())).collect())
    }
}
