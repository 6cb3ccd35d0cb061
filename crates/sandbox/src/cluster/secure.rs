//! `vltava cluster --secure`: the certificates, the administrator and the settings of a secured local cluster.
//!
//! Clients use SASL_SSL with SCRAM. Nodes use mutual TLS with one shared certificate. The authority's key is discarded
//! after signing it, so no other certificate that the nodes trust can be issued.

use std::fs::DirBuilder;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tracing::info;
use vltava_cli::bootstrap::local_cluster::{CLIENT_PROPERTIES, SECRETS};
use vltava_cli::settings_file::{read_settings, write_private};
use vltava_client::Security;
use vltava_host::{clock, fs};
use vltava_security::tls::{Acceptor, CertificateAuthority};
use vltava_setup::password;
use vltava_setup::settings::{self, ADMIN, MECHANISM, NODE_NAME};

const HEADER: &str = "# The administrator of this `vltava cluster --secure`. Use it with --command-config.\n";

/// The files in the data directory of a secured cluster.
pub struct Secrets {
    pub client_properties: PathBuf,
    authority: PathBuf,
    key_store: PathBuf,
    /// The administrator's first password. The cluster keeps any later one.
    password: String,
}

impl Secrets {
    /// Reuses the files of an earlier start, and makes those that are missing.
    pub fn prepare(data_dir: &Path, host: IpAddr) -> anyhow::Result<Self> {
        let data_dir = std::path::absolute(data_dir)?;
        let directory = data_dir.join(SECRETS);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        let secrets = Self {
            client_properties: data_dir.join(CLIENT_PROPERTIES),
            authority: directory.join("ca.pem"),
            key_store: directory.join("node.pem"),
            password: password::of_initial_user(&directory.join(password::ADMIN_FILE))?,
        };
        if !secrets.has_certificate_for(host)? {
            secrets.issue_certificates(host)?;
        }
        Ok(secrets)
    }

    /// The settings of every node, besides its listeners.
    pub fn node_settings(&self) -> Vec<(&'static str, String)> {
        settings::of_node(&self.key_store, &self.authority, NODE_NAME, &self.password)
    }

    /// What a client needs to connect as the administrator, with the first password.
    pub fn login(&self) -> Value {
        json!({
            "mechanism": MECHANISM,
            "username": ADMIN,
            "password": self.password,
            "ca_file": self.authority.display().to_string(),
        })
    }

    /// Writes the administrator's client settings and loads them. The user's changes to the file are kept, except for
    /// the addresses and the authority's path.
    pub fn write_client_properties(&self, bootstrap: &str) -> anyhow::Result<Security> {
        let file = &self.client_properties;
        let mut settings = if file.exists() { read_settings(&file.to_string_lossy())? } else { Default::default() };
        for (name, value) in settings::of_admin(&self.authority, MECHANISM, &self.password) {
            settings.entry(name.to_owned()).or_insert(value);
        }
        settings.insert("bootstrap.servers".to_owned(), bootstrap.to_owned());
        settings.insert("ssl.truststore.location".to_owned(), self.authority.display().to_string());
        write_private(file, &format!("{HEADER}{}", settings::to_properties(settings.clone())))?;
        Security::from_settings(&mut settings.into_iter().collect()).with_context(|| file.display().to_string())
    }

    fn has_certificate_for(&self, host: IpAddr) -> anyhow::Result<bool> {
        if !self.key_store.exists() || !self.authority.exists() {
            return Ok(false);
        }
        let lookup = |name: &str| (name == "ssl.keystore.location").then(|| self.key_store.display().to_string());
        let acceptor = Acceptor::new(&lookup).context("delete the node's key store to get a new one")?;
        let is_current = acceptor.certificates().iter().all(|certificate| clock::now() < certificate.expires_at);
        Ok(is_current && acceptor.missing_name_warning(&host.to_string()).is_none())
    }

    fn issue_certificates(&self, host: IpAddr) -> anyhow::Result<()> {
        let authority = CertificateAuthority::generate("Vltava local cluster CA")?;
        let host = host.to_string();
        let mut hosts = vec!["localhost", "127.0.0.1", "::1"];
        if !hosts.contains(&host.as_str()) {
            hosts.push(&host);
        }
        let node = authority.issue(NODE_NAME, &hosts)?;
        // The key store is written last, so that an interrupted start never leaves one of another authority.
        fs::remove_if_present(&self.key_store)?;
        write_private(&self.authority, &authority.certificate_pem())?;
        write_private(&self.key_store, &node.key_store_pem())?;
        info!(file = %self.authority.display(), "created a certificate authority for clients to trust");
        Ok(())
    }
}

/// Forgetting `--secure` must not open a secured cluster's data to everyone.
pub fn refuse_if_secured(data_dir: &Path) -> anyhow::Result<()> {
    let secrets = data_dir.join(SECRETS);
    ensure!(
        !secrets.exists(),
        "this cluster was started with --secure: add it, or delete {} to run the cluster without security",
        secrets.display()
    );
    Ok(())
}

/// Removes the client properties file if an earlier secured start wrote it.
pub fn remove_client_properties(data_dir: &Path) -> io::Result<()> {
    let file = data_dir.join(CLIENT_PROPERTIES);
    if fs::read_to_string(&file).is_ok_and(|text| text.starts_with(HEADER)) { fs::remove_file(file) } else { Ok(()) }
}
