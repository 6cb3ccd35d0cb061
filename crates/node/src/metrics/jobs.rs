//! A node's periodic jobs.

use std::fmt;

use vltava_host::schedule::JobStatus;

use super::out::Out;

pub(super) fn encode(out: &mut Out<'_, '_>, jobs: &[JobStatus]) -> fmt::Result {
    let mut gauge = |name, help, value: fn(&JobStatus) -> i64| {
        out.family(name, help, jobs, |job| ([("name", job.name.to_owned())], value(job)))
    };
    gauge("vltava_job_since_success_seconds", "Time since a periodic job last succeeded", |job| {
        i64::try_from(job.since_success.as_secs()).unwrap_or(i64::MAX)
    })?;
    gauge("vltava_job_overdue", "1 if a periodic job is overdue", |job| job.is_overdue.into())
}
