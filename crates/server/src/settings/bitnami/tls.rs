//! The stores in the `certs` directory of Bitnami's image, and its `KAFKA_TLS_*` variables.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use vltava_properties::text_file;
use vltava_security::tls;

use super::{MAX_FILE_BYTES, Variables, set_default};

const MOUNTED_DIRECTORY: &str = "/bitnami/kafka/config";
const INSTALLED_DIRECTORY: &str = "/opt/bitnami/kafka/config";

/// Adds the `ssl.*` settings that are unset. Returns a warning.
pub fn fill_in(properties: &mut BTreeMap<String, String>, variables: &Variables<'_>) -> anyhow::Result<Option<String>> {
    if !variables.are_written_for_bitnami() {
        return Ok(None);
    }
    for (variable, mode) in variables.0.iter().filter(|(_, mode)| !mode.is_empty()) {
        if let Some(listener) = variable.strip_prefix("KAFKA_TLS_").and_then(|rest| rest.strip_suffix("_CLIENT_AUTH")) {
            set_default(properties, &format!("listener.name.{}.ssl.client.auth", listener.to_lowercase()), mode);
        }
    }
    if let Some(mode) = variables.get("KAFKA_TLS_CLIENT_AUTH")? {
        set_default(properties, "ssl.client.auth", &mode);
    }

    let mounted = variables.get("KAFKA_MOUNTED_CONF_DIR")?.unwrap_or_else(|| MOUNTED_DIRECTORY.to_owned());
    let find = |name: &str| {
        let files = [&mounted, INSTALLED_DIRECTORY].map(|directory| format!("{directory}/certs/kafka.{name}"));
        files.into_iter().find(|file| Path::new(file).exists())
    };
    let is_pem = match variables.get("KAFKA_TLS_TYPE")? {
        Some(kind) => kind.eq_ignore_ascii_case("PEM"),
        None => find("keystore.jks").is_none(),
    };
    let extension = if is_pem { "pem" } else { "jks" };
    let key_store = find(&format!("keystore.{extension}"));
    let warning = key_store.as_ref().filter(|_| !has_any(properties, ["ssl.client.auth"])).map(|file| {
        format!("ssl.client.auth defaults to required, as in Bitnami's image, because {file} exists; set it to choose")
    });
    if key_store.is_some() {
        // Unlike Kafka, this image demands client certificates by default.
        set_default(properties, "ssl.client.auth", "required");
    }
    if let Some(key_store) = key_store.filter(|_| !has_any(properties, ["ssl.keystore.location", "ssl.keystore.key"])) {
        if is_pem {
            let key =
                find("keystore.key").with_context(|| format!("{key_store} needs kafka.keystore.key beside it"))?;
            set_default(properties, "ssl.keystore.type", "PEM");
            for (setting, file) in [("ssl.keystore.key", key), ("ssl.keystore.certificate.chain", key_store)] {
                set_default(properties, setting, &reloaded_pem(setting, &file)?);
            }
        } else {
            set_default(properties, "ssl.keystore.location", &key_store);
        }
    }
    let trust_store = variables.get("KAFKA_TLS_TRUSTSTORE_FILE")?.or_else(|| find(&format!("truststore.{extension}")));
    if let Some(trust_store) = trust_store.filter(|_| !has_any(properties, ["ssl.truststore.certificates"])) {
        set_default(properties, "ssl.truststore.location", &trust_store);
    }
    if let Some(password) = variables.get("KAFKA_CERTIFICATE_PASSWORD")? {
        set_default(properties, "ssl.key.password", &password);
        if !has_any(properties, ["ssl.keystore.key"]) {
            set_default(properties, "ssl.keystore.password", &password);
            set_default(properties, "ssl.truststore.password", &password);
        }
    }
    Ok(warning)
}

/// The file's text, as a value of `setting` that follows the file.
fn reloaded_pem(setting: &str, file: &str) -> anyhow::Result<String> {
    let path = file.to_owned();
    let read_again = move || {
        if !Path::new(&path).is_file() {
            return Err(format!("{path} is missing, or not a regular file"));
        }
        text_file::read(&path, MAX_FILE_BYTES).map_err(|error| error.to_string())
    };
    Ok(tls::follow_provider(setting, file, text_file::read(file, MAX_FILE_BYTES)?, read_again))
}

fn has_any<const N: usize>(properties: &BTreeMap<String, String>, names: [&str; N]) -> bool {
    names.iter().any(|name| properties.contains_key(*name))
}
