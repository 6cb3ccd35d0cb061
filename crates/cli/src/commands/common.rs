//! The options that all commands share, and the connection to the cluster that they describe.

use std::collections::BTreeMap;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use clap::Args;
use vltava_admin::health;
use vltava_admin::units::Unit;
use vltava_client::admin::QuorumState;
use vltava_client::{Admin, Settings};

use super::Outcome;
use super::report::{Format, Report};
use crate::bootstrap::{Target, local_cluster};
use crate::console::Console;
use crate::failures::Failures;
pub(super) use crate::profiles::BOOTSTRAP_SERVERS;
use crate::profiles::Profile;
use crate::settings_file;

/// Time for a broker that is starting to accept connections. It is short, so that a wrong address fails quickly.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(3);

/// A broker may wait for an election before it answers DescribeQuorum.
const MAX_QUORUM_WAIT: Duration = Duration::from_secs(6);

/// The connection and output options of every command.
#[derive(Debug, Args)]
pub struct Common {
    /// The bootstrap brokers, as host:port, separated by commas [default: those of --command-config or the profile,
    /// localhost:9092, or those of a running `vltava cluster`].
    #[arg(short, long, env = "VLTAVA_BOOTSTRAP_SERVER", value_name = "HOST:PORT")]
    #[arg(alias = "broker-list")]
    bootstrap_server: Option<String>,
    /// A properties file with settings of the client, such as TLS and SASL [default: that of a `vltava cluster --secure`
    /// running in this directory].
    #[arg(long, env = "VLTAVA_COMMAND_CONFIG", value_name = "FILE")]
    command_config: Option<String>,
    /// The cluster and credentials of this `vltava profile`, or of none if it is empty [default: the current profile,
    /// unless brokers or a properties file are given].
    #[arg(long, env = "VLTAVA_PROFILE", value_name = "NAME")]
    profile: Option<String>,
    /// Give up after this many seconds, or after a duration such as 2m. Commands that write, read or move records give
    /// up after this long without progress.
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = super::quantity::<u64>(Unit::SECONDS, 0))]
    timeout: u64,
    /// How to show results.
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: Format,
    #[arg(skip)]
    has_reported_lost_quorum: AtomicBool,
    /// Looked up once, so that all clients of a command reach the same cluster.
    #[arg(skip)]
    default_bootstrap: OnceLock<String>,
    #[arg(skip)]
    selected_profile: OnceLock<anyhow::Result<Option<Profile>>>,
}

impl Common {
    pub(super) async fn admin(&self, console: &mut Console<'_>) -> anyhow::Result<Admin> {
        self.admin_with(&[], console).await
    }

    /// A client that has reached the cluster, with these `NAME=VALUE` pairs among its settings. Warns if the quorum is
    /// lost, which is why every command connects here.
    pub(super) async fn admin_with(&self, pairs: &[String], console: &mut Console<'_>) -> anyhow::Result<Admin> {
        let mut admin = self.reach(&self.target(pairs)?, console).await?;
        match admin.check_quorum(self.quorum_wait()).await {
            QuorumState::Lost => self.report_lost_quorum(console)?,
            QuorumState::Unanswered => console.complain(
                "warning: no broker said in time whether the metadata quorum has a leader; what is shown may be stale",
            )?,
            _ => {}
        }
        Ok(admin)
    }

    /// Warns if the current profile hides a cluster that runs in this directory.
    pub(super) async fn reach(&self, target: &Target, console: &mut Console<'_>) -> anyhow::Result<Admin> {
        let profile = self.profile()?.map(|profile| &profile.name);
        if let Some(name) = profile.filter(|_| self.profile.is_none())
            && let Some(local) = local_cluster::LocalCluster::in_this_directory()
            && !crate::bootstrap::is_subset(&target.bootstrap, &local.bootstrap())
            && local.is_live()
        {
            console.complain(format_args!(
                "warning: using profile {name}; for the cluster in this directory, run `vltava profile use --none`"
            ))?;
        }
        let origin = profile.map(|name| format!("profile {name}: ")).unwrap_or_default();
        let mut admin = target.client();
        admin.reach_any(GRACE_PERIOD).await.map_err(|error| anyhow!("{origin}{}", target.explain(&error)))?;
        Ok(admin)
    }

    pub(super) fn target(&self, pairs: &[String]) -> anyhow::Result<Target> {
        let mut settings = self.settings(pairs)?;
        settings.insert("default.api.timeout.ms".to_owned(), self.limit().as_millis().to_string());
        let mut target = Target::from_settings(&settings[BOOTSTRAP_SERVERS], &settings)?;
        target.options.connect_timeout = target.options.connect_timeout.min(GRACE_PERIOD);
        Ok(target)
    }

