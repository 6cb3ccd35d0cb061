//! One entry of the doctor's list.

use super::facts::Check;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub check: Check,
    pub problem: String,
    /// What to do, in sentences. The last one introduces `command`, and says if it loses data.
    pub fix: String,
    /// The arguments of `vltava`, without those of the connection.
    pub command: Option<Vec<String>>,
}

/// Worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients are failing, or are about to.
    Critical,
    Warning,
    /// A check could not run.
    Unknown,
}

impl Finding {
    pub fn new(severity: Severity, check: Check, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { severity, check, problem: problem.into(), fix: fix.into(), command: None }
    }

    pub fn critical(check: Check, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Severity::Critical, check, problem, fix)
    }

    pub fn warning(check: Check, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Severity::Warning, check, problem, fix)
    }

    pub fn with_command(mut self, words: impl IntoIterator<Item = impl ToString>) -> Self {
        self.command = Some(words.into_iter().map(|word| word.to_string()).collect());
        self
    }

    /// Adds positional arguments to the command. Their names may look like options.
    pub fn with_operands(mut self, operands: impl IntoIterator<Item = impl ToString>) -> Self {
        let operands: Vec<String> = operands.into_iter().map(|operand| operand.to_string()).collect();
        let command = self.command.get_or_insert_default();
        command.extend(operands.iter().any(|operand| operand.starts_with('-')).then(|| "--".to_owned()));
        command.extend(operands);
        self
    }
}

impl Severity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
        }
    }
}

/// The words as a POSIX shell reads them.
pub fn shell_words(words: &[String]) -> String {
    let is_plain =
        |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:=/".contains(c));
    let quote =
        |word: &String| if is_plain(word) { word.clone() } else { format!("'{}'", word.replace('\'', r"'\''")) };
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}
