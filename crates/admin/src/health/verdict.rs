//! A cluster's findings, summed up for a badge or an exit code.

use super::diagnosis::diagnose;
use super::facts::{Cause, Facts, Quorum};
use super::finding::{Finding, Severity};

#[derive(Debug, Default)]
pub struct Verdict {
    /// Worst first.
    pub findings: Vec<Finding>,
    /// Whether the user lacks a permission that a check needs.
    pub has_denials: bool,
    /// Whether a node has a note: a client in trouble, or a finding of its history.
    pub has_client_notes: bool,
    is_quorum_lost: bool,
}

impl Verdict {
    pub fn of(facts: &Facts) -> Self {
        let mut reports = facts.servers.iter().flat_map(|server| &server.report);
        Self {
            findings: diagnose(facts),
            has_denials: facts.gaps.iter().any(|gap| matches!(gap.cause, Cause::Denied(_))),
            has_client_notes: reports.any(|node| !node.report.client_notes.is_empty()),
            is_quorum_lost: matches!(facts.quorum, Quorum::Lost),
        }
    }

    /// `None` only if there is nothing but notes. A check that could not run is more, unless groups were denied.
    pub fn severity(&self) -> Option<Severity> {
        self.findings.first().map(|worst| worst.severity).filter(|worst| *worst != Severity::Note)
    }

    pub fn summary(&self) -> String {
        let worst = self.severity().unwrap_or(Severity::Note);
        let count = self.findings.iter().filter(|finding| finding.severity == worst).count();
        let plural = if count == 1 { "" } else { "s" };
        match worst {
            Severity::Critical if self.is_quorum_lost => "Quorum lost".to_owned(),
            Severity::Critical => format!("{count} critical problem{plural}"),
            Severity::Warning => format!("{count} warning{plural}"),
            Severity::Unknown => "Not fully checked".to_owned(),
            Severity::Note => "Healthy".to_owned(),
        }
    }
}
