//! The options of the commands that change something, and how they act on a forecast. None of them asks a question.

use std::ops::Deref;

use anyhow::ensure;
use clap::Args;
use vltava_admin::dry_run;
use vltava_admin::forecast::{self, Caller, Change, Forecast};
use vltava_client::Admin;

use super::{Common, Outcome};
use crate::console::Console;
use crate::failures::together;

#[derive(Debug, Args)]
pub struct Changing {
    /// Only say what the change would do to this cluster.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    common: Common,
}

/// The options of a change that can delete records or lock out a client as a side effect.
#[derive(Debug, Args)]
pub struct Guarded {
    /// Make the change although it deletes records or backups, or locks out a client.
    #[arg(long)]
    allow_destructive: bool,
    #[command(flatten)]
    changing: Changing,
}

impl Changing {
    /// Warns of the effects. Returns whether to make the changes, which a dry run validates instead.
    pub(super) async fn announce(
        &self,
        changes: &[Change],
        admin: &mut Admin,
        console: &mut Console<'_>,
    ) -> anyhow::Result<bool> {
        self.decide(changes, false, admin, console).await
    }

    async fn decide(
        &self,
        changes: &[Change],
        allow_destructive: bool,
        admin: &mut Admin,
        console: &mut Console<'_>,
    ) -> anyhow::Result<bool> {
        let forecast = Box::pin(forecast::ask(admin, changes, caller(self)?)).await;
        warn(&forecast, self.dry_run, console)?;
        let refusal = match forecast.harm() {
            Some(harm) if !allow_destructive => Some(format!("that {harm}, which needs --allow-destructive")),
            _ => None,
        };
        if !self.dry_run && refusal.is_none() {
            show_undo(&forecast, self, console)?;
            return Ok(true);
        }
        // The flag would not help a change that the cluster rejects.
        let mut outcomes = vec![];
        for change in changes {
            outcomes.push(Box::pin(dry_run::validate(admin, change)).await);
        }
        together(outcomes)?;
        if let Some(refusal) = refusal {
            ensure!(self.dry_run, "{refusal}\nnothing was changed");
            console.complain(format_args!("note: {refusal}"))?;
        }
        console.complain("nothing is changed with --dry-run")?;
        Ok(false)
    }
}

impl Guarded {
    /// As [`Changing::announce`], but fails for a destructive change unless that is allowed.
    pub(super) async fn announce(
        &self,
        changes: &[Change],
        admin: &mut Admin,
        console: &mut Console<'_>,
    ) -> anyhow::Result<bool> {
        self.changing.decide(changes, self.allow_destructive, admin, console).await
    }
}

impl Deref for Guarded {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.changing
    }
}

impl Deref for Changing {
    type Target = Common;

    fn deref(&self) -> &Common {
        &self.common
    }
}

/// Warns of the effects, and shows how to undo changes that are about to be made.
pub(super) async fn announce(
    changes: &[Change],
    is_executed: bool,
    admin: &mut Admin,
    common: &Common,
    console: &mut Console<'_>,
) -> Outcome {
    let forecast = Box::pin(forecast::ask(admin, changes, caller(common)?)).await;
    warn(&forecast, !is_executed, console)?;
    if is_executed { show_undo(&forecast, common, console) } else { Ok(()) }
}

/// A harmless change shows lesser gaps only in a dry run, or a script on Apache Kafka would get them on every run.
pub(super) fn warn(forecast: &Forecast, is_dry_run: bool, console: &mut Console<'_>) -> Outcome {
    for warning in forecast.warnings() {
        console.complain(format_args!("warning: {warning}"))?;
    }
    if !forecast.gaps.is_empty() && (is_dry_run || forecast.has_failed || !forecast.effects.is_empty()) {
        console.complain(format_args!("note: the forecast is incomplete: {}", forecast.gaps.join("; ")))?;
    }
    Ok(())
}

pub(super) fn show_undo(forecast: &Forecast, common: &Common, console: &mut Console<'_>) -> Outcome {
    for command in forecast.undo_lines(&common.connection_options()) {
        console.complain(format_args!("to undo: {command}"))?;
    }
    if !forecast.undo.is_empty() && forecast.effects.iter().any(|effect| effect.locks_out_caller) {
        console.complain("note: the undo needs an administrator who is not locked out")?;
    }
    Ok(())
}

/// The principal is known where the command's settings show it.
pub(super) fn caller(common: &Common) -> anyhow::Result<Caller> {
    let target = common.target(&[])?;
    let name = match target.security().sasl() {
        Some(sasl) => sasl.scram_credential().map(|(name, _)| name).or(common.settings(&[])?.remove("sasl.username")),
        None => (!target.is_secured()).then(|| "ANONYMOUS".to_owned()),
    };
    Ok(Caller { principal: name.map(|name| format!("User:{name}")), client_id: target.options.client_id.clone() })
}
