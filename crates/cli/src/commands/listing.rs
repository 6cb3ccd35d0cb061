//! The options of a command that only shows tables.
//!
//! A command that changes something has no `--filter`, which would seem to limit the change.

use std::ops::Deref;
use std::time::Duration;

use clap::Args;
use vltava_client::Admin;

use super::report::{Format, Report, Selection};
use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::Failures;

/// The longest wait for a column that nobody has asked for.
const MAX_EXTRA_WAIT: Duration = Duration::from_secs(4);

#[derive(Debug, Args)]
pub struct Listing {
    #[command(flatten)]
    pub(super) selection: Selection,
    #[command(flatten)]
    common: Common,
}

impl Listing {
    pub(super) fn show(&self, report: &Report, console: &mut Console<'_>) -> Outcome {
        self.common.show(&self.selection.apply(report)?, console)
    }

    pub(super) fn show_partial(&self, report: &Report, failures: Failures, console: &mut Console<'_>) -> Outcome {
        self.common.show_partial(&self.selection.apply(report)?, failures, console)
    }

    /// The time for a column that costs further requests, or `None` to leave it out. JSON and YAML have it only if a sort
    /// or a filter names it.
    pub(super) fn time_for(&self, column: &str, admin: &Admin) -> Option<Duration> {
        match self.selection.names(column) {
            true => Some(admin.time_left()),
            false => (self.output == Format::Table).then(|| admin.time_left().min(MAX_EXTRA_WAIT)),
        }
    }
}

impl Deref for Listing {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}