    /// The options with which another command reaches the same cluster as the same user.
    pub(super) fn connection_options(&self) -> Vec<String> {
        let given = [
            ("bootstrap-server", self.bootstrap_server.as_ref()),
            ("command-config", self.command_config.as_ref().filter(|file| !file.is_empty())),
            // An empty one turns off the current profile, and so do brokers.
            ("profile", self.profile.as_ref().filter(|name| !name.is_empty() || self.bootstrap_server.is_none())),
        ];
        given.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?))).collect()
    }

    /// `--timeout`.
    pub(super) fn limit(&self) -> Duration {
        Duration::from_secs(self.timeout.min(u32::MAX.into()))
    }

    /// Leaves a part of the timeout for the command itself.
    pub(super) fn quorum_wait(&self) -> Duration {
        (self.limit() * 2 / 3).min(MAX_QUORUM_WAIT)
    }

    /// How the doctor's checks reach `target`.
    pub(super) fn examined(&self, target: &Target, max_transaction_age_seconds: u32) -> health::Target {
        health::Target {
            options: target.options.clone(),
            security: target.security().clone(),
            quorum_wait: self.quorum_wait(),
            max_transaction_age: Duration::from_secs(max_transaction_age_seconds.into()),
        }
    }

    /// Warns once in a command.
    pub(super) fn report_lost_quorum(&self, console: &mut Console<'_>) -> io::Result<()> {
        if self.has_reported_lost_quorum.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        console.complain(vltava_admin::moves::LOST_QUORUM)
    }

    pub(super) fn has_reported_lost_quorum(&self) -> bool {
        self.has_reported_lost_quorum.load(Ordering::Relaxed)
    }

    /// Settings of a producer or consumer: those of the file, then these `NAME=VALUE` pairs.
    pub(super) fn client_settings(&self, pairs: &[String]) -> anyhow::Result<Settings> {
        Ok(self
            .settings(pairs)?
            .into_iter()
            .filter(|(name, _)| !vltava_schema_client::Config::is_setting(name))
            .collect())
    }

    /// The settings of the file, then `--bootstrap-server`, then the pairs. They always have `bootstrap.servers`.
    pub(super) fn settings(&self, pairs: &[String]) -> anyhow::Result<BTreeMap<String, String>> {
        let profile = self.profile()?;
        let mut settings = match profile {
            Some(profile) => profile.settings.clone(),
            None => self.config_file().as_deref().map(settings_file::read_settings).transpose()?.unwrap_or_default(),
        };
        let bootstrap = self.bootstrap_server.clone().or_else(|| settings.remove(BOOTSTRAP_SERVERS));
        settings.extend(bootstrap.map(|bootstrap| (BOOTSTRAP_SERVERS.to_owned(), bootstrap)));
        for pair in pairs {
            let (name, value) = pair.split_once('=').with_context(|| format!("{pair:?} is not written NAME=VALUE"))?;
            settings.insert(name.to_owned(), value.to_owned());
        }
        let default = || self.default_bootstrap.get_or_init(local_cluster::default_bootstrap).clone();
        settings.entry(BOOTSTRAP_SERVERS.to_owned()).or_insert_with(default);
        if let Some(profile) = profile {
            profile.check_destinations(&settings)?;
        }
        Ok(settings)
    }

    pub(super) fn profile(&self) -> anyhow::Result<Option<&Profile>> {
        let file = self.command_config.as_deref().filter(|file| !file.is_empty());
        let select = || Profile::select(self.profile.as_deref(), self.bootstrap_server.as_deref(), file);
        self.selected_profile.get_or_init(select).as_ref().map(Option::as_ref).map_err(|error| anyhow!("{error:#}"))
    }

    /// The file behind [`Common::settings`].
    pub(super) fn config_file(&self) -> Option<String> {
        if let Some(profile) = self.profile().ok()? {
            return Some(profile.file.clone());
        }
        let named = self.command_config.clone().filter(|file| !file.is_empty());
        named.or_else(|| local_cluster::client_properties(self.bootstrap_server.as_deref()))
    }

    pub(super) fn show(&self, report: &Report, console: &mut Console<'_>) -> Outcome {
        let text = report.show(self.output, console.colours);
        Ok(console.text(text)?)
    }

    /// Shows the items that succeeded, and fails if any has not. If all have failed, nothing is shown.
    pub(super) fn show_partial(&self, report: &Report, failures: Failures, console: &mut Console<'_>) -> Outcome {
        if !report.is_empty() || failures.is_empty() {
            self.show(report, console)?;
        }
        failures.finish()
    }
}
