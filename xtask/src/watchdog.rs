//! Finds the Rust tests that hang. Their runner has no timeout, but it names each test that has run for a minute.

use std::collections::BTreeMap;
use std::time::Duration;

const WARNING: &str = " has been running for over 60 seconds";
const WARNING_DELAY: Duration = Duration::from_secs(60);

/// Follows a stage's output. Times count from the start of the stage.
#[derive(Default)]
pub struct Watchdog {
    /// When the runner named each unfinished test.
    named_at: BTreeMap<String, Duration>,
}

impl Watchdog {
    /// The tests' own output is not captured, so it can precede the runner's on a line.
    pub fn on_line(&mut self, line: &str, now: Duration) {
        if let Some((_, name)) = line.split_once(WARNING).and_then(|(before, _)| before.rsplit_once("test ")) {
            self.named_at.insert(name.to_owned(), now);
        } else if line.contains("test result: ") || line.contains("process didn't exit successfully") {
            self.named_at.clear();
        } else {
            self.named_at.retain(|name, _| !line.contains(&format!("test {name} ")));
        }
    }

    /// The unfinished tests that have run for at least `limit`, and at least a minute.
    pub fn running_for(&self, limit: Duration, now: Duration) -> Vec<&str> {
        let slow = self.named_at.iter().filter(|(_, named_at)| limit <= now - **named_at + WARNING_DELAY);
        slow.map(|(name, _)| name.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unfinished_test_is_overdue() {
        let seconds = Duration::from_secs;
        let mut watchdog = Watchdog::default();
        for name in ["log::hangs", "log::hangs_not", "log::panics"] {
            watchdog.on_line(&format!("some outputtest {name}{WARNING}"), seconds(70));
        }
        watchdog.on_line("test log::hangs_not ... ok", seconds(80));
        watchdog.on_line("outputtest log::panics - should panic ... ok", seconds(90));
        assert!(watchdog.running_for(seconds(600), seconds(609)).is_empty());
        assert_eq!(watchdog.running_for(seconds(600), seconds(610)), ["log::hangs"]);

        watchdog.on_line("  process didn't exit successfully: `log` (signal: 6, SIGABRT)", seconds(620));
        assert!(watchdog.running_for(Duration::ZERO, seconds(620)).is_empty());
    }
}
