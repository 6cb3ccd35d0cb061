//! The layout of the directory of `vltava init`, and what earlier runs left in it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use vltava_security::tls::AuthorityChain;
use vltava_types::TimestampMs;

use super::arguments::{client_name, host_name};
use super::plan::{Cluster, Existing, Holder};
use crate::files;

pub const CLUSTER: &str = "cluster.json";
pub const COMMON_SETTINGS: &str = "common.properties";
pub const ADMIN_SETTINGS: &str = "admin.properties";
pub const TRUST_STORE: &str = "ca.pem";
/// What `install.sh` compares: the nodes' name on one line, and then the root of the host's certificate.
pub const ORIGIN: &str = "origin";

const AUTHORITIES: &str = "authorities";
const HOSTS: &str = "hosts";
const CLIENTS: &str = "clients";

/// The trusted authorities, by number.
pub type Authorities = BTreeMap<u32, Authority>;

pub struct Authority {
    pub chain: AuthorityChain,
    /// The content of its file: the certificates, and the key of a generated authority.
    pub text: String,
}

pub fn authority_file(number: u32) -> PathBuf {
    Path::new(AUTHORITIES).join(format!("{number}.pem"))
}

pub fn of_holder(holder: &Holder) -> PathBuf {
    match holder {
        Holder::Host(name) => Path::new(HOSTS).join(name),
        Holder::Client(name) => Path::new(CLIENTS).join(name),
    }
}

pub fn key_store(holder: &Holder) -> PathBuf {
    of_holder(holder).join(match holder {
        Holder::Host(_) => "node.pem",
        Holder::Client(_) => "client.pem",
    })
}

/// `None` if the certificate is missing or unreadable.
pub fn expiry(root: &Path, holder: &Holder) -> Option<TimestampMs> {
    let text = files::read(&root.join(key_store(holder))).ok()?;
    Some(AuthorityChain::from_pem(&text).ok()?.expires_at())
}

pub fn read(root: &Path, now: TimestampMs) -> anyhow::Result<(Existing, Authorities)> {
    let cluster = read_cluster(&root.join(CLUSTER))?;
    let names = files::list(&root.join(AUTHORITIES))?;
    let numbers = names.iter().filter_map(|name| name.strip_suffix(".pem")?.parse::<u32>().ok());
    let signing = cluster.as_ref().map(|cluster| cluster.signing_authority);
    let newest_authority = numbers.chain(signing).max().unwrap_or(0);

    let mut authorities = Authorities::new();
    let oldest = cluster.as_ref().map_or(1, |cluster| cluster.oldest_trusted_authority);
    for number in oldest..=newest_authority {
        let file = root.join(authority_file(number));
        let text = files::read(&file).context("restore the cluster's authority from a backup")?;
        let chain = AuthorityChain::from_pem(&text).with_context(|| file.display().to_string())?;
        authorities.insert(number, Authority { chain, text });
    }

    let hosts = files::list(&root.join(HOSTS))?.into_iter().filter(|name| host_name(name).is_ok());
    let clients = files::list(&root.join(CLIENTS))?.into_iter().filter(|name| client_name(name).is_ok());
    let mut certificates = BTreeMap::new();
    for holder in hosts.map(Holder::Host).chain(clients.map(Holder::Client)) {
        let is_removed = matches!(holder, Holder::Host(_))
            && cluster.as_ref().is_some_and(|cluster| cluster.host(&holder).is_none());
        if is_removed || !root.join(of_holder(&holder)).is_dir() {
            continue;
        }
        let text = files::read_if_present(&root.join(key_store(&holder)))?.unwrap_or_default();
        // A root that was renewed with its old key has also issued the old certificates. The signing one comes first.
        let mut issuers = signing.into_iter().chain(authorities.keys().copied());
        let issuer = issuers.find(|number| authorities[number].chain.has_issued(&text, now));
        certificates.insert(holder, issuer);
    }
    Ok((Existing { cluster, newest_authority, certificates }, authorities))
}

fn read_cluster(file: &Path) -> anyhow::Result<Option<Cluster>> {
    let Some(text) = files::read_if_present(file)? else { return Ok(None) };
    let parse = || {
        let cluster: Cluster = vltava_json::from_str(&text)?;
        ensure!(cluster.hosts.iter().any(|host| host.is_voter), "no host is a voter");
        ensure!((1..=cluster.signing_authority).contains(&cluster.oldest_trusted_authority), "no authority signs");
        for host in &cluster.hosts {
            host_name(&host.name).map_err(|problem| anyhow!(problem))?;
        }
        Ok(Some(cluster))
    };
    parse().with_context(|| format!("{} is invalid", file.display()))
}
