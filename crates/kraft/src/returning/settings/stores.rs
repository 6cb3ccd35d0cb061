//! Names the format of each key store and trust store. Vltava reads it from the content, and Kafka from the settings.

use std::path::Path;

use super::Referenced;
use super::file::{File, prefixed};
use super::listeners::KafkaListener;
use crate::returning::Findings;

const JCEKS_MAGIC: [u8; 4] = [0xce; 4];

pub(super) fn write(referenced: &Referenced, listeners: &[KafkaListener], file: &mut File, findings: &mut Findings) {
    let with_tls = Vec::from_iter(listeners.iter().filter(|it| it.protocol.uses_tls()).map(|it| it.name.as_str()));
    for listener in &with_tls {
        for (store, inline) in [("ssl.keystore", "ssl.keystore.key"), ("ssl.truststore", "ssl.truststore.certificates")]
        {
            let location = file.of_listener(listener, &format!("{store}.location")).map(str::to_owned);
            let is_at_location = |path: &str| {
                location.as_ref().is_some_and(|it| referenced.working_directory.join(path) == Path::new(it))
            };
            let stored = referenced.stores.iter().find(|(path, _)| is_at_location(path)).map(|(_, bytes)| &bytes[..]);
            let Some(content) = file.of_listener(listener, inline).map(str::as_bytes).or(stored) else { continue };
            let is_jceks = content.starts_with(&JCEKS_MAGIC);
            let text = String::from_utf8_lossy(content).into_owned();
            let is_pem = text.contains("-----BEGIN ");
            let type_setting = format!("{store}.type");
            let named = file.of_listener(listener, &type_setting).unwrap_or("JKS").to_ascii_uppercase();
            if is_pem || is_jceks {
                file.set_for_listener(listener, &type_setting, if is_pem { "PEM" } else { "JCEKS" });
            } else if named != "JKS" && named != "PKCS12" {
                // Java reads both formats under either name.
                file.set_for_listener(listener, &type_setting, "PKCS12");
            }
            if !is_pem {
                continue;
            }
            // Kafka rejects a password that it does not need.
            unset(file, &with_tls, listener, &format!("{store}.password"));
            if store == "ssl.keystore" && !text.contains("BEGIN ENCRYPTED PRIVATE KEY") {
                unset(file, &with_tls, listener, "ssl.key.password");
                if !text.contains("BEGIN PRIVATE KEY") {
                    let input = location.map(|path| format!(" -in '{path}'")).unwrap_or_default();
                    findings.refuse(format_args!(
                        "Kafka cannot read the private key of listener {listener}, which is not in PKCS#8 form. Replace \
                         the key with the output of `openssl pkcs8 -topk8 -nocrypt{input}`, or give cert-manager \
                         privateKey.encoding: PKCS8"
                    ));
                }
            }
        }
    }
}

/// Takes a setting from one listener. The others keep the value that they see.
fn unset(file: &mut File, listeners: &[&str], listener: &str, name: &str) {
    if let Some(shared) = file.0.remove(name) {
        for other in listeners {
            file.0.entry(prefixed(other, name)).or_insert_with(|| shared.clone());
        }
    }
    file.remove(&prefixed(listener, name));
}
