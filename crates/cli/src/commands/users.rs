//! `vltava users`: the SCRAM credentials that the cluster stores.

use anyhow::ensure;
use clap::{Args, Subcommand};
use serde_json::json;
use vltava_admin::forecast::Change;
use vltava_admin::users::{self, Comparer, NewPassword};
use vltava_client::Admin;
use vltava_client::admin::ScramChange;
use vltava_security::sasl::{ClientConfig, Mechanism, ScramMechanism, scram};

use super::report::Report;
use super::{Changing, Listing, Outcome};
use crate::console::Console;
use crate::failures::{Failures, cannot};
use crate::password;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List users with their mechanisms.
    List(Listing),
    /// Create a user. Prompts for the password on a terminal, and otherwise reads standard input.
    Create(Set),
    /// Replace a user's password, or create the user. Open connections continue.
    Set(Set),
    /// Delete a user's credentials, which closes its connections. Its ACLs and quotas remain.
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
        Command::Create(arguments) => create(&arguments, console).await,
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

async fn create(arguments: &Set, console: &mut Console<'_>) -> Outcome {
    let user = &arguments.user;
    let password = arguments.password(console).await?;
    let mut admin = user.common.admin(console).await?;
    let stored = users::stored(&mut admin, &user.name).await?;
    // A script may run again with the same password. A dry run has none.
    let mut comparer = Comparer::new(&admin);
    for &mechanism in stored.keys() {
        let is_same = !user.common.dry_run && comparer.is_stored(&user.name, mechanism, &password).await == Ok(true);
        ensure!(is_same, "user {0} already exists; to replace its password, run `vltava users set {0}`", user.name);
    }
    let missing = user.mechanisms().filter(|mechanism| !stored.contains_key(mechanism));
    store(arguments, password, missing.collect(), &mut admin, console).await
}

async fn set(arguments: &Set, console: &mut Console<'_>) -> Outcome {
    let user = &arguments.user;
    let password = arguments.password(console).await?;
    let mut admin = user.common.admin(console).await?;
    store(arguments, password, user.mechanisms().collect(), &mut admin, console).await?;
    if user.mechanism.is_some() {
        // Only for the warning, so a failure does not fail the command.
        let stored = users::stored(&mut admin, &user.name).await.unwrap_or_default();
        for other in stored.into_keys().filter(|mechanism| !user.selects(*mechanism)) {
            console.complain(format_args!("warning: {} is unchanged", user.credential(other)))?;
        }
    }
    Ok(())
}

async fn store(
    arguments: &Set,
    password: String,
    mechanisms: Vec<ScramMechanism>,
    admin: &mut Admin,
    console: &mut Console<'_>,
) -> Outcome {
    let user = &arguments.user;
    let changes = mechanisms.iter().map(|&mechanism| Change::SetPassword { user: user.name.clone(), mechanism });
    if !user.common.announce(&Vec::from_iter(changes), admin, console).await? {
        return Ok(());
    }
    let credentials = mechanisms.iter().map(|&mechanism| (mechanism, arguments.iterations)).collect();
    NewPassword { user: user.name.clone(), password, credentials }.set(admin).await?;
    let mut report = Report::new(&["user", "mechanism", "result"]);
    for mechanism in user.mechanisms() {
        let result = if mechanisms.contains(&mechanism) { "set" } else { "unchanged" };
        report.push(vec![json!(user.name), json!(mechanism.name()), json!(result)]);
    }
    user.common.show(&report, console)
}

async fn delete(user: &User, console: &mut Console<'_>) -> Outcome {
    let mut admin = user.common.admin(console).await?;
    let mut stored = users::stored(&mut admin, &user.name).await?;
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
    // A user who deletes itself loses its connection with the credential of its own login, so that goes last.
    let own = user.common.target(&[])?.security().sasl().map(ClientConfig::mechanism);
    let mut mechanisms = Vec::from_iter(stored.into_keys());
    mechanisms.sort_by_key(|mechanism| own == Some(Mechanism::Scram(*mechanism)));
    for mechanism in mechanisms {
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

    fn mechanisms(&self) -> impl Iterator<Item = ScramMechanism> {
        ScramMechanism::ALL.into_iter().filter(|mechanism| self.selects(*mechanism))
    }
}

impl Set {
    /// A dry run reads none.
    async fn password(&self, console: &mut Console<'_>) -> anyhow::Result<String> {
        if self.user.common.dry_run {
            return Ok(String::new());
        }
        password::read(self.password_file.as_deref(), console).await
    }
}

fn mechanism(text: &str) -> Result<ScramMechanism, &'static str> {
    ScramMechanism::from_name(&text.to_ascii_uppercase()).ok_or("use SCRAM-SHA-256 or SCRAM-SHA-512")
}
