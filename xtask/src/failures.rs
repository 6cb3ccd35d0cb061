//! Finds the failed tests in a suite's output. They are repeated at the end, because CI may show only the last lines.

const MAX_LINES: usize = 14;
const MAX_LINE_CHARS: usize = 300;

/// One line for each failed test of pytest or cargo, with its cause. Without any, the lines that look like errors, or
/// else the last lines.
pub fn find(output: &str) -> Vec<String> {
    let output = output.rsplit_once("\n==== Summary").map_or(output, |(before, _)| before);
    let lines: Vec<_> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let tests: Vec<_> =
        (0..lines.len()).filter_map(|at| pytest_failure(lines[at]).or_else(|| cargo_failure(&lines[at..]))).collect();
    if !tests.is_empty() {
        return tests;
    }
    let marks = ["error:", "error[", "--> ", "[ERROR]", "FAIL", "not ok "];
    let errors: Vec<_> = lines.iter().copied().filter(|line| marks.iter().any(|mark| line.contains(mark))).collect();
    let shown = if errors.is_empty() { &lines[lines.len().saturating_sub(3)..] } else { &errors[..] };
    shown.iter().copied().map(str::to_owned).collect()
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

fn pytest_failure(line: &str) -> Option<String> {
    let failure = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR "))?;
    failure.split(' ').next()?.contains(".py").then(|| failure.to_owned())
}

/// The test whose captured output begins at the first line, and its first panic or the error that it returned.
fn cargo_failure(lines: &[&str]) -> Option<String> {
    let name = lines[0].strip_prefix("---- ")?.strip_suffix(" stdout ----")?;
    let cause: Vec<_> = lines[1..]
        .iter()
        .copied()
        .take_while(|line| !line.ends_with(" stdout ----") && *line != "failures:")
        .skip_while(|line| !line.contains(" panicked at ") && !line.starts_with("Error: "))
        .take_while(|line| !line.starts_with("note: ") && *line != "stack backtrace:")
        .map(|line| line.split_once(" panicked at ").map_or(line, |(_, place)| place))
        .collect();
    Some(format!("{name} - {}", cause.join(" ")))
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
    fn cargo_failures_have_their_panic_or_error() {
        let output = "---- log::rolls stdout ----
            a log line

            thread 'log::rolls' (7) panicked at log.rs:1:5:
            assertion failed
              left: 1
            stack backtrace:
               0: unwind
            ---- opens stdout ----
            Error: no such file
            failures:
                opens
            error: 1 target failed";
        assert_eq!(find(output), ["log::rolls - log.rs:1:5: assertion failed left: 1", "opens - Error: no such file"]);
    }

    #[test]
    fn other_failures_show_their_errors_or_last_lines() {
        assert_eq!(find("Compiling\nerror: unused\n --> a.rs:1\n |"), ["error: unused", "--> a.rs:1"]);
        assert_eq!(find("a\nb\nc\nkilled\n\n==== Summary\nFAILED 1 s  Simulator"), ["b", "c", "killed"]);
    }

    #[test]
    fn a_stage_with_many_failures_does_not_hide_another() {
        let lines = digest(&[&vec!["č".repeat(1000); 20], &[], &["other".to_owned()]]);
        assert_eq!(lines[MAX_LINES - 2..], ["č".repeat(MAX_LINE_CHARS).as_str(), "other", "and 7 more"]);
    }
}
