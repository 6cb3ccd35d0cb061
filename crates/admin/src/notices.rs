//! What an action reports while it runs.

use std::io;

/// Far more than a redrive names, so that every run makes progress.
const MAX_COLLECTED: usize = 1_000;

/// Receives warnings and completed steps, one line each.
pub trait Notices: Send {
    /// An error stops the action, so that it does nothing that the operator cannot see.
    fn notice(&mut self, line: String) -> io::Result<()>;
}

/// Follows an action that takes many steps.
pub trait Monitor: Notices {
    /// The number may also grow.
    fn left(&mut self, steps: u64) -> io::Result<()>;

    /// These steps will not be done.
    fn skip(&mut self, steps: u64);

    fn finish(&mut self) -> io::Result<()>;
}

impl Notices for Vec<String> {
    fn notice(&mut self, line: String) -> io::Result<()> {
        if self.len() >= MAX_COLLECTED {
            return Err(io::Error::other(format!("stopped after {MAX_COLLECTED} warnings; run it again to continue")));
        }
        self.push(line);
        Ok(())
    }
}
