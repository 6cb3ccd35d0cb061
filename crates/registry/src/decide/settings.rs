//! The configs and modes of subjects and of the whole registry. A subject can have them before it has a version.

use super::{Decision, check_capacity, check_writable, describe};
use crate::error::{Code, Error, Result};
use crate::limits::MAX_ENTRIES;
use crate::records::{Config, Mode, Record};
use crate::state::{State, Visible};

/// Keeps the values that `change` omits.
pub fn set_config(state: &State, scope: Option<&str>, change: &Config) -> Result<Decision<()>> {
    check_writable(state, scope)?;
    let old = state.own_config(scope);
    check_capacity(state.usage().configs + usize::from(old.is_none()), MAX_ENTRIES, "configs")?;
    let config = Config {
        compatibility_level: change.compatibility_level.or_else(|| old?.compatibility_level),
        normalize: change.normalize.or_else(|| old?.normalize),
    };
    let record = (old != Some(&config)).then(|| Record::Config(scope.map(str::to_owned), Some(config)));
    Ok(Decision { records: record.into_iter().collect(), response: () })
}

/// Responds with the config that applied before.
pub fn delete_config(state: &State, scope: Option<&str>) -> Result<Decision<Config>> {
    check_writable(state, scope)?;
    let tombstone = state.own_config(scope).map(|_| Record::Config(scope.map(str::to_owned), None));
    unset(scope, tombstone, state.config(scope))
}

pub fn set_mode(state: &State, scope: Option<&str>, mode: Mode, is_forced: bool) -> Result<Decision<()>> {
    let live = match scope {
        Some(subject) => state.versions(subject, Visible::Live).next(),
        None => state.all_versions("", Visible::Live).next(),
    };
    if mode == Mode::Import && state.mode(scope) != Mode::Import && live.is_some() && !is_forced {
        let message = format!("{} already has schemas. Set force=true to import anyway.", describe(scope));
        return Err(Code::NotPermitted.error(message));
    }
    let old = state.own_mode(scope);
    check_capacity(state.usage().modes + usize::from(old.is_none()), MAX_ENTRIES, "modes")?;
    let record = (old != Some(mode)).then(|| Record::Mode(scope.map(str::to_owned), Some(mode)));
    Ok(Decision { records: record.into_iter().collect(), response: () })
}

/// Responds with the mode that was set before.
pub fn delete_mode(state: &State, scope: Option<&str>) -> Result<Decision<Mode>> {
    let old = state.own_mode(scope);
    unset(scope, old.map(|_| Record::Mode(scope.map(str::to_owned), None)), old.unwrap_or_default())
}

fn unset<T>(scope: Option<&str>, tombstone: Option<Record>, response: T) -> Result<Decision<T>> {
    match (scope, tombstone) {
        (Some(subject), None) => Err(Error::no_subject(subject)),
        (_, tombstone) => Ok(Decision { records: tombstone.into_iter().collect(), response }),
    }
}
