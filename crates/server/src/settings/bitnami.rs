//! The variables from which Bitnami's image derives security settings. A setting that the operator wrote always wins.
//!
//! That image has the default password `bitnami`. Vltava has none, because anybody could log in with it.

pub mod tls;
pub mod users;

use std::collections::BTreeMap;

use anyhow::Context as _;
use vltava_properties::text_file;

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// Each may also be given as `<name>_FILE`. `KAFKA_TLS_[<listener>_]CLIENT_AUTH` is Bitnami's too.
const VARIABLES: [&str; 13] = [
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_SASL_MECHANISM",
    "KAFKA_CLIENT_USERS",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_MOUNTED_CONF_DIR",
    "KAFKA_SKIP_KRAFT_STORAGE_INIT",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_TLS_TYPE",
];

/// The environment of the process.
pub struct Variables<'a>(pub &'a BTreeMap<String, String>);

/// Whether the variable belongs to this module, and so names no property.
pub fn is_variable(name: &str) -> bool {
    let is_known =
        |name: &str| VARIABLES.contains(&name) || (name.starts_with("KAFKA_TLS_") && name.ends_with("_CLIENT_AUTH"));
    is_known(name) || name.strip_suffix("_FILE").is_some_and(is_known)
}

impl Variables<'_> {
    /// The content of the file that `<name>_FILE` names, or else the variable. An empty value counts as unset.
    fn get(&self, name: &str) -> anyhow::Result<Option<String>> {
        let value = match self.0.get(&format!("{name}_FILE")).filter(|file| !file.is_empty()) {
            // The path stays out of the message, because users put the password itself into the variable.
            Some(file) => text_file::read(file, MAX_FILE_BYTES)
                .ok()
                .with_context(|| format!("{name}_FILE must name a readable text file"))?,
            None => self.0.get(name).cloned().unwrap_or_default(),
        };
        Ok(Some(value.trim_end_matches(['\r', '\n']).to_owned()).filter(|value| !value.is_empty()))
    }

    fn are_written_for_bitnami(&self) -> bool {
        self.0.keys().any(|name| name.starts_with("KAFKA_CFG_") || is_variable(name))
    }
}

fn set_default(properties: &mut BTreeMap<String, String>, name: &str, value: &str) {
    properties.entry(name.to_owned()).or_insert_with(|| value.to_owned());
}
