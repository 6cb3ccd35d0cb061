//! `vltava init`: the files of a secured cluster's hosts and clients (ADR 34).
//!
//! A run reads its directory, plans, checks the common settings, and issues all certificates in memory, so a refusal changes nothing. It then writes
//! the authority, the password and `cluster.json`, and last the files that follow from them. The next run completes an
//! interrupted one.

mod arguments;
mod common;
mod contents;
mod directory;
mod plan;
mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use vltava_host::{clock, random};
use vltava_security::tls::{AuthorityChain, CertificateAuthority};

use crate::files::{self, PRIVATE};
use crate::password::{self, ADMIN_FILE, METRICS_TOKEN_FILE};
use crate::settings::NODE_NAME;
pub use arguments::InitArguments;
use directory::{ADMIN_SETTINGS, Authorities, Authority, CLUSTER, COMMON_SETTINGS, ORIGIN, TRUST_STORE};
use plan::{Given, Holder, Plan, Refusal, Request};
use report::Report;

const SCRIPT: u32 = 0o700;

/// Returns the text for the user.
pub fn run(arguments: &InitArguments) -> anyhow::Result<String> {
    let root = std::path::absolute(&arguments.dir)?;
    let cannot_use = || format!("cannot use {}", root.display());
    if arguments.hosts.is_empty() && !root.exists() {
        return Err(Refusal::NoCluster).with_context(cannot_use);
    }
    let given = arguments.authority.as_deref().map(read_chain).transpose()?;
    let key = TeamKey::read(arguments)?;

    let _lock = files::lock(&root)?;
    let now = clock::now();
    let (existing, mut authorities) = directory::read(&root, now)?;
    let plan = plan::plan(&existing, &request(arguments, given.as_ref(), &authorities)).with_context(cannot_use)?;
    let common_file = root.join(COMMON_SETTINGS);
    let common = files::read_if_present(&common_file)?.unwrap_or_else(|| contents::common(&plan.cluster));
    let setting_warnings =
        common::check(&plan.cluster, &common).with_context(|| format!("cannot use {}", common_file.display()))?;
    if let Some(number) = plan.new_authority {
        authorities.insert(number, new_authority(given, key.as_ref(), &plan)?);
    }
    let signing = &authorities[&plan.cluster.signing_authority];
    ensure!(
        plan.to_issue.is_empty() || existing.cluster.is_none() || now < signing.chain.expires_at(),
        "the authority has expired; replace it with --replace-authority trust, issue and retire"
    );
    let key_stores = issue(&plan, signing, key.as_ref(), arguments.days)?;

    let has_new_password = files::read_if_present(&root.join(ADMIN_FILE))?.is_none_or(|text| text.trim().is_empty());
    let password = password::of_initial_user(&root.join(ADMIN_FILE))?;
    files::set_mode(&root.join(ADMIN_FILE), PRIVATE)?;
    let token_file = root.join(METRICS_TOKEN_FILE);
    let has_new_metrics_token = files::read_if_present(&token_file)?.is_none_or(|text| text.trim().is_empty());
    let metrics_token = password::read_or_create(&token_file)?;
    files::set_mode(&token_file, PRIVATE)?;
    if let Some(number) = plan.new_authority {
        files::write(&root.join(directory::authority_file(number)), &authorities[&number].text, PRIVATE)?;
    }
    if let Some(name) = &arguments.remove {
        files::remove_directory(&root.join(directory::of_holder(&Holder::Host(name.clone()))))?;
    }
    files::write(&root.join(CLUSTER), serde_json::to_string_pretty(&plan.cluster)? + "\n", PRIVATE)?;

    let has_new_common_settings = files::write(&common_file, &common, PRIVATE)?;
    let origin = format!("{}\n{}", plan.cluster.node_name, signing.chain.root_pem());
    let trust_store = trust_store(&plan, &authorities);
    let shared = Shared { root: &root, plan: &plan, common, trust_store, origin, password, metrics_token };
    let has_new_admin_settings = shared.write_for_admin()?;
    let mut changed = BTreeSet::new();
    for holder in &plan.holders {
        if shared.write_for(holder, key_stores.get(holder))? {
            changed.insert(holder);
        }
    }

    let report = Report {
        directory: &arguments.dir,
        plan: &plan,
        is_first_run: existing.cluster.is_none(),
        has_new_password,
        has_new_metrics_token,
        has_new_admin_settings,
        has_new_common_settings,
        common_settings: &shared.common,
        setting_warnings,
        removed: arguments.remove.as_deref(),
        changed,
        expiries: plan.holders.iter().filter_map(|holder| Some((holder, directory::expiry(&root, holder)?))).collect(),
        newest_authority: &authorities[plan.trusted.end()].chain,
        days: arguments.days,
        now,
    };
    Ok(report.text())
}

fn read_chain(file: &Path) -> anyhow::Result<AuthorityChain> {
    AuthorityChain::from_pem(&files::read(file)?).with_context(|| format!("cannot use --authority {}", file.display()))
}

fn request(arguments: &InitArguments, given: Option<&AuthorityChain>, authorities: &Authorities) -> Request {
    let authority = match given {
        None => Given::Nothing,
        Some(chain) if authorities.values().any(|known| known.chain == *chain) => Given::Known,
        Some(_) => Given::Unknown,
    };
    Request {
        hosts: arguments.hosts.clone(),
        clients: arguments.client.clone(),
        remove: arguments.remove.clone(),
        renew: arguments.renew,
        authority,
        step: arguments.replace_authority,
        // Clusters that share a team's authority must not admit each other's nodes.
        node_name: format!("{NODE_NAME}-{:016x}", random::u64()),
    }
}

