//! A new password: from a file, from standard input, or from a prompt without echo. Never from an argument, which other
//! users of the machine could read.

use std::io::{self, IsTerminal as _, Read as _};

use anyhow::{Context as _, anyhow, bail, ensure};
use rustix::termios::{self, LocalModes, OptionalActions, Termios};

use crate::console::Console;
use crate::{input, text_file};

const MAX_INPUT_BYTES: u64 = 4096;

/// Reads `file` if there is one. Otherwise asks twice on a terminal, or reads all of standard input.
pub async fn read(file: Option<&str>, console: &mut Console<'_>) -> anyhow::Result<String> {
    match file {
        Some(file) => only_line(&text_file::read(file, MAX_INPUT_BYTES)?).with_context(|| format!("cannot use {file}")),
        None if io::stdin().is_terminal() => prompt(console).await,
        None => from_stdin().context("cannot use standard input"),
    }
}

fn from_stdin() -> anyhow::Result<String> {
    let mut bytes = vec![];
    let length = io::stdin().take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(length as u64 <= MAX_INPUT_BYTES, "it is larger than {MAX_INPUT_BYTES} bytes");
    only_line(&text_file::decode(&bytes).map_err(|problem| anyhow!(problem))?)
}

/// Refuses what an editor may have added unnoticed, because the user could then not log in.
pub fn only_line(text: &str) -> anyhow::Result<String> {
    let line = text.trim_end_matches(['\r', '\n']);
    ensure!(!line.is_empty(), "the password is empty");
    ensure!(!line.contains(['\r', '\n']), "the password must be the only line");
    ensure!(line.trim() == line, "the password begins or ends with white space");
    ensure!(!line.contains(['\0', '\u{feff}']), "the password contains NUL or a byte order mark; save it as UTF-8");
    Ok(line.to_owned())
}

async fn prompt(console: &mut Console<'_>) -> anyhow::Result<String> {
    let _hidden = HiddenInput::begin().context("cannot turn off the terminal's echo")?;
    let mut lines = input::lines(None);
    let mut answers = vec![];
    for question in ["Password: ", "Repeat the password: "] {
        write!(console.err, "{question}")?;
        console.err.flush()?;
        let line = tokio::select! {
            line = lines.recv() => line,
            // Dying of the signal would leave the terminal without echo.
            _ = tokio::signal::ctrl_c() => None,
        };
        console.complain("")?;
        let Some(line) = line else { bail!("no password was entered") };
        answers.push(String::from_utf8(line?).ok().context("the password is not valid UTF-8")?);
    }
    ensure!(answers[0] == answers[1], "the passwords differ");
    only_line(&answers[0])
}

/// Restores the terminal's settings when dropped.
struct HiddenInput(Termios);

impl HiddenInput {
    fn begin() -> io::Result<Self> {
        let before = termios::tcgetattr(io::stdin())?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
        Ok(Self(before))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
