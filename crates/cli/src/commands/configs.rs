//! `vltava configs`.

use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};
use vltava_admin::config_names;
use vltava_admin::forecast::Change;
use vltava_admin::units::config_text;
use vltava_client::admin::{ConfigChange, ConfigResourceType};
use vltava_client::{Admin, AdminError, ApiError};
use vltava_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

use super::report::Report;
use super::{Guarded, Listing, Outcome, config};
use crate::console::Console;
use crate::failures::cannot;
use crate::ignored_configs;
use crate::kafka::source_name;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the configs that are set on an entity, or all of its effective configs.
    Describe {
        #[command(flatten)]
        common: Listing,
        #[command(flatten)]
        entity: Entity,
        /// Include defaults.
        #[arg(long)]
        all: bool,
    },
    /// Set configs. Durations and sizes may have units, as in retention.ms=7d or retention.bytes=10GB.
    Set {
        #[command(flatten)]
        common: Guarded,
        #[command(flatten)]
        entity: Entity,
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = config)]
        configs: Vec<(String, String)>,
    },
    /// Set configs back to their defaults.
    Unset {
        #[command(flatten)]
        common: Guarded,
        #[command(flatten)]
        entity: Entity,
        #[arg(required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct Entity {
    kind: Kind,
    /// The topic, the broker's id, or "default" for all brokers, the group, or the subscription.
    entity: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Topic,
    Broker,
    BrokerLogger,
    Group,
    ClientMetrics,
}

impl Entity {
    pub(super) fn topic(name: &str) -> Self {
        Self { kind: Kind::Topic, entity: name.to_owned() }
    }

    /// Without `all`, only the configs that are set.
    pub(super) async fn describe(&self, admin: &mut Admin, all: bool) -> anyhow::Result<Report> {
        Ok(report(&mut self.entries(admin).await?, |entry| all || is_set(entry)))
    }

    /// The configs that are set, and those that decide what a topic keeps.
    pub(super) async fn summarize(&self, admin: &mut Admin) -> anyhow::Result<Report> {
        Ok(report(&mut self.entries(admin).await?, |entry| is_set(entry) || RETENTION.contains(&entry.name.as_str())))
    }

    async fn entries(&self, admin: &mut Admin) -> anyhow::Result<Vec<DescribeConfigsResourceResult>> {
        let resource = (self.resource_type(), self.name().to_owned());
        let what = || cannot(format!("describe {}", self.entity));
        let mut entries = vec![];
        for result in admin.describe_configs(self.broker(), &[resource]).await.map_err(what())? {
            ApiError::check(result.error_code, result.error_message.as_ref()).map_err(|error| what()(error.into()))?;
            entries.extend(result.configs);
        }
        Ok(entries)
    }

    const fn resource_type(&self) -> ConfigResourceType {
        match self.kind {
            Kind::Topic => ConfigResourceType::Topic,
            Kind::Broker => ConfigResourceType::Broker,
            Kind::BrokerLogger => ConfigResourceType::BrokerLogger,
            Kind::Group => ConfigResourceType::Group,
            Kind::ClientMetrics => ConfigResourceType::ClientMetrics,
        }
    }

    fn name(&self) -> &str {
        if self.kind == Kind::Broker && self.entity == "default" { "" } else { &self.entity }
    }

    /// The broker to ask: only a broker itself knows all its configs.
    fn broker(&self) -> Option<i32> {
        if matches!(self.kind, Kind::Broker | Kind::BrokerLogger) { self.entity.parse().ok() } else { None }
    }

    fn change(&self, changes: &[ConfigChange]) -> Change {
        Change::Configs { kind: self.resource_type(), name: self.name().to_owned(), changes: changes.to_vec() }
    }

    async fn alter(&self, changes: &[ConfigChange], admin: &mut Admin) -> Result<(), AdminError> {
        admin.alter_configs(self.broker(), self.resource_type(), self.name(), changes).await
    }
}

/// The topic configs that decide which records are deleted.
const RETENTION: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

