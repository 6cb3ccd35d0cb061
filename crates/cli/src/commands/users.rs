//! `vltava users`: the SCRAM credentials that the cluster stores.

use anyhow::ensure;
use clap::{Args, Subcommand};
use serde_json::json;
use vltava_admin::forecast::Change;
use vltava_client::Admin;
use vltava_client::admin::{ScramChange, ScramIterations};
use vltava_security::sasl::{ScramMechanism, scram};
use vltava_types::ErrorCode;

use super::report::Report;
use super::{Changing, Listing, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::password;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List users with their mechanisms.
    List(Listing),
    /// Create a user, or change its password. Prompts on a terminal, and otherwise reads standard input.
    #[command(visible_alias = "create")]
    Set(Set),
    /// Delete a user's credentials. Its ACLs, quotas and open connections remain.
    Delete(User),
}

#[derive(Debug, Args)]
pub struct User {
    name: String,
    /// SCRAM-SHA-256 or SCRAM-SHA-512. The default is both.
    #[arg(long, value_parser = mechanism)]
    mechanism: Option<ScramMechanism>,
    #[command(flatten)]
    common: Changing,
}

#[derive(Debug, Args)]
pub struct Set {
    /// A file whose only line is the password.
    #[arg(long, value_name = "FILE")]
    password_file: Option<String>,
    /// Iterations of the password hash, from 4096 to 16384.
    #[arg(long, default_value_t = scram::DEFAULT_ITERATIONS)]
    iterations: u32,
    #[command(flatten)]
    user: User,
}

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::List(common) => list(&common, console).await,
        Command::Set(arguments) => set(&arguments, console).await,
        Command::Delete(user) => delete(&user, console).await,
    }
}

async fn list(common: &Listing, console: &mut Console<'_>) -> Outcome {
    let users = common.admin(console).await?.describe_scram_credentials(&[]).await.map_err(cannot("list users"))?;
    let mut report = Report::new(&["user", "mechanism", "iterations"]);
    for (user, credentials) in users {
        for (mechanism, iterations) in credentials? {
            report.push(vec![json!(user), json!(mechanism.name()), json!(iterations)]);
        }
    }
    common.show(&report, console)
}

async fn set(arguments: &Set, console: &mut Console<'_>) -> Outcome {
    let Set { password_file, iterations, user } = arguments;
    let password = match user.common.dry_run {
        true => String::new(),
        false => password::read(password_file.as_deref(), console).await?,
    };
    let mut admin = user.common.admin(console).await?;
    let mechanisms = Vec::from_iter(ScramMechanism::ALL.into_iter().filter(|mechanism| user.selects(*mechanism)));
    let changes = mechanisms.iter().map(|&mechanism| Change::SetPassword { user: user.name.clone(), mechanism });
    if !user.common.announce(&Vec::from_iter(changes), &mut admin, console).await? {
        return Ok(());
    }
    let mut report = Report::new(&["user", "mechanism", "result"]);
    let mut failures = Failures::to("set");
    for mechanism in mechanisms {
        let change = ScramChange::Set { mechanism, password: &password, iterations: *iterations };
        let outcome = admin.alter_scram_credentials(&user.name, &[change]).await;
        if failures.check(user.credential(mechanism), outcome).is_some() {
            report.push(vec![json!(user.name), json!(mechanism.name()), json!("set")]);
        }
    }
    if !failures.is_empty() {
        return user.common.show_partial(&report, failures, console);
    }
    // Only for the warning, so a failure does not fail the command.
    let stored = user.credentials(&mut admin).await.unwrap_or_default();
    for other in stored.into_keys().filter(|mechanism| !user.selects(*mechanism)) {
        console.complain(format_args!("warning: the {} password of {} is unchanged", other.name(), user.name))?;
    }
    user.common.show(&report, console)
}

async fn delete(user: &User, console: &mut Console<'_>) -> Outcome {
    let mut admin = user.common.admin(console).await?;
    let mut stored = user.credentials(&mut admin).await?;
    stored.retain(|mechanism, _| user.selects(*mechanism));
    ensure!(
        !stored.is_empty(),
        "user {} has no {} credential",
        user.name,
        user.mechanism.map_or("SCRAM", |it| it.name())
    );
    let changes = stored.keys().map(|&mechanism| Change::DeleteCredential { user: user.name.clone(), mechanism });
    if !user.common.announce(&Vec::from_iter(changes), &mut admin, console).await? {
        return Ok(());
    }
    let mut report = Report::new(&["user", "mechanism", "result"]);
    let mut failures = Failures::to("delete");
    for mechanism in stored.into_keys() {
        let outcome = admin.alter_scram_credentials(&user.name, &[ScramChange::Delete(mechanism)]).await;
        if failures.check(user.credential(mechanism), outcome).is_some() {
            report.push(vec![json!(user.name), json!(mechanism.name()), json!("deleted")]);
        }
    }
    user.common.show_partial(&report, failures, console)
}

impl User {
    fn credential(&self, mechanism: ScramMechanism) -> String {
        format!("the {} password of {}", mechanism.name(), self.name)
    }

    fn selects(&self, mechanism: ScramMechanism) -> bool {
        self.mechanism.is_none_or(|selected| selected == mechanism)
    }

    async fn credentials(&self, admin: &mut Admin) -> anyhow::Result<ScramIterations> {
        let users = admin.describe_scram_credentials(std::slice::from_ref(&self.name)).await;
        match users.map_err(cannot(format!("look up {}", self.name)))?.remove(&self.name) {
            Some(Err(error)) if error.code == ErrorCode::ResourceNotFound => Ok(ScramIterations::new()),
            found => Ok(found.transpose()?.unwrap_or_default()),
        }
    }
}

fn mechanism(text: &str) -> Result<ScramMechanism, &'static str> {
    ScramMechanism::from_name(&text.to_ascii_uppercase()).ok_or("use SCRAM-SHA-256 or SCRAM-SHA-512")
}
