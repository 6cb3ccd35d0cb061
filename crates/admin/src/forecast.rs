//! Says what changes will do to a cluster as it is now, and whether they are destructive (ADR 35). The command line,
//! `apply` and the console show that, and refuse a destructive change unless the user has allowed it.
//!
//! [`gather`] asks the cluster for [`Facts`], and [`forecast`] is a pure function of the changes and those facts.
//! A harmless change has no effects. A fact that is missing is a gap, and never an error.

mod access;
mod connections;
mod facts;
mod gather;
mod harm;
mod levels;
mod losses;
mod quotas;
mod rules;
#[cfg(test)]
mod tests;
mod topics;
mod undo;

use std::collections::{BTreeMap, BTreeSet};

use vltava_acl::AclBinding;
use vltava_client::Admin;
use vltava_client::admin::{ConfigChange, ConfigResourceType, QuotaEntity};
use vltava_security::sasl::ScramMechanism;

use crate::events::printable;
use crate::failures::some_of;
use crate::progress::OffsetKind;
use crate::reset;
pub use facts::{Caller, Facts};
pub use gather::gather;
pub use harm::Harm;
pub use levels::Levels;
pub(crate) use levels::removal;
pub use undo::Command;

/// The most effects that are shown.
const MAX_WARNINGS: usize = 20;

const LIMITS_OF_A_RESTORE: &str = "a restore brings back no topic, record, offset or config that is newer than the last \
                                   backup point. Stop the topic's producers and consumers before you run one";

#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Change {
    /// A broker's `name` is its id, or is empty for the default of all brokers.
    Configs {
        kind: ConfigResourceType,
        name: String,
        changes: Vec<ConfigChange>,
    },
    CreateTopic {
        name: String,
        configs: Vec<(String, String)>,
    },
    DeleteTopic(String),
    /// `starts` are the partitions' new log start offsets.
    Purge {
        topic: String,
        starts: BTreeMap<i32, i64>,
    },
    /// `count` is the new number of partitions.
    Partitions {
        topic: String,
        count: i32,
    },
    Reset {
        group: String,
        kind: OffsetKind,
        plan: reset::Plan,
    },
    /// Also of a queue.
    DeleteGroup(String),
    AddAcl(AclBinding),
    RemoveAcl(AclBinding),
    SetPassword {
        user: String,
        mechanism: ScramMechanism,
    },
    DeleteCredential {
        user: String,
        mechanism: ScramMechanism,
    },
    /// `None` removes a limit.
    Quota {
        entity: QuotaEntity,
        limits: Vec<(String, Option<f64>)>,
    },
}

#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Forecast {
    /// Those that lock out the caller come first, and then the other destructive ones.
    pub effects: Vec<Effect>,
    /// The commands that take back all the changes, as far as that is possible. None unless they take back a harmful one.
    pub undo: Vec<Command>,
    /// What those commands do not take back.
    pub lasting: Vec<String>,
    /// What could not be found out.
    pub gaps: Vec<String>,
    /// Some of the topics, configs or backups are unknown, so a change without effects may still be harmful.
    pub has_failed: bool,
}

#[derive(Debug)]
#[non_exhaustive]
pub struct Effect {
    /// One line, which does not begin with a name.
    pub text: String,
    /// The indexes of the changes that bring it about.
    pub causes: Vec<usize>,
    /// The caller could not take the change back.
    pub locks_out_caller: bool,
    /// What makes it destructive.
    pub harm: Option<Harm>,
}

/// Gathers the facts, and returns the forecast.
pub async fn ask(admin: &mut Admin, changes: &[Change], caller: Caller) -> Forecast {
    let mut facts = Facts::new(caller);
    gather(admin, changes, &mut facts).await;
    forecast(changes, &facts)
}

/// The effects of making all of `changes`.
#[must_use]
pub fn forecast(changes: &[Change], facts: &Facts) -> Forecast {
    let after = facts.configs.after(changes);
    let mut effects = topics::effects(changes, facts, &after);
    effects.extend(losses::of_groups(changes, facts));
    effects.extend(losses::of_backups(changes, facts, &after));
    effects.extend(connections::effects(changes, facts, &after));
    effects.extend(access::of_acls(changes, facts));
    effects.extend(access::of_credentials(changes, facts));
    effects.extend(quotas::effects(changes, facts));
    effects.extend(harm::of_unjudged(changes, facts, &effects));
    harm::excuse_deletions(changes, &mut effects);
    effects.sort_by_key(|effect| (!effect.locks_out_caller, effect.harm.is_none()));
    let harmful = BTreeSet::from_iter(effects.iter().flat_map(|effect| &effect.causes));
    let mut undo = vec![];
    let mut lasting = vec![];
    let undoes_harm = harmful.into_iter().any(|index| !undo::commands(&changes[*index], facts).is_empty());
    if undoes_harm && !undo::would_resume_without_state(changes) {
        undo.extend(changes.iter().rev().flat_map(|change| undo::commands(change, facts)));
        lasting.extend(changes.iter().filter_map(|change| undo::lasting(change, facts)).map(|it| printable(&it)));
        lasting.dedup();
    }
    let gaps = facts.gaps.iter().map(|gap| printable(gap)).collect();
    Forecast { effects, undo, lasting, gaps, has_failed: facts.has_failed }
}

impl Forecast {
    /// Why the changes must be refused, unless the user has allowed destructive ones.
    #[must_use]
    pub fn harm(&self) -> Option<Harm> {
        self.effects.iter().find_map(|effect| effect.harm)
    }

    /// The effects as they are shown.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut shown = Vec::from_iter(self.effects.iter().take(MAX_WARNINGS).map(|effect| effect.text.clone()));
        let more = self.effects.len() - shown.len();
        if more > 0 {
            shown.push(format!("and {}", counted(more as i64, "more effect")));
        }
        if !self.lasting.is_empty() {
            shown.push(format!("no undo restores {}", some_of(&self.lasting)));
        }
        if self.undo.iter().any(Command::restores_backup) {
            shown.push(LIMITS_OF_A_RESTORE.to_owned());
        }
        shown
    }

    /// The commands for a shell. `connection` has the options that select the cluster.
    #[must_use]
    pub fn undo_lines(&self, connection: &[String]) -> Vec<String> {
        self.undo.iter().map(|command| command.line(connection)).collect()
    }
}

impl Effect {
    /// Why `apply` refuses the change, if it does.
    pub(crate) fn obstacle(&self) -> Option<String> {
        self.locks_out_caller.then(|| format!("{}, so you could not undo it", self.text))
    }

    fn new(causes: &[usize], text: String) -> Self {
        Self { text: printable(&text), causes: causes.to_vec(), locks_out_caller: false, harm: None }
    }

    fn destructive(harm: Harm, causes: &[usize], text: String) -> Self {
        Self { harm: Some(harm), ..Self::new(causes, text) }
    }

    fn lockout(causes: &[usize], text: String) -> Self {
        Self { locks_out_caller: true, ..Self::destructive(Harm::Lockout, causes, text) }
    }
}

fn counted(count: i64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// The indexes of the changes that pass a test.
fn causes(changes: &[Change], is_cause: impl Fn(&Change) -> bool) -> Vec<usize> {
    (0..changes.len()).filter(|index| is_cause(&changes[*index])).collect()
}
