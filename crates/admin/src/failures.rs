//! The failures of an action that takes several items, and lists of names in messages.

use std::fmt::Display;

use vltava_client::{AdminError, ApiError};
use vltava_types::ErrorCode;

use crate::events::printable;

/// A message that only describes a state names at most this many items.
const MAX_NAMED: usize = 5;

/// A failed request. A caller that must tell causes apart downcasts an `anyhow::Error` to this.
#[derive(Debug, thiserror::Error)]
#[error("cannot {}: {}{}", printable(.what), printable(&.cause.to_string()), advice(.cause))]
pub struct Failed {
    pub what: String,
    pub cause: AdminError,
}

/// A request that is evidently not what its author means. Nothing has changed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Mistake(pub(crate) String);

/// Names every item that failed, and each cause once.
pub struct Failures {
    action: &'static str,
    items_by_cause: Vec<(String, Vec<String>)>,
    api_error: Option<ApiError>,
}

impl Failures {
    /// `action` is the verb between "cannot" and the items.
    pub const fn to(action: &'static str) -> Self {
        Self { action, items_by_cause: vec![], api_error: None }
    }

    pub fn add(&mut self, item: impl Display, cause: impl Display) {
        let item = printable(&item.to_string());
        let cause = cause.to_string();
        match self.items_by_cause.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, items)) => items.push(item),
            None => self.items_by_cause.push((cause, vec![item])),
        }
    }

    /// Returns the value of a success, or records the failure.
    pub fn check<T>(&mut self, item: impl Display, outcome: Result<T, impl Display>) -> Option<T> {
        outcome.map_err(|cause| self.add(item, cause)).ok()
    }

    /// As [`Failures::check`]. If this stays the only cause, [`Failures::finish`] returns it in a [`Failed`].
    pub fn check_api<T>(&mut self, item: impl Display, outcome: Result<T, ApiError>) -> Option<T> {
        let outcome = outcome.inspect_err(|error| self.api_error = Some(error.clone()));
        self.check(item, outcome)
    }

    pub const fn is_empty(&self) -> bool {
        self.items_by_cause.is_empty()
    }

    /// An error with a line for each cause, if anything failed.
    pub fn finish(self) -> anyhow::Result<()> {
        if let ([(_, items)], Some(error)) = (&self.items_by_cause[..], &self.api_error) {
            return Err(cannot(format!("{} {}", self.action, items.join(", ")))(error.clone().into()));
        }
        let line =
            |(cause, items): &(String, Vec<String>)| format!("cannot {} {}: {cause}", self.action, items.join(", "));
        anyhow::ensure!(self.is_empty(), self.items_by_cause.iter().map(line).collect::<Vec<_>>().join("\n"));
        Ok(())
    }
}

/// Whether the error is a [`Failed`] for lack of a right on a topic or a group.
#[must_use]
pub fn is_denied(error: &anyhow::Error) -> bool {
    use ErrorCode::{GroupAuthorizationFailed, TopicAuthorizationFailed};
    let cause = error.downcast_ref::<Failed>().map(|failed| &failed.cause);
    matches!(cause, Some(AdminError::Api(ApiError { code: GroupAuthorizationFailed | TopicAuthorizationFailed, .. })))
}

/// For a code whose name hides what to do.
const fn advice(cause: &AdminError) -> &'static str {
    match cause {
        AdminError::Api(ApiError { code: ErrorCode::UnknownMemberId, .. }) => {
            "; the group has members: stop its consumers first"
        }
        _ => "",
    }
}

/// Success, or one error with the lines of all errors.
pub fn together(outcomes: impl IntoIterator<Item = anyhow::Result<()>>) -> anyhow::Result<()> {
    let errors = outcomes.into_iter().filter_map(Result::err);
    errors.reduce(|first, next| anyhow::anyhow!("{first:#}\n{next:#}")).map_or(Ok(()), Err)
}

/// The first few items, and the number of the others.
pub fn some_of(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let named: Vec<String> = items.by_ref().take(MAX_NAMED).map(|item| item.to_string()).collect();
    match items.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// `broker 1`, or `brokers 1, 2`.
pub fn brokers<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    let ids: Vec<String> = ids.into_iter().map(ToString::to_string).collect();
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

/// Turns an error into "cannot `what`: cause".
pub fn cannot(what: impl std::fmt::Display) -> impl FnOnce(AdminError) -> anyhow::Error {
    move |cause| Failed { what: what.to_string(), cause }.into()
}

#[cfg(test)]
mod tests {
    use super::{Failures, some_of};

    #[test]
    fn every_item_is_named_and_each_cause_once() {
        let mut failures = Failures::to("delete");
        for (item, outcome) in [("a", Err("unknown")), ("b", Ok(())), ("c", Err("denied")), ("d", Err("unknown"))] {
            assert_eq!(failures.check(item, outcome).is_some(), item == "b");
        }
        assert_eq!(failures.finish().unwrap_err().to_string(), "cannot delete a, d: unknown\ncannot delete c: denied");
        assert!(Failures::to("delete").finish().is_ok());
    }

    #[test]
    fn long_lists_are_truncated() {
        assert_eq!(some_of(1..=5), "1, 2, 3, 4, 5");
        assert_eq!(some_of(1..=8), "1, 2, 3, 4, 5 and 3 more");
    }
}
