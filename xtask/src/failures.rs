//! Finds the failed tests in a suite's output. They are repeated at the end, because CI may show only the last lines.

const MAX_LINES: usize = 14;
const MAX_LINE_CHARS: usize = 300;

/// One line for each failed test of pytest or cargo, with its cause. Without any, the lines that look like errors, or
/// else the last lines.
pub fn find(output: &str) -> Vec<String> {
    let lines: Vec<_> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let tests: Vec<_> = lines.iter().filter_map(|line| pytest_failure(line)).chain(cargo_failures(&lines)).collect();
    if !tests.is_empty() {
        return tests;
    }
    let errors: Vec<_> = lines.iter().copied().filter(|line| looks_like_error(line)).collect();
    let shown = if errors.is_empty() { &lines[lines.len().saturating_sub(3)..] } else { &errors[..] };
    shown.iter().copied().map(str::to_owned).collect()
}

/// Whether any test passed. The runners of Rust, Go and Node succeed when a filter selects no test.
pub fn any_passed(output: &str) -> bool {
    let is_positive = |word: &str| word.parse::<u32>().is_ok_and(|count| 0 < count);
    output.lines().any(|line| {
        let words: Vec<_> = line.split([' ', ',', ';']).filter(|word| !word.is_empty()).collect();
        match words[..] {
            ["---", "PASS:", ..] => true,
            ["#", "pass", count] | [_, "Tests", "run:", count, ..] => is_positive(count),
            _ => words.windows(2).any(|pair| pair[1] == "passed" && is_positive(pair[0])),
        }
    })
}

/// Shortens the failures of all stages to [`MAX_LINES`], and a line that counts the rest. The stages share the lines.
pub fn digest(stages: &[&[String]]) -> Vec<String> {
    let mut kept: Vec<_> =
        stages.iter().enumerate().flat_map(|(stage, lines)| (0..lines.len()).map(move |rank| (rank, stage))).collect();
    let omitted = kept.len().saturating_sub(MAX_LINES);
    kept.sort_unstable();
    kept.truncate(MAX_LINES);
    kept.sort_by_key(|&(_, stage)| stage);
    let lines = kept.into_iter().map(|(rank, stage)| stages[stage][rank].chars().take(MAX_LINE_CHARS).collect());
    lines.chain((omitted > 0).then(|| format!("and {omitted} more"))).collect()
}

/// librdkafka logs every lost connection as `|FAIL|`.
fn looks_like_error(line: &str) -> bool {
    let marks = ["error:", "error[", "Error: ", "--> ", "[ERROR]", "FAIL", "not ok ", "VIOLATED "];
    marks.iter().any(|mark| line.contains(mark)) && !line.contains("|FAIL|")
}

fn pytest_failure(line: &str) -> Option<String> {
    let failure = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR "))?;
    failure.split(' ').next()?.contains(".py").then(|| failure.to_owned())
}

/// The tests in the lists that end cargo's test programs, each with its first panic.
fn cargo_failures(lines: &[&str]) -> Vec<String> {
    let ends = (0..lines.len()).filter(|&at| lines[at].starts_with("test result: FAILED"));
    let lists =
        ends.filter_map(|end| Some(&lines[lines[..end].iter().rposition(|line| *line == "failures:")? + 1..end]));
    lists.flatten().map(|name| format!("{name} - {}", first_panic(lines, name))).collect()
}

fn first_panic(lines: &[&str], test: &str) -> String {
    let thread = format!("thread '{test}' ");
    let message = lines
        .iter()
        .skip_while(|line| !line.contains(&thread))
        .take_while(|line| !["note: ", "stack backtrace:", "test "].iter().any(|next| line.starts_with(next)))
        .map(|line| line.split_once(" panicked at ").map_or(*line, |(_, place)| place));
    message.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pytest_failures_are_found_among_log_lines() {
        let output = "ERROR disk is full\nFAILED test_a.py::kill[a b] - assert 1 == 2\nERROR test_b.py - ImportError";
        assert_eq!(find(output), ["test_a.py::kill[a b] - assert 1 == 2", "test_b.py - ImportError"]);
    }

    #[test]
    fn cargo_failures_have_their_panic() {
        let output = "a log line
            thread 'log::panics_as_it_should' (6) panicked at log.rs:9:5:
            thread 'log::rolls' (7) panicked at log.rs:1:5:
            assertion failed
              left: 1
            stack backtrace:
               0: unwind
            test log::rolls ... FAILED
            failures:

            failures:
                log::rolls
                opens

            test result: FAILED. 1 passed; 2 failed";
        assert_eq!(find(output), ["log::rolls - log.rs:1:5: assertion failed left: 1", "opens - "]);
    }

    #[test]
    fn a_filter_that_selects_nothing_is_recognized() {
        let nothing = "test result: ok. 0 passed; 0 failed; 9 filtered out\ntesting: warning: no tests to run\nPASS
            ok 1 - a suite whose tests were all skipped\n# pass 0\n[INFO] Tests run: 0, Failures: 0";
        assert!(!any_passed(nothing));
        for line in [
            "test result: ok. 2 passed; 0 failed",
            "=== 1 passed, 30 deselected in 2s ===",
            "--- PASS: TestRoundTrip (1s)",
            "# pass 1",
            "[INFO] Tests run: 1, Failures: 0",
        ] {
            assert!(any_passed(&format!("{nothing}\n{line}")), "{line}");
        }
    }

    #[test]
    fn other_failures_show_their_errors_or_last_lines() {
        assert_eq!(find("Compiling\nerror: unused\n --> a.rs:1\n |"), ["error: unused", "--> a.rs:1"]);
        assert_eq!(find("a\nb\nc\nkilled\n"), ["b", "c", "killed"]);
    }

    #[test]
    fn a_failed_chaos_run_shows_its_cause_and_no_lost_connections() {
        let lost = "%6|1.5|FAIL|rdkafka#producer-1| 127.0.0.1:9092/2: Disconnected: connection closed by peer";
        for cause in ["seed 1: AssertionError: timed out after 120 s", "VIOLATED lost-job: offset 7"] {
            assert_eq!(find(&format!("{lost}\n{cause}\n{lost}")), [cause]);
        }
    }

    #[test]
    fn a_stage_with_many_failures_does_not_hide_another() {
        let lines = digest(&[&vec!["č".repeat(1000); 20], &[], &["other".to_owned()]]);
        assert_eq!(lines[MAX_LINES - 2..], ["č".repeat(MAX_LINE_CHARS).as_str(), "other", "and 7 more"]);
    }
}
