//! Resolves `${provider:[path:]key}` references (KIP-297), and keeps secrets out of responses and logs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use vltava_connect_api::mask::{HIDDEN, REFERENCE};
use vltava_connect_api::{Config, ConfigError, FileAccess, Properties};
use vltava_security::tls;

/// Reads a properties file for `${file:…}`.
pub type ReadProperties = fn(&Path) -> anyhow::Result<Properties>;

/// Shorter values occur in messages by chance.
const MIN_SCRUBBED_BYTES: usize = 4;

/// The config providers by name. `file` and `env` need no declaration.
#[derive(Clone)]
pub(crate) struct Providers {
    providers: Arc<BTreeMap<String, Provider>>,
    read_properties: ReadProperties,
}

/// The values that references stood for.
#[derive(Default)]
pub(crate) struct Secrets(Vec<String>);

enum Provider {
    File { allowed: Option<FileAccess> },
    Directory { allowed: Option<FileAccess> },
    Environment { allowed: Option<vltava_pattern::Pattern> },
}

impl Providers {
    pub(crate) fn new(worker: &Config, read_properties: ReadProperties) -> Result<Self, ConfigError> {
        let mut providers = BTreeMap::new();
        for name in ["file", "env"].map(str::to_owned).into_iter().chain(worker.list("config.providers")) {
            let config = worker.section(&format!("config.providers.{name}."));
            let class = match (config.get("class"), name.as_str()) {
                (None, "file") => "FileConfigProvider",
                (None, "env") => "EnvVarConfigProvider",
                _ => config.text("class")?,
            };
            let paths = "param.allowed.paths";
            let pattern = "param.allowlist.pattern";
            let setting = format!("config.providers.{name}.{paths}");
            let allowed = config.get(paths).map(|_| FileAccess::within(config.list(paths), &setting));
            let provider = match class.trim_start_matches("org.apache.kafka.common.config.provider.") {
                "FileConfigProvider" => Provider::File { allowed },
                "DirectoryConfigProvider" => Provider::Directory { allowed },
                "EnvVarConfigProvider" => Provider::Environment {
                    allowed: config.get(pattern).map(|_| config.java_pattern(pattern)).transpose()?,
                },
                _ => return Err(config.invalid("class", "not one of Kafka's built-in config providers")),
            };
            providers.insert(name, provider);
        }
        Ok(Self { providers: Arc::new(providers), read_properties })
    }

    /// Resolves the worker's own settings. Its clients then reload PEM text when the provider's files change.
    pub(crate) fn resolve_and_follow(&self, properties: &Properties) -> Result<Config, ConfigError> {
        let mut resolved = self.resolve(properties, Origin::File)?.0.values().clone();
        for (name, value) in &mut resolved {
            let providers = self.clone();
            let reference = Properties::from([(name.clone(), properties[name].clone())]);
            let again = move || {
                let (config, _) = providers.resolve(&reference, Origin::File).map_err(|error| error.message)?;
                Ok(config.values().values().cloned().collect())
            };
            *value = tls::follow_provider(name, &properties[name], std::mem::take(value), again);
        }
        Ok(Config::new(resolved))
    }

    /// Replaces references. As in Kafka, one to an unknown provider stays as it is.
    pub(crate) fn resolve(&self, properties: &Properties, origin: Origin) -> Result<(Config, Secrets), ConfigError> {
        let mut resolved = Properties::new();
        let mut secrets = Secrets::default();
        for (name, value) in properties {
            let mut text = String::new();
            let mut copied = 0;
            for reference in REFERENCE.captures_iter(value) {
                let Some(provider) = self.providers.get(&reference[1]) else { continue };
                let secret = self.look_up(provider, &reference[1], &reference[2], origin).map_err(|error| {
                    ConfigError::new(name, format!("cannot resolve {} in {name}: {error:#}", &reference[0]))
                })?;
                let range = reference.get_match().range();
                text.extend([&value[copied..range.start], &secret]);
                copied = range.end;
                secrets.0.push(secret.trim().to_owned());
            }
            resolved.insert(name.clone(), text + &value[copied..]);
        }
        Ok((Config::new(resolved), secrets))
    }

