//! One entry of the doctor's list.

use super::facts::Check;
use super::production::Item;
use crate::events::is_unprintable;
use crate::remedies::Remedy;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub severity: Severity,
    pub check: Check,
    pub problem: String,
    /// What to do, in sentences. The last one introduces `command`, and says if it loses data.
    pub fix: String,
    /// The arguments of `vltava`, without those of the connection.
    pub command: Option<Vec<String>>,
    /// Those to run before `command`.
    pub earlier_commands: Vec<Vec<String>>,
    /// What `fix` says, for a finding about a partition or a node that does not serve.
    pub remedy: Option<Remedy>,
}

/// Worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Clients are failing, or are about to.
    Critical,
    Warning,
    /// A check could not run.
    Unknown,
    /// A risk that the operator has chosen. The cluster is healthy.
    Note,
}

impl Finding {
    pub fn new(severity: Severity, check: Check, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        let problem = problem.into();
        let fix = fix.into();
        Self { severity, check, problem, fix, command: None, earlier_commands: vec![], remedy: None }
    }

    pub fn critical(check: Check, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Severity::Critical, check, problem, fix)
    }

    pub fn warning(check: Check, problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self::new(Severity::Warning, check, problem, fix)
    }

    pub(super) fn with_remedy(self, remedy: Remedy) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    pub fn with_command(mut self, words: impl IntoIterator<Item = impl ToString>) -> Self {
        self.command = Some(words.into_iter().map(|word| word.to_string()).collect());
        self
    }

    pub(super) fn with_commands(self, commands: &[Vec<String>]) -> Self {
        let mut earlier_commands = Vec::from_iter(commands.iter().filter(|words| !words.is_empty()).cloned());
        Self { command: earlier_commands.pop(), earlier_commands, ..self }
    }

    /// Adds positional arguments to the command. Their names may look like options.
    pub fn with_operands(mut self, operands: impl IntoIterator<Item = impl ToString>) -> Self {
        let operands: Vec<String> = operands.into_iter().map(|operand| operand.to_string()).collect();
        let command = self.command.get_or_insert_default();
        command.extend(operands.iter().any(|operand| operand.starts_with('-')).then(|| "--".to_owned()));
        command.extend(operands);
        self
    }

    /// The commands for a shell, each on a line.
    pub fn command_line(&self, connection: &[String]) -> Option<String> {
        Item::from(self).command_line(connection)
    }
}

impl Severity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Note => "note",
        }
    }
}

/// Some of Kafka's tools take the connection's options before their subcommand.
pub(super) fn command_line(mut words: Vec<String>, connection: &[String]) -> String {
    // add-controller takes a node's properties file in place of the client's.
    let connection = if words.contains(&"--command-config".to_owned()) { &connection[..2] } else { connection };
    let is_before_subcommand = ["kafka-metadata-quorum", "kafka-transactions"].contains(&words[0].as_str());
    let place = if is_before_subcommand { 1 } else { words.iter().take_while(|word| *word != "--").count() };
    words.splice(place..place, connection.iter().cloned());
    format!("vltava {}", shell_words(&words))
}

/// The words as a POSIX shell reads them, in printable characters.
pub fn shell_words(words: &[impl AsRef<str>]) -> String {
    Vec::from_iter(words.iter().map(|word| shell_word(word.as_ref()))).join(" ")
}

fn shell_word(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:=/".contains(c)) {
        return word.to_owned();
    }
    // No argument can hold a NUL. A shell would cut the word there, and the command would act on another name.
    let word = word.replace('\0', r"\0");
    if !word.contains(is_unprintable) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    let mut escaped = String::new();
    for character in word.chars() {
        if is_unprintable(character) || matches!(character, '\'' | '\\' | '!') {
            escaped.extend(character.to_string().bytes().map(|byte| format!("\\{byte:03o}")));
        } else {
            escaped.push(character);
        }
    }
    format!("$'{escaped}'")
}

#[cfg(test)]
mod tests {
    use super::{Check, Finding};

    fn check(words: &[&str]) -> String {
        let finding = Finding::warning(Check::Quorum, "", "").with_command(words);
        finding.command_line(&["--bootstrap-server", "a:1", "--command-config", "my file"].map(str::to_owned)).unwrap()
    }

    #[test]
    fn unprintable_characters_are_escaped_for_the_shell() {
        assert_eq!(super::shell_words(&["a\n1'\u{202e}ž", "a\0b"]), r"$'a\0121\047\342\200\256ž' 'a\0b'");
    }

    #[test]
    fn commands_reach_the_examined_cluster_and_quote_names() {
        assert_eq!(
            check(&["transactions", "abort", "--", "-it's"]),
            r"vltava transactions abort --bootstrap-server a:1 --command-config 'my file' -- '-it'\''s'"
        );
        assert_eq!(
            check(&["kafka-metadata-quorum", "--command-config", "server.properties", "add-controller"]),
            "vltava kafka-metadata-quorum --bootstrap-server a:1 --command-config server.properties add-controller"
        );
    }
}
