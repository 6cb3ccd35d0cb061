//! Resolves `${provider:[path:]key}` in static settings with Kafka's three built-in config providers (KIP-421).

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail};
use vltava_broker::config::Values;
use vltava_host::fs;

const PREFIX: &str = "config.providers.";

/// Replaces references to the providers in `config.providers`, and consumes the settings that name their classes.
pub fn resolve(properties: &mut BTreeMap<String, String>) -> anyhow::Result<()> {
    let mut classes = BTreeMap::new();
    for provider in Values::new(properties).list("config.providers") {
        let restriction = format!("{PREFIX}{provider}.param.allow");
        if let Some((name, _)) =
            properties.iter().find(|(name, value)| name.starts_with(&restriction) && value.trim() != ".*")
        {
            bail!(
                "{name} is a security setting that Vltava does not enforce; remove it to run without that protection"
            );
        }
        classes.extend(properties.remove(&format!("{PREFIX}{provider}.class")).map(|class| (provider, class)));
    }
    for (name, value) in properties {
        *value = substitute(value, &classes).with_context(|| format!("cannot resolve {name}"))?;
    }
    Ok(())
}

/// As in Kafka, a reference to an undeclared provider stays as it is.
fn substitute(mut text: &str, classes: &BTreeMap<String, String>) -> anyhow::Result<String> {
    let mut resolved = String::new();
    while let Some((before, rest)) = text.split_once("${")
        && let Some((reference, after)) = rest.split_once('}')
    {
        resolved += before;
        resolved +=
            &match reference.split_once(':').and_then(|(provider, target)| Some((classes.get(provider)?, target))) {
                Some((class, target)) => look_up(class.trim(), target)?,
                None => format!("${{{reference}}}"),
            };
        text = after;
    }
    Ok(resolved + text)
}

fn look_up(class: &str, target: &str) -> anyhow::Result<String> {
    let (path, key) = target.split_once(':').unwrap_or(("", target));
    match class.strip_prefix("org.apache.kafka.common.config.provider.") {
        Some("EnvVarConfigProvider") => {
            std::env::var(key).ok().with_context(|| format!("the variable {key} is not set"))
        }
        Some("FileConfigProvider") => {
            super::read_properties(Path::new(path))?.remove(key).with_context(|| format!("{path} does not set {key}"))
        }
        Some("DirectoryConfigProvider") => {
            fs::read_to_string(Path::new(path).join(key)).with_context(|| format!("cannot read {path}/{key}"))
        }
        _ => bail!("{class} is not one of Kafka's built-in config providers"),
    }
}
