//! One session's latest verdict, and when to examine the cluster again.
//!
//! All tabs of a session share it. Sessions share nothing, because their users have different rights.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_admin::health::Verdict;

const INTERVAL: Duration = Duration::from_secs(5);
/// Each examination logs in to every broker, and the audit log records logins and denials.
const INTERVAL_WITH_LOGIN: Duration = Duration::from_secs(30);
const INTERVAL_WITH_DENIALS: Duration = Duration::from_secs(5 * 60);

/// Whatever the pages ask for, an examination is followed by a pause of this many times its length, within the bounds.
const PAUSE_FACTOR: u32 = 4;
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// A verdict is withdrawn if its successor is this late, as when no tab was visible.
const MAX_OVERDUE: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Findings {
    latest: Option<Examination>,
    is_running: bool,
    /// When a page last asked for a new examination.
    invalidated: Option<Instant>,
}

pub struct Examination {
    pub verdict: Arc<Verdict>,
    pub has_login: bool,
    pub started: Instant,
    pub ended: Instant,
}

impl Findings {
    pub const fn invalidate(&mut self, now: Instant) {
        self.invalidated = Some(now);
    }

    /// Whether the caller must examine the cluster and call [`Findings::finish`].
    pub fn try_start(&mut self, now: Instant) -> bool {
        let is_due = self.latest.as_ref().is_none_or(|latest| {
            now >= latest.ended + if self.is_invalid(latest) { latest.pause() } else { latest.interval() }
        });
        is_due && !std::mem::replace(&mut self.is_running, true)
    }

    pub fn finish(&mut self, examination: Examination) {
        (self.latest, self.is_running) = (Some(examination), false);
    }

    /// The verdict and its age. After a change, problems stay until the next examination, but "healthy" does not.
    pub fn current(&self, now: Instant) -> Option<(Arc<Verdict>, Duration)> {
        let latest = self.latest.as_ref()?;
        let is_withdrawn = now >= latest.ended + latest.interval() + MAX_OVERDUE
            || (self.is_invalid(latest) && latest.verdict.severity().is_none());
        (!is_withdrawn).then(|| (Arc::clone(&latest.verdict), now - latest.started))
    }

    fn is_invalid(&self, examination: &Examination) -> bool {
        self.invalidated > Some(examination.started)
    }
}

impl Examination {
    fn pause(&self) -> Duration {
        ((self.ended - self.started) * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE)
    }

    fn interval(&self) -> Duration {
        match (self.verdict.has_denials, self.has_login) {
            (true, _) => INTERVAL_WITH_DENIALS,
            (false, true) => INTERVAL_WITH_LOGIN,
            (false, false) => INTERVAL.max(self.pause()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn healthy(started: Instant, ended: Instant) -> Examination {
        Examination { verdict: Arc::default(), has_login: false, started, ended }
    }

    /// The seconds at which examinations of this length start, while 50 tabs poll every second.
    fn starts(length: u32, invalidates: bool) -> Vec<u32> {
        let mut findings = Findings::default();
        let zero = Instant::now();
        let mut starts = vec![];
        for second in 0..30 {
            let now = zero + SECOND * second;
            for _ in 0..50 {
                if invalidates {
                    findings.invalidate(now);
                }
                starts.extend(findings.try_start(now).then_some(second));
            }
            if starts.last().is_some_and(|start| start + length == second) {
                findings.finish(healthy(now - SECOND * length, now));
            }
        }
        starts
    }

    #[test]
    fn many_tabs_cause_one_examination_at_a_time_with_pauses() {
        assert_eq!(starts(1, false), [0, 6, 12, 18, 24]);
        assert_eq!(starts(1, true), [0, 5, 10, 15, 20, 25]);
        assert_eq!(starts(10, true), [0, 25]);
    }

    #[test]
    fn healthy_is_withdrawn_when_old_and_after_a_change_during_its_examination() {
        let mut findings = Findings::default();
        let started = Instant::now();
        let ended = started + SECOND;
        findings.finish(healthy(started, ended));
        assert!(findings.current(ended + INTERVAL).is_some());
        assert!(findings.current(ended + INTERVAL + MAX_OVERDUE).is_none());
        findings.invalidate(started + SECOND / 2);
        assert!(findings.current(ended).is_none());
    }
}
