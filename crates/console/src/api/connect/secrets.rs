//! Keeps the passwords in a connector's config out of the pages. Kafka's worker returns them in the clear.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use regex::Regex;

use crate::Error;

pub type Config = BTreeMap<String, Option<String>>;

/// Kafka's placeholder for a secret. Vltava's worker uses it too, and reads it in an update as the current secret.
const HIDDEN: &str = "[hidden]";

static SECRET_NAME: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"passw|passphrase|[._-]pass$|pwd|secret|token|credential|jaas|user\.info|authorization|keyfile|(store|api|private|access|account)[._-]?key",
    )
});
static SECRET_IN_VALUE: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(passw(or)?d|\bpass|passphrase|pwd|secret|token|(api|access|account)[_-]?key)\s*=|://[^:/@?]*:[^?]*@|jdbc:oracle:\w+:[^/@]+/.+@|(authorization|api-?key)\s*:",
    )
});
static REFERENCE: LazyLock<Regex> = LazyLock::new(|| pattern(r"^\$\{[^}:]*:[^}]*\}$"));

/// Hides the settings that the plugin declares as `passwords`, and those whose name or value suggests a secret.
pub fn hide(config: &mut Config, passwords: &BTreeSet<String>) {
    for (name, value) in config {
        let Some(value) = value else { continue };
        let reveals_nothing = value.is_empty() || value.contains(HIDDEN) || REFERENCE.is_match(value);
        if !reveals_nothing
            && (passwords.contains(name) || SECRET_NAME.is_match(name) || SECRET_IN_VALUE.is_match(value))
        {
            *value = HIDDEN.to_owned();
        }
    }
}

/// Gives each setting that is still hidden in `edited` its `current` value.
pub fn restore(edited: &mut Config, current: &Config) -> Result<(), Error> {
    for (name, value) in edited {
        let Some(value) = value.as_mut().filter(|value| value.contains(HIDDEN)) else { continue };
        match current.get(name).and_then(Option::as_ref) {
            Some(current) if value == HIDDEN => value.clone_from(current),
            Some(current) if current.contains(HIDDEN) => {}
            _ => return Err(Error::invalid(format!("{name} contains {HIDDEN}: enter its real value"))),
        }
    }
    Ok(())
}

fn pattern(text: &str) -> Regex {
    Regex::new(&format!("(?i){text}")).expect("a valid pattern")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(pairs: &[(&str, &str)]) -> Config {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned()))).collect()
    }

    #[test]
    fn secrets_are_hidden_and_survive_an_edit() {
        let secrets = [
            ("connection.Password", "a"),
            ("aws.secret.access.key", "b"),
            ("connection.uri", "mongodb://user:c@db/"),
            ("connection.url", "jdbc:sqlserver://db;password=d"),
            ("declared", "e"),
            ("azure.connection.string", "Endpoint=sb://bus/;SharedAccessKey=f"),
            ("database.url", "jdbc:oracle:thin:scott/g@db:1521/orcl"),
            ("headers", "X-Api-Key: h"),
            ("http.api-key", "i"),
            ("redis.pass", "j"),
            ("first.url", "jdbc:postgresql://db/?passwd=k"),
            ("second.url", "jdbc:postgresql://db/?ssl=true&pass=l"),
        ];
        let others = [
            ("key.converter", "String"),
            ("db.password", "${file:/run/db:password}"),
            ("url", "http://db:80/"),
            ("oracle.url", "jdbc:oracle:thin:@//db:1521/orcl"),
            ("masked.url", "jdbc:postgresql://db/?password=[hidden]"),
        ];
        let current = config(&[&secrets[..], &others].concat());
        let mut shown = current.clone();
        hide(&mut shown, &["declared".to_owned()].into());
        assert_eq!(shown, config(&[&secrets.map(|(name, _)| (name, HIDDEN))[..], &others].concat()));
        restore(&mut shown, &current).unwrap();
        assert_eq!(shown, current);
    }

    #[test]
    fn the_placeholder_never_becomes_a_password() {
        let current = config(&[("password", "a")]);
        for edited in [("renamed", HIDDEN), ("password", "[hidden]b")] {
            assert!(restore(&mut config(&[edited]), &current).is_err(), "{edited:?}");
        }
    }
}
