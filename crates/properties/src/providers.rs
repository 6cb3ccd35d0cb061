//! Resolves `${provider:[path:]key}` in the settings of nodes and tools with Kafka's three built-in config providers
//! (KIP-421), within their allow lists (KIP-887, KIP-993).

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use vltava_host::fs;
use vltava_pattern::Pattern;
use vltava_security::tls;

struct Provider {
    class: String,
    /// Directories or files, separated by commas.
    allowed_paths: Option<String>,
    allowed_variables: Option<String>,
    /// Whether it must refuse a pipe, on which a second read could wait forever.
    is_reading_again: bool,
}

/// Replaces references to the providers in `config.providers`, and consumes the settings that configure them.
pub fn resolve(properties: &mut BTreeMap<String, String>) -> anyhow::Result<()> {
    let providers = take_providers(properties);
    for (name, value) in properties {
        *value = substitute(value, &providers).with_context(|| format!("cannot resolve {name}"))?;
    }
    Ok(())
}

/// As [`resolve`], for a server: TLS in this process then reloads PEM text when its provider's files change.
pub fn resolve_and_follow(properties: &mut BTreeMap<String, String>) -> anyhow::Result<()> {
    let mut references = properties.clone();
    resolve(properties)?;
    let mut providers = take_providers(&mut references);
    providers.values_mut().for_each(|provider| provider.is_reading_again = true);
    let providers = Arc::new(providers);
    for (name, value) in properties {
        let providers = Arc::clone(&providers);
        let reference = references[name].clone();
        let again = move || substitute(&reference, &providers).map_err(|error| format!("{error:#}"));
        *value = tls::follow_provider(name, &references[name], std::mem::take(value), again);
    }
    Ok(())
}

fn take_providers(properties: &mut BTreeMap<String, String>) -> BTreeMap<String, Provider> {
    let mut providers = BTreeMap::new();
    let names = properties.get("config.providers").cloned().unwrap_or_default();
    for name in names.split(',').map(str::trim) {
        let mut take = |setting| properties.remove(&format!("config.providers.{name}.{setting}"));
        if let Some(class) = take("class") {
            let allowed_paths = take("param.allowed.paths");
            let allowed_variables = take("param.allowlist.pattern");
            providers
                .insert(name.to_owned(), Provider { class, allowed_paths, allowed_variables, is_reading_again: false });
        }
    }
    providers
}

/// As in Kafka, a reference to an undeclared provider stays as it is.
fn substitute(mut text: &str, providers: &BTreeMap<String, Provider>) -> anyhow::Result<String> {
    let mut resolved = String::new();
    while let Some((before, rest)) = text.split_once("${")
        && let Some((reference, after)) = rest.split_once('}')
    {
        resolved += before;
        resolved += &match reference.split_once(':').and_then(|(name, target)| Some((providers.get(name)?, target))) {
            Some((provider, target)) => provider.look_up(target)?,
            None => format!("${{{reference}}}"),
        };
        text = after;
    }
    Ok(resolved + text)
}

impl Provider {
    fn look_up(&self, target: &str) -> anyhow::Result<String> {
        let (path, key) = target.split_once(':').unwrap_or(("", target));
        match self.class.trim().strip_prefix("org.apache.kafka.common.config.provider.") {
            Some("EnvVarConfigProvider") => {
                if let Some(pattern) = &self.allowed_variables {
                    let allowed = Pattern::new(pattern.trim()).context("invalid allowlist.pattern")?;
                    ensure!(
                        allowed.is_match(key),
                        "the variable {key} does not match the provider's allowlist.pattern"
                    );
                }
                std::env::var(key).ok().with_context(|| format!("the variable {key} is not set"))
            }
            Some("FileConfigProvider") => {
                let bytes = self.read(Path::new(path))?;
                let unreadable = || format!("cannot read {path}");
                let value = crate::parse_bytes(&bytes).with_context(unreadable)?.remove(key);
                value.with_context(|| format!("{path} does not set {key}"))
            }
            Some("DirectoryConfigProvider") => String::from_utf8(self.read(&Path::new(path).join(key))?)
                .ok()
                .with_context(|| format!("{path}/{key} is not UTF-8")),
            _ => bail!("{} is not one of Kafka's built-in config providers", self.class.trim()),
        }
    }

    fn read(&self, path: &Path) -> anyhow::Result<Vec<u8>> {
        if let Some(list) = self.allowed_paths.as_deref().filter(|list| !list.trim().is_empty()) {
            let mut allowed = list.split(',').map(str::trim).filter(|allowed| !allowed.is_empty());
            let is_allowed = allowed.any(|allowed| path.starts_with(allowed))
                && path.components().all(|component| component != Component::ParentDir);
            ensure!(is_allowed, "{} is not within the provider's allowed.paths", path.display());
        }
        let is_special = self.is_reading_again && fs::metadata(path).is_ok_and(|metadata| !metadata.is_file());
        ensure!(!is_special, "{} is not a regular file", path.display());
        fs::read(path).with_context(|| format!("cannot read {}", path.display()))
    }
}