    /// A request could copy any value into a topic, so it may use only a provider that the operator has restricted.
    fn look_up(&self, provider: &Provider, name: &str, target: &str, origin: Origin) -> anyhow::Result<String> {
        let (path, key) = target.split_once(':').unwrap_or(("", target));
        let unrestricted = |parameter: &str| {
            let setting = format!("config.providers.{name}.param.{parameter}");
            ensure!(origin == Origin::File, "a request may use this provider only if the worker sets {setting}");
            Ok(())
        };
        let check = |allowed: &Option<FileAccess>, path: &Path| match allowed {
            Some(allowed) => Ok(allowed.check(path)?),
            None => unrestricted("allowed.paths"),
        };
        match provider {
            Provider::File { allowed } => {
                ensure!(!path.is_empty(), "write it ${{{name}:PATH:KEY}}");
                check(allowed, Path::new(path))?;
                (self.read_properties)(Path::new(path))?
                    .remove(key)
                    .with_context(|| format!("{path} does not set {key}"))
            }
            Provider::Directory { allowed } => {
                let file = Path::new(path).join(key);
                check(allowed, &file)?;
                vltava_host::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))
            }
            Provider::Environment { allowed } => {
                match allowed {
                    Some(allowed) => {
                        ensure!(allowed.is_match(key), "{key} does not match the provider's allowlist.pattern")
                    }
                    None => unrestricted("allowlist.pattern")?,
                }
                std::env::var(key).ok().with_context(|| format!("the variable {key} is not set"))
            }
        }
    }
}

impl Secrets {
    pub(crate) fn scrub(&self, message: String) -> String {
        let secrets = self.0.iter().filter(|secret| secret.len() >= MIN_SCRUBBED_BYTES);
        secrets.fold(message, |message, secret| message.replace(secret, HIDDEN))
    }
}

/// Who supplied a connector's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The operator, who may name any file and secret.
    File,
    /// A request, which may name only those that the worker's settings allow.
    Rest,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(worker: &str, value: &str, origin: Origin) -> Result<String, String> {
        let read: ReadProperties = |_| Ok(Config::parse("key=hunter2").values().clone());
        let providers = Providers::new(&Config::parse(worker), read).unwrap();
        let (config, secrets) =
            providers.resolve(&[("a".to_owned(), value.to_owned())].into(), origin).map_err(|error| error.message)?;
        let value = config.text("a").unwrap().to_owned();
        assert!(!secrets.scrub(value.clone()).contains("hunter2"));
        Ok(value)
    }

    #[test]
    fn only_references_to_providers_are_replaced() {
        let resolved = resolve("", "${topic}-${file:/s/db:key}-${vault:x}-${env:CARGO_PKG_NAME}", Origin::File);
        assert_eq!(resolved.unwrap(), "${topic}-hunter2-${vault:x}-vltava-connect");
        let error = resolve("", "${file:/s/db:other}", Origin::File).unwrap_err();
        assert_eq!(error, "cannot resolve ${file:/s/db:other} in a: /s/db does not set other");
    }

    #[test]
    fn requests_use_only_restricted_providers() {
        let worker =
            "config.providers.file.param.allowed.paths=/s config.providers.env.param.allowlist.pattern=CARGO_PKG_.*";
        for reference in ["${file:/s/db:key}", "${env:CARGO_PKG_NAME}"] {
            assert!(resolve("", reference, Origin::Rest).unwrap_err().contains("only if the worker sets"));
            assert!(resolve(worker, reference, Origin::Rest).is_ok());
        }
        for origin in [Origin::File, Origin::Rest] {
            assert!(resolve(worker, "${file:/t/db:key}", origin).unwrap_err().contains("outside"));
            assert!(resolve(worker, "${env:PATH}", origin).unwrap_err().contains("allowlist"));
        }
    }
}
