//! The secrets of `deploy/compose/secured.yml`, for `make-secrets` beside it.
//!
//! The files and the certificates' subjects are those of earlier releases, so either release's secrets work with either
//! release's compose file.

use std::path::Path;

use anyhow::Context as _;
use vltava_security::tls::{AuthorityChain, CertificateAuthority};

use crate::files::{self, PRIVATE, PRIVATE_DIRECTORY};
use crate::password::{self, METRICS_TOKEN_FILE};
use crate::settings;

const BROKERS: [&str; 3] = ["broker-1", "broker-2", "broker-3"];
const VALID_DAYS: u32 = 365;

/// The container's user must read its directory. The mode of the parent keeps the host's other users out.
const SHARED: u32 = 0o644;
const SHARED_DIRECTORY: u32 = 0o755;

/// Keeps the authority and the passwords, and renews the brokers' certificates. Returns the text for the user.
pub fn run(directory: &Path) -> anyhow::Result<String> {
    let directory = std::path::absolute(directory)?;
    let _lock = files::lock(&directory)?;
    files::set_mode(&directory, PRIVATE_DIRECTORY)?;
    let authority = authority(&directory)?;
    let admin_password = password::read_or_create(&directory.join(password::ADMIN_FILE))?;
    let logins = format!(
        "KafkaServer {{
    org.apache.kafka.common.security.plain.PlainLoginModule required user_admin=\"{admin_password}\";
    org.apache.kafka.common.security.scram.ScramLoginModule required;
}};
"
    );
    let metrics_token = metrics_token(&directory.join("prometheus"))?;
    let trusted = files::read(&directory.join("ca.pem"))?;
    for broker in BROKERS {
        let own = directory.join(broker);
        let password_file = own.join("keystore.password");
        let store_password = password::read_or_create(&password_file)?;
        let issued = authority.issue_for_node(broker, &[broker, "localhost", "127.0.0.1"], VALID_DAYS)?;
        files::write(&own.join("keystore.p12"), issued.key_store_pkcs12(&store_password)?, SHARED)?;
        files::write(&own.join("ca.pem"), &trusted, SHARED)?;
        files::write(&own.join("jaas.conf"), &logins, SHARED)?;
        files::write(&own.join(METRICS_TOKEN_FILE), &metrics_token, SHARED)?;
        files::set_mode(&password_file, SHARED)?;
        files::set_mode(&own, SHARED_DIRECTORY)?;
    }
    let admin = settings::of_admin(&directory.join("ca.pem"), "PLAIN", &admin_password);
    let admin_file = directory.join("admin.properties");
    files::write(&admin_file, settings::to_properties(admin), PRIVATE)?;
    Ok(format!("Clients connect with {}\n", admin_file.display()))
}

/// Prometheus mounts a directory that has nothing else.
fn metrics_token(directory: &Path) -> anyhow::Result<String> {
    let file = directory.join(METRICS_TOKEN_FILE);
    let token = password::read_or_create(&file)?;
    files::set_mode(&file, SHARED)?;
    files::set_mode(directory, SHARED_DIRECTORY)?;
    Ok(token)
}

fn authority(directory: &Path) -> anyhow::Result<CertificateAuthority> {
    let certificate_file = directory.join("ca.pem");
    let key_file = directory.join("ca.key");
    let certificate = files::read_if_present(&certificate_file)?.unwrap_or_default();
    if !certificate.is_empty() {
        let key = files::read(&key_file)?;
        return AuthorityChain::from_pem(&certificate)
            .and_then(|chain| CertificateAuthority::load(chain, &key, None))
            .with_context(|| format!("cannot use the authority {}", certificate_file.display()));
    }
    let authority = CertificateAuthority::generate("Vltava compose authority")?;
    // The certificate is written last, because it marks the authority as complete.
    files::write(&key_file, authority.key_pem(), PRIVATE)?;
    files::write(&certificate_file, authority.certificate_pem(), PRIVATE)?;
    Ok(authority)
}
