//! Which changes are destructive, besides what their effects say: deletions are not, and some without a forecast are.

use std::fmt;

use vltava_client::admin::ConfigResourceType;

use super::facts::Facts;
use super::{Change, Effect};

/// What a destructive change does. It completes a sentence that begins with "that".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    Records,
    Backups,
    Lockout,
    /// The forecast has failed.
    Unknown,
}

impl fmt::Display for Harm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Records => "deletes records",
            Self::Backups => "deletes backups",
            Self::Lockout => "locks out a client",
            Self::Unknown => "may be destructive",
        })
    }
}

/// If the forecast has failed, a change of configs is judged by its values alone, as `apply` judges it.
pub(super) fn of_unjudged(changes: &[Change], facts: &Facts, known: &[Effect]) -> Vec<Effect> {
    if !facts.has_failed {
        return vec![];
    }
    let mut effects = vec![];
    for (index, change) in changes.iter().enumerate() {
        let Change::Configs { kind, name, changes } = change else { continue };
        if known.iter().any(|effect| effect.harm.is_some() && effect.causes.contains(&index)) {
            continue;
        }
        let Some(danger) = facts.configs.danger(*kind, name, changes) else { continue };
        let owner = match kind {
            ConfigResourceType::Topic => format!("topic {name}"),
            _ if name.is_empty() => "all brokers".to_owned(),
            _ => format!("broker {name}"),
        };
        let text = format!("the change {danger} of {owner}, and its effects are unknown");
        effects.push(Effect::destructive(Harm::Unknown, &[index], text));
    }
    effects
}

/// The user has asked for a deletion by its name, so what follows from it is no side effect.
pub(super) fn excuse_deletions(changes: &[Change], effects: &mut [Effect]) {
    let is_deletion = |index: &usize| matches!(changes[*index], Change::RemoveAcl(_) | Change::DeleteCredential { .. });
    for effect in effects.iter_mut().filter(|effect| effect.causes.iter().all(is_deletion)) {
        effect.harm = None;
    }
}