pub async fn run(command: Command, console: &mut Console<'_>) -> Outcome {
    match command {
        Command::Describe { common, entity, all } => {
            let report = entity.describe(&mut common.admin(console).await?, all).await?;
            common.show(&report, console)
        }
        Command::Set { common, entity, configs } => {
            let set = |(name, value)| ConfigChange { name, value: Some(value) };
            let changes: Vec<ConfigChange> = configs.into_iter().map(set).collect();
            if let Some(refusal) = config_names::refusal(entity.resource_type(), &changes) {
                anyhow::bail!(refusal);
            }
            let mut admin = common.admin(console).await?;
            if !common.announce(&[entity.change(&changes)], &mut admin, console).await? {
                return Ok(());
            }
            entity.alter(&changes, &mut admin).await.map_err(cannot(format!("set configs of {}", entity.entity)))?;
            let resource = (entity.resource_type(), entity.name());
            ignored_configs::warn(&mut admin, entity.broker(), resource, &changes, console).await?;
            Ok(console.complain(format_args!("set {} of {}", list(&changes), entity.entity))?)
        }
        Command::Unset { common, entity, names } => {
            let unset = |name| ConfigChange { name, value: None };
            let changes: Vec<ConfigChange> = names.into_iter().map(unset).collect();
            let mut admin = common.admin(console).await?;
            if !common.announce(&[entity.change(&changes)], &mut admin, console).await? {
                return Ok(());
            }
            let outcome = entity.alter(&changes, &mut admin).await;
            outcome.map_err(cannot(format!("unset configs of {}", entity.entity)))?;
            Ok(console.complain(format_args!("unset {} of {}", list(&changes), entity.entity))?)
        }
    }
}

fn list(changes: &[ConfigChange]) -> String {
    changes.iter().map(|change| change.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// `ConfigSource`s of defaults and of properties files.
const NOT_SET_HERE: [i8; 2] = [4, 5];

fn is_set(entry: &DescribeConfigsResourceResult) -> bool {
    !NOT_SET_HERE.contains(&entry.config_source)
}

/// For a table whose first columns are a config's name and its value.
pub(super) fn value_text(column: &str, row: &[Value]) -> Option<String> {
    let value = row[1].as_str().filter(|_| column == "value")?;
    config_text(row[0].as_str()?, value).map(|text| format!("{value} ({text})"))
}

fn report(
    entries: &mut [DescribeConfigsResourceResult],
    is_shown: impl Fn(&DescribeConfigsResourceResult) -> bool,
) -> Report {
    entries.sort_by_key(|entry| entry.name.clone());
    let mut report = Report::new(&["config", "value", "source", "read_only"]).with_text(value_text);
    for entry in entries.iter().filter(|entry| is_shown(entry)) {
        let value = if entry.is_sensitive { None } else { entry.value.as_ref().map(ToString::to_string) };
        report.push(vec![
            json!(entry.name.as_str()),
            json!(value),
            json!(source_name(entry.config_source)),
            json!(entry.read_only),
        ]);
    }
    report
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use vltava_protocol::make;

    use super::super::report::Format;
    use super::{DescribeConfigsResourceResult, is_set, report};

    #[test]
    fn defaults_are_shown_on_demand_and_secrets_never() {
        let entry = |name: &str, source, is_sensitive| {
            make!(DescribeConfigsResourceResult {
                name: name.into(),
                value: Some("v".into()),
                config_source: source,
                is_sensitive,
            })
        };
        let mut entries = [entry("b", 1, false), entry("a", 5, false), entry("c", 2, true)];
        expect![[r#"
            CONFIG  VALUE  SOURCE                 READ ONLY
            b       v      DYNAMIC_TOPIC_CONFIG   no
            c       -      DYNAMIC_BROKER_CONFIG  no
        "#]]
        .assert_eq(&report(&mut entries, is_set).show(Format::Table, false));
        assert_eq!(report(&mut entries, |_| true).show(Format::Table, false).lines().count(), 4);
    }
}
