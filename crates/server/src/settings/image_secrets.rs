//! The official Kafka image's variables that name key stores and password files in its secrets directory.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use vltava_properties::text_file;

/// Where the image expects the files.
pub const DIRECTORY: &str = "/etc/kafka/secrets";

const MAX_PASSWORD_FILE_BYTES: u64 = 64 * 1024;

const STORES: [(&str, &str); 2] =
    [("ssl.keystore.filename", "ssl.keystore.location"), ("ssl.truststore.filename", "ssl.truststore.location")];

const PASSWORDS: [(&str, &str); 3] = [
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
];

/// Replaces the properties of `KAFKA_SSL_*_FILENAME` and `KAFKA_SSL_*_CREDENTIALS` with the settings they stand for.
pub fn resolve(properties: &mut BTreeMap<String, String>, directory: &Path) -> anyhow::Result<()> {
    let file = |properties: &mut BTreeMap<String, String>, name| {
        let file = properties.remove(name).filter(|file| !file.trim().is_empty())?;
        Some(directory.join(file.trim()).display().to_string())
    };
    for (name, setting) in STORES {
        if let Some(file) = file(properties, name) {
            properties.insert(setting.to_owned(), file);
        }
    }
    for (name, setting) in PASSWORDS {
        let Some(file) = file(properties, name) else { continue };
        let variable = format!("KAFKA_{}", name.to_ascii_uppercase().replace('.', "_"));
        // The path stays out of the message, because users put the password itself into the variable.
        let text = text_file::read(&file, MAX_PASSWORD_FILE_BYTES).ok().with_context(|| {
            format!("{variable} must name a readable text file in {} that holds the password", directory.display())
        })?;
        ensure!(text.trim().lines().count() == 1, "{file}, which {variable} names, must hold one line: the password");
        properties.insert(setting.to_owned(), text.trim().to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use vltava_properties::parse;

    use super::resolve;

    #[test]
    fn files_in_the_secrets_directory_become_settings() {
        let directory = tempfile::tempdir().unwrap();
        let store = directory.path().join("a.jks").display().to_string();
        for bytes in [&b"pw"[..], b"pw\n", b"\xef\xbb\xbfpw \r\n\r\n", b"\xff\xfep\0w\0\r\0\n\0"] {
            vltava_host::fs::write(directory.path().join("creds"), bytes).unwrap();
            let mut properties = parse("ssl.keystore.filename=a.jks\nssl.key.credentials=creds").unwrap();
            resolve(&mut properties, directory.path()).unwrap();
            assert_eq!(properties, parse(&format!("ssl.keystore.location={store}\nssl.key.password=pw")).unwrap());
        }
    }

    #[test]
    fn a_password_in_place_of_a_file_name_is_not_shown() {
        let directory = tempfile::tempdir().unwrap();
        let mut properties = parse("ssl.keystore.credentials=hunter2").unwrap();
        let error = format!("{:#}", resolve(&mut properties, directory.path()).unwrap_err());
        assert!(error.starts_with("KAFKA_SSL_KEYSTORE_CREDENTIALS must name") && !error.contains("hunter2"), "{error}");
    }
}
