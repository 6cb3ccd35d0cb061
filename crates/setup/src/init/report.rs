//! What `vltava init` tells its user.

use std::collections::BTreeSet;
use std::path::Path;

use vltava_security::tls::AuthorityChain;
use vltava_types::TimestampMs;

use super::directory::{self, ADMIN_SETTINGS};
use super::plan::{Holder, Plan};
use crate::password::ADMIN_FILE;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

pub struct Report<'a> {
    /// As the user wrote it.
    pub directory: &'a Path,
    pub plan: &'a Plan,
    pub is_first_run: bool,
    pub has_new_password: bool,
    pub has_new_admin_settings: bool,
    /// The holders of which any file changed.
    pub changed: BTreeSet<&'a Holder>,
    pub newest_authority: &'a AuthorityChain,
    pub days: u32,
    pub now: TimestampMs,
}

impl Report<'_> {
    pub fn text(&self) -> String {
        let mut lines: Vec<String> = self.plan.holders.iter().map(|holder| self.holder(holder)).collect();
        lines.push(format!("The nodes' principal is User:CN={}.", self.plan.cluster.node_name));
        lines.extend(self.warnings().iter().map(|warning| format!("warning: {warning}")));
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

    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.newest_authority.warning().map(str::to_owned));
        let days_left = (self.newest_authority.expires_at().0 - self.now.0) / DAY_MS;
        if !self.plan.to_issue.is_empty() && days_left + 1 < i64::from(self.days) {
            warnings.push(format!("the authority expires in {days_left} days, and the new certificates with it"));
        }
        let racks: BTreeSet<_> = self.plan.cluster.hosts.iter().map(|host| &host.rack).collect();
        if self.is_first_run && racks.len() < 3 {
            warnings.push("a cluster needs hosts in three racks to outlast the loss of any one".to_owned());
        }
        if self.has_new_password && !self.is_first_run {
            warnings.push(format!("{ADMIN_FILE} was missing; a cluster that has run does not know the new password"));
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
            steps.push(format!("Give {} to `vltava profile create NAME --command-config`.", file.display()));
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
