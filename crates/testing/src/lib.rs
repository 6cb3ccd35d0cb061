//! Helpers that the tests of several crates share.
//!
//! The tests of a crate run on parallel threads of one program. A test that changes or measures the whole process runs
//! that program again for itself, with [`alone`] or [`is_alone`].

mod images;
mod open_files;
mod requests;

use std::io::{BufRead as _, BufReader};
use std::process::Command;

pub use images::registration;
#[cfg(target_os = "linux")]
pub use open_files::{open_deleted_files, open_files};
pub use requests::{heartbeat, register_broker};

/// The variable that names the test for which a process was started.
const CHILD: &str = "VLTAVA_TEST_ALONE";

/// Runs the body of a test in a process of its own.
pub fn alone(body: impl FnOnce()) {
    if is_alone() {
        body();
    }
}

/// Whether this process runs only the calling test. Otherwise runs the test in such a process, prints its output, and
/// panics unless it passed. Must be called on the test's own thread, which has the test's name.
#[must_use]
pub fn is_alone() -> bool {
    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has a name");
    if std::env::var_os(CHILD).is_some_and(|name| name == test) {
        return true;
    }
    let (output, writer) = std::io::pipe().expect("a pipe");
    let mut child = Command::new(std::env::current_exe().expect("the test program has a path"))
        .args(["--exact", test, "--include-ignored", "--nocapture", "--color=never"])
        .env(CHILD, test)
        .stdout(writer.try_clone().expect("a second descriptor"))
        .stderr(writer)
        .spawn()
        .expect("the test program starts");
    let mut has_passed = false;
    for line in BufReader::new(output).split(b'\n') {
        let line = line.expect("the pipe is readable");
        let line = String::from_utf8_lossy(&line);
        // A reader of the output must find only the summary of the whole program.
        match line.strip_prefix("test result: ") {
            Some(summary) => has_passed = summary.starts_with("ok. 1 passed"),
            None => println!("{line}"),
        }
    }
    let status = child.wait().expect("the process was started");
    assert!(status.success(), "{test} failed in its own process: {status}");
    // A name that matches no test also ends with success.
    assert!(has_passed, "{test} did not run in its own process");
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic = "failed in its own process"]
    fn a_failure_of_the_child_fails_the_test() {
        alone(|| std::process::exit(1));
    }

    #[test]
    fn the_body_runs_only_in_the_child() {
        alone(|| assert!(std::env::args().any(|argument| argument == "--exact") && std::env::var_os(CHILD).is_some()));
    }
}
