//! Backups and the restores from them, as each broker reports them.

use crate::health::facts::{Check, Facts};
use crate::health::finding::Finding;
use crate::tiering::BackupStatus;

pub fn backups(facts: &Facts) -> Vec<Finding> {
    let statuses =
        || facts.tiering.iter().filter(|it| it.store_problem.is_none() || it.backup.is_enabled).map(|it| &it.backup);
    let first = |problem: fn(&BackupStatus) -> &Option<String>| statuses().find_map(|it| problem(it).clone());
    let problem = first(|it| &it.problem);
    let mut findings = vec![];
    if let Some(overdue) = statuses().find(|it| it.is_overdue) {
        let state = match overdue.age_ms {
            Some(age_ms) => format!("the newest backup point is {} minutes old", age_ms / 60_000),
            None => "the cluster has no backup point yet".to_owned(),
        };
        let fix = "A point needs the object store on every broker, and a leader for every partition. The first one uploads all records.";
        findings.push((problem.map_or(state.clone(), |problem| format!("{state}: {problem}")), fix));
    } else if let Some(problem) = problem.filter(|_| !statuses().any(|it| it.is_enabled)) {
        let fix = "Check the store's space, the permission to write, and the leader of _schemas. The brokers retry.";
        findings.push((format!("a restore would lack the newest schemas: {problem}"), fix));
    }
    findings.extend(
        first(|it| &it.expiry_problem).map(|it| (it, "Check the permissions to list and delete. The brokers retry.")),
    );
    findings
        .extend(first(|it| &it.restore_problem).map(|it| (it, "Remove the cause, and run `vltava restore` again.")));
    findings.into_iter().map(|(problem, fix)| Finding::warning(Check::TieredStorage, problem, fix)).collect()
}
