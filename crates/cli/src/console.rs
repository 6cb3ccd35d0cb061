//! Where output goes: the process's own streams, or buffers that a test reads.
//!
//! Clients choose many of the names that commands print. The methods of [`Console`] escape what would control a terminal,
//! so their callers need not.

use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal as _, Write};

use vltava_admin::events::{is_unprintable, printable};

/// Standard output and standard error of one command.
pub struct Console<'a> {
    pub out: Box<dyn Write + Send + 'a>,
    pub err: Box<dyn Write + Send + 'a>,
    /// Whether text on `out` may carry colours.
    pub colours: bool,
    /// Whether `err` is a terminal, on which a line may be drawn again.
    pub is_interactive: bool,
    /// Whether `out` is a terminal. Anything else gets the data of records and schemas unchanged.
    pub is_terminal: bool,
    /// Nothing is escaped, as in Kafka's tools.
    pub is_verbatim: bool,
}

impl Console<'static> {
    /// The process's streams. Colours only for a terminal, and not if `NO_COLOR` is set.
    #[must_use]
    pub fn of_process() -> Self {
        let is_terminal = io::stdout().is_terminal();
        let colours = is_terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self {
            out: Box::new(io::stdout()),
            err: Box::new(io::stderr()),
            colours,
            is_interactive: io::stderr().is_terminal(),
            is_terminal,
            is_verbatim: false,
        }
    }
}

impl<'a> Console<'a> {
    /// Collects everything, without colours.
    #[must_use]
    pub fn into_buffers(out: &'a mut Vec<u8>, err: &'a mut Vec<u8>) -> Self {
        Self {
            out: Box::new(out),
            err: Box::new(err),
            colours: false,
            is_interactive: false,
            is_terminal: false,
            is_verbatim: false,
        }
    }

    /// One line on standard output. A line break in it is escaped too.
    pub fn line(&mut self, text: impl fmt::Display) -> io::Result<()> {
        let line = self.one_line(text);
        writeln!(self.out, "{line}")
    }

    /// Writes text that is already laid out to standard output. It keeps its line breaks and its colours, so whoever lays
    /// out names applies [`printable`] to them. JSON and YAML keep their values.
    pub fn text(&mut self, text: impl fmt::Display) -> io::Result<()> {
        if self.is_verbatim {
            return write!(self.out, "{text}");
        }
        let is_kept = |character| is_layout(character) || (self.colours && character == '\u{1b}');
        let text = escape_except(&text.to_string(), is_kept);
        self.out.write_all(text.as_bytes())
    }

    /// One line on standard error. A line break in it is escaped too.
    pub fn complain(&mut self, text: impl fmt::Display) -> io::Result<()> {
        let line = self.one_line(text);
        writeln!(self.err, "{line}")
    }

    /// Several lines on standard error.
    pub fn complain_in_lines(&mut self, text: impl fmt::Display) -> io::Result<()> {
        text.to_string().split('\n').try_for_each(|line| self.complain(line))
    }

    fn one_line(&self, text: impl fmt::Display) -> String {
        if self.is_verbatim { text.to_string() } else { printable(&text.to_string()) }
    }
}

/// Keeps line feeds and tabs, and writes the other unprintable characters as JSON and YAML do.
#[must_use]
pub fn printable_lines(text: &str) -> String {
    escape_except(text, is_layout)
}

const fn is_layout(character: char) -> bool {
    matches!(character, '\n' | '\t')
}

fn escape_except(text: &str, is_kept: impl Fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) && !is_kept(character) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

impl vltava_admin::Notices for Console<'_> {
    fn notice(&mut self, line: String) -> io::Result<()> {
        self.complain(line)
    }
}
