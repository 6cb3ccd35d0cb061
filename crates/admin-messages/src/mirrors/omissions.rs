//! The state that a mirror's source has and its copy lacks, by the kinds of the [inventory](crate::inventory).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::inventory::{Carrier, Kind, LeftBehind};
use crate::mirrors::Failure;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Omission {
    pub kind: Kind,
    /// What is missing, and why unless the inventory says so.
    pub item: String,
    /// A broker has found that applications would get other records or rights here. Otherwise only the operator can tell.
    pub is_noticed: bool,
}

impl Omission {
    pub fn noticed(kind: Kind, item: impl Into<String>) -> Self {
        Self { kind, item: item.into(), is_noticed: true }
    }

    pub fn named(kind: Kind, item: impl Into<String>) -> Self {
        Self { kind, item: item.into(), is_noticed: false }
    }
}

/// One line for each kind.
pub fn describe<'a>(omissions: impl IntoIterator<Item = &'a Omission>) -> Vec<String> {
    gather(omissions).describe(Carrier::Mirror).iter().map(|line| format!("left behind: {line}")).collect()
}

/// Fails if applications would notice a kind that is not `accepted`.
pub fn check(omissions: &BTreeSet<Omission>, accepted: &BTreeSet<Kind>) -> Result<(), Failure> {
    let noticed = || omissions.iter().filter(|omission| omission.is_noticed);
    let checked = gather(noticed()).check(Carrier::Mirror, accepted);
    checked.map_err(|advice| Failure::new(format!("{}\n{advice}", describe(noticed()).join("\n"))))
}

fn gather<'a>(omissions: impl IntoIterator<Item = &'a Omission>) -> LeftBehind {
    let mut left = LeftBehind::default();
    omissions.into_iter().for_each(|omission| left.add(omission.kind, Some(&omission.item)));
    left
}
