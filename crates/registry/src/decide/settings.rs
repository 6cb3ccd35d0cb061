//! The configs and modes of subjects, of contexts and of the whole registry. A subject can have them before it has a version.

use std::collections::BTreeMap;

use super::{Decision, check_capacity, check_writable, describe};
use crate::contexts;
use crate::error::{Code, Error, Result};
use crate::limits::MAX_ENTRIES;
use crate::records::{Config, Mode, Record};
use crate::state::{State, Visible};

/// Keeps the values that `change` omits. An empty text removes a value, and `removes_indexes` the message indexes.
pub fn set_config(state: &State, scope: Option<&str>, change: &Config, removes_indexes: bool) -> Result<Decision<()>> {
    check_writable(state, scope)?;
    let old = state.own_config(scope);
    check_capacity(state.usage().configs + usize::from(old.is_none()), MAX_ENTRIES, "configs")?;
    if let Some(alias) = change.alias.as_deref().filter(|alias| !alias.is_empty()) {
        check_may_be_alias(state, scope)?;
        let context = contexts::of(scope.unwrap_or_default());
        if contexts::of(&contexts::qualify(context, alias)) != context {
            return Err(Code::Unprocessable.error(
                "An alias cannot lead into another context, because readers would look for its ids in this one.",
            ));
        }
    }
    let text = |of: fn(&Config) -> Option<String>| of(change).or_else(|| of(old?)).filter(|text| !text.is_empty());
    let config = Config {
        compatibility_level: change.compatibility_level.or_else(|| old?.compatibility_level),
        normalize: change.normalize.or_else(|| old?.normalize),
        alias: text(|config| config.alias.clone()),
        compatibility_group: text(|config| config.compatibility_group.clone()),
        message_indexes: change.message_indexes.or_else(|| old?.message_indexes).filter(|_| !removes_indexes),
    };
    if let Some(target) = config.alias.as_ref().filter(|_| change.message_indexes.is_some()) {
        return Err(
            Code::NotPermitted.error(format!("{} is an alias. Set messageIndexes on '{target}'.", describe(scope)))
        );
    }
    check_shared_ids(state, scope, &config)?;
    let config = Some(config).filter(|config| *config != Config::default());
    let record = (old != config.as_ref()).then(|| Record::Config(scope.map(str::to_owned), config));
    Ok(Decision { records: record.into_iter().collect(), response: () })
}

/// Keeps the message indexes. Responds with the config that applied before.
pub fn delete_config(state: &State, scope: Option<&str>) -> Result<Decision<Config>> {
    check_writable(state, scope)?;
    let reset = state.own_config(scope).map(|old| Record::Config(scope.map(str::to_owned), old.after_reset()));
    unset(scope, reset, state.config(scope))
}

pub fn set_mode(state: &State, scope: Option<&str>, mode: Mode, is_forced: bool) -> Result<Decision<()>> {
    if let Some(target) = scope.and_then(|subject| state.alias(subject)) {
        return Err(Code::NotPermitted.error(format!("{} is an alias. Set the mode of '{target}'.", describe(scope))));
    }
    let live = match scope {
        Some(scope) => state.versions_in(scope, Visible::Live).pop(),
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

/// Clients fetch a reference by its subject, so an alias would give them another schema.
fn check_may_be_alias(state: &State, scope: Option<&str>) -> Result<()> {
    let Some(subject) = scope.filter(|scope| !contexts::is_context(scope)) else {
        return Err(Code::Unprocessable.error("Only a subject can have an alias."));
    };
    let Some(referrer) = state.referrers(subject, None, Visible::All).next() else { return Ok(()) };
    let id = referrer.schema.id;
    Err(Code::Referenced
        .error(format!("Subject '{subject}' cannot have an alias: the schema with id {id} refers to it.")))
}

fn unset<T>(scope: Option<&str>, record: Option<Record>, response: T) -> Result<Decision<T>> {
    match (scope, record) {
        (Some(subject), None) => Err(Error::no_subject(subject)),
        (_, record) => Ok(Decision { records: record.into_iter().collect(), response }),
    }
}

/// An id or a GUID is served in one way, so the subjects that share it must keep equal message indexes with this config.
/// Those that share an id also share its GUID, which has no context.
fn check_shared_ids(state: &State, scope: Option<&str>, config: &Config) -> Result<()> {
    if state.own_config(scope).and_then(|old| old.message_indexes) == config.message_indexes {
        return Ok(());
    }
    let mut after = state.clone();
    let record = Record::Config(scope.map(str::to_owned), Some(config.clone()));
    after.replay(&record.encode()).expect("a config can be decoded");
    let mut outcomes = BTreeMap::new();
    for version in state.all_versions("", Visible::All).filter(|version| version.schema.definition.may_have_map()) {
        let [old, new] = [state, &after].map(|state| state.config(Some(&version.subject)).message_indexes);
        let guid = version.schema.guid;
        if *outcomes.entry((guid, old)).or_insert(new) != new && state.hides_map_entries(&version.schema) {
            return Err(Code::NotPermitted.error(format!(
                "Several subjects have a schema of /schemas/guids/{guid}/ids. They share that id or its GUID, and would \
                 differ in messageIndexes. Set it for their context, or for the registry if they are in several."
            )));
        }
    }
    Ok(())
}