/// The key of `--authority-key`.
struct TeamKey {
    file: PathBuf,
    pem: String,
    password: Option<String>,
}

impl TeamKey {
    fn read(arguments: &InitArguments) -> anyhow::Result<Option<Self>> {
        let Some(file) = &arguments.authority_key else { return Ok(None) };
        let password = arguments.authority_key_password_file.as_deref().map(files::read).transpose()?;
        let password = password.map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
        Ok(Some(Self { file: file.clone(), pem: files::read(file)?, password }))
    }

    fn unlock(&self, chain: &AuthorityChain) -> anyhow::Result<CertificateAuthority> {
        CertificateAuthority::load(chain.clone(), &self.pem, self.password.as_deref())
            .with_context(|| format!("cannot sign with --authority-key {}", self.file.display()))
    }
}

fn new_authority(given: Option<AuthorityChain>, key: Option<&TeamKey>, plan: &Plan) -> anyhow::Result<Authority> {
    match (given, key) {
        (Some(chain), Some(key)) => {
            // A stored authority is final, so it must prove first that it can serve every host.
            let authority = key.unlock(&chain)?;
            for host in &plan.cluster.hosts {
                issue_one(&authority, plan, &Holder::Host(host.name.clone()), 1)?;
            }
            Ok(Authority { text: chain.pem(), chain })
        }
        (None, Some(_)) => bail!("name the new authority with --authority, or omit --authority-key to generate one"),
        _ => {
            // Some clients find an issuer by its name alone, and trust two authorities during a replacement.
            let authority = CertificateAuthority::generate(&format!("Vltava authority {:016x}", random::u64()))?;
            Ok(Authority { text: authority.key_pem() + &authority.chain().pem(), chain: authority.chain().clone() })
        }
    }
}

/// Returns the new key stores.
fn issue(
    plan: &Plan,
    signing: &Authority,
    key: Option<&TeamKey>,
    days: u32,
) -> anyhow::Result<BTreeMap<Holder, String>> {
    if plan.to_issue.is_empty() {
        return Ok(BTreeMap::new());
    }
    let authority = if signing.text.contains("PRIVATE KEY") {
        CertificateAuthority::load(signing.chain.clone(), &signing.text, None)?
    } else {
        key.context("this run issues certificates with your own authority; add --authority-key")?
            .unlock(&signing.chain)?
    };
    plan.to_issue.iter().map(|holder| Ok((holder.clone(), issue_one(&authority, plan, holder, days)?))).collect()
}

fn issue_one(authority: &CertificateAuthority, plan: &Plan, holder: &Holder, days: u32) -> anyhow::Result<String> {
    let (name, issued) = match holder {
        Holder::Host(name) => (name, authority.issue_for_node(&plan.cluster.node_name, &[name.as_str()], days)),
        Holder::Client(name) => (name, authority.issue_for_client(name, days)),
    };
    Ok(issued.with_context(|| format!("cannot issue a certificate for {name}"))?.key_store_pem())
}

fn trust_store(plan: &Plan, authorities: &Authorities) -> String {
    let mut roots: Vec<String> = plan.trusted.clone().map(|number| authorities[&number].chain.root_pem()).collect();
    roots.dedup();
    roots.concat()
}

/// What the files of the administrator, the hosts and the clients are made from.
struct Shared<'a> {
    root: &'a Path,
    plan: &'a Plan,
    common: String,
    trust_store: String,
    origin: String,
    password: String,
    metrics_token: String,
}

impl Shared<'_> {
    /// Returns whether the administrator's settings changed.
    fn write_for_admin(&self) -> anyhow::Result<bool> {
        let trust_store = self.root.join(TRUST_STORE);
        files::write(&trust_store, &self.trust_store, PRIVATE)?;
        let settings = contents::admin(&self.plan.cluster, &trust_store, &self.password);
        files::write(&self.root.join(ADMIN_SETTINGS), settings, PRIVATE)
    }

    /// Returns whether any file changed.
    fn write_for(&self, holder: &Holder, new_key_store: Option<&String>) -> anyhow::Result<bool> {
        let cluster = &self.plan.cluster;
        let own = self.root.join(directory::of_holder(holder));
        let key_store = self.root.join(directory::key_store(holder));
        let mut changed = files::write(&own.join(TRUST_STORE), &self.trust_store, PRIVATE)?;
        if let Some(text) = new_key_store {
            changed |= files::write(&key_store, text, PRIVATE)?;
        }
        let Some(host) = cluster.host(holder) else {
            let settings = contents::client(cluster, &key_store, &own.join(TRUST_STORE));
            return Ok(files::write(&own.join("client.properties"), settings, PRIVATE)? || changed);
        };
        let settings = contents::server(cluster, host, &self.common);
        changed |= files::write(&own.join("server.properties"), settings, PRIVATE)?;
        changed |= files::write(&own.join(ORIGIN), &self.origin, PRIVATE)?;
        changed |= files::write(&own.join(ADMIN_FILE), &self.password, PRIVATE)?;
        changed |= files::write(&own.join(METRICS_TOKEN_FILE), &self.metrics_token, PRIVATE)?;
        changed |= files::write(&own.join("vltava.service"), contents::UNIT, PRIVATE)?;
        changed |= files::write(&own.join("install"), contents::INSTALL_SCRIPT, SCRIPT)?;
        Ok(changed)
    }
}
