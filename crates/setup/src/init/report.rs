//! What `vltava init` tells its user.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use vltava_security::tls::AuthorityChain;
use vltava_types::TimestampMs;

use super::directory::{self, ADMIN_SETTINGS, CLUSTER, COMMON_SETTINGS};
use super::plan::{Holder, Plan, VOTERS};
use crate::password::{ADMIN_FILE, METRICS_TOKEN_FILE};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// A certificate with fewer days left is due. The doctor warns no earlier.
const DUE_DAYS: i64 = 21;

pub struct Report<'a> {
    /// As the user wrote it.
    pub directory: &'a Path,
    pub plan: &'a Plan,
    pub is_first_run: bool,
    pub has_new_password: bool,
    pub has_new_metrics_token: bool,
    pub has_new_admin_settings: bool,
    pub has_new_common_settings: bool,
    pub common_settings: &'a str,
    /// What the nodes would log about their settings.
    pub setting_warnings: BTreeSet<String>,
    pub removed: Option<&'a str>,
    /// The holders of which any file changed.
    pub changed: BTreeSet<&'a Holder>,
    pub expiries: BTreeMap<&'a Holder, TimestampMs>,
    pub newest_authority: &'a AuthorityChain,
    pub days: u32,
    pub now: TimestampMs,
}

impl Report<'_> {
    pub fn text(&self) -> String {
        let mut lines: Vec<String> = self.plan.holders.iter().map(|holder| self.holder(holder)).collect();
        lines.extend(
            self.removed.map(|name| format!("Removed {name}. Its certificate stays valid, so erase the host.")),
        );
        lines.push(format!("The nodes' principal is User:CN={}.", self.plan.cluster.node_name));
        let warnings = [self.certificate_warnings(), self.redundancy_warnings(), self.loss_warnings()].concat();
        lines.extend(warnings.iter().chain(&self.setting_warnings).map(|warning| format!("warning: {warning}")));
        lines.extend(self.next_steps());
        lines.join("\n") + "\n"
    }

    fn holder(&self, holder: &Holder) -> String {
        let role = match holder {
            Holder::Client(name) => format!("User:CN={name}"),
            Holder::Host(_) => {
                let host = self.plan.cluster.host(holder).expect("a plan's hosts are in its cluster");
                format!("node {} in {}{}", host.id, host.rack, if host.is_voter { ", voter" } else { "" })
            }
        };
        let change = match (self.plan.to_issue.contains(holder), self.changed.contains(holder)) {
            (true, _) => "new certificate",
            (false, true) => "changed",
            (false, false) => "unchanged",
        };
        format!("{} ({role}): {change}", self.directory.join(directory::of_holder(holder)).display())
    }

    fn certificate_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.newest_authority.warning().map(str::to_owned));
        let days_until = |time: TimestampMs| (time.0 - self.now.0) / DAY_MS;
        let days_left = days_until(self.newest_authority.expires_at());
        let cuts_new_ones = !self.plan.to_issue.is_empty() && days_left + 1 < i64::from(self.days);
        if cuts_new_ones || days_left < DUE_DAYS {
            warnings.push(format!("the authority expires in {days_left} days, and all certificates with it"));
        }
        for (&holder, &expiry) in &self.expiries {
            let days_left = days_until(expiry);
            // A renewal cannot outlast the authority.
            let is_renewable = self.now < expiry && expiry < self.newest_authority.expires_at();
            if days_left < DUE_DAYS && is_renewable && !self.plan.to_issue.contains(holder) {
                let (Holder::Host(name) | Holder::Client(name)) = holder;
                warnings
                    .push(format!("the certificate of {name} expires in {days_left} days; run `vltava init --renew`"));
            }
        }
        warnings
    }

    fn redundancy_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let hosts = &self.plan.cluster.hosts;
        let racks: BTreeSet<_> = hosts.iter().map(|host| &host.rack).collect();
        if self.is_first_run && racks.len() < 3 {
            warnings.push("a cluster needs hosts in three racks to outlast the loss of any one".to_owned());
        }
        if hosts.len() < VOTERS {
            return warnings;
        }
        if hosts.iter().filter(|host| host.is_voter).count() < VOTERS {
            warnings.push(format!(
                "the loss of one voter stops the cluster; if no node has run yet, delete the directory and name all \
                 hosts in one run; otherwise add voters to the running cluster, and set their is_voter in {CLUSTER}"
            ));
        }
        let mut lines = self.common_settings.lines().rev();
        if lines.find_map(|line| line.strip_prefix("default.replication.factor=")).map(str::trim) == Some("1") {
            warnings.push(format!(
                "new topics get one replica; set default.replication.factor=3 and min.insync.replicas=2 in \
                 {COMMON_SETTINGS}, and add replicas to the existing topics before you install it"
            ));
        }
        warnings
    }

    fn loss_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.has_new_password && !self.is_first_run {
            warnings.push(format!("{ADMIN_FILE} had no password; a cluster that has run does not know the new one"));
        }
        if self.has_new_common_settings && !self.is_first_run {
            warnings.push(format!(
                "{COMMON_SETTINGS} was missing, and has the defaults again; before you install, copy your own \
                 settings into it from a host's /etc/vltava/server.properties, and run this command again"
            ));
        }
        warnings
    }

    fn next_steps(&self) -> Vec<String> {
        let mut steps = Vec::new();
        if self.changed.iter().any(|holder| matches!(holder, Holder::Host(_))) {
            steps.push("Copy each changed directory to its host, and run its script `install` as root.".to_owned());
        }
        if self.is_first_run {
            steps.push("Then start each node with `systemctl enable --now vltava`.".to_owned());
        }
        if self.has_new_admin_settings {
            let file = self.directory.join(ADMIN_SETTINGS);
            let verb = if self.is_first_run { "create" } else { "set" };
            steps.push(format!("Give {} to `vltava profile {verb} NAME --command-config`.", file.display()));
        }
        if self.has_new_metrics_token {
            let file = self.directory.join(METRICS_TOKEN_FILE);
            steps.push(format!("Give {} to Prometheus, for the metrics of topics and groups.", file.display()));
        }
        let signing = self.plan.cluster.signing_authority;
        if signing < *self.plan.trusted.end() {
            steps.push("Once all hosts and clients have the new ca.pem, run --replace-authority issue.".to_owned());
        } else if *self.plan.trusted.start() < signing {
            steps.push("Once all hosts and clients have new certificates, run --replace-authority retire.".to_owned());
        }
        steps
    }
}
