//! Lines of standard input.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek as _, SeekFrom, Write as _};
use std::os::fd::AsFd as _;

use tokio::sync::mpsc;

/// The number of lines that the reader thread may read ahead.
const LINES_AHEAD: usize = 1_000;

/// The default of `socket.request.max.bytes`.
const MAX_LINE_BYTES: usize = 100 << 20;

/// Reads standard input line by line, without line ends. Shows `prompt` before each line.
///
/// A detached thread does the reading, so that the process can exit while a read is blocked.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "a thread of the runtime would be waited for")]
pub fn lines(prompt: Option<&'static str>) -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (lines, receiver) = mpsc::channel(LINES_AHEAD);
    std::thread::spawn(move || {
        let mut input = Lines::new(io::stdin().lock(), MAX_LINE_BYTES);
        loop {
            if let Some(prompt) = prompt {
                let mut out = io::stdout();
                let _ = out.write_all(prompt.as_bytes()).and_then(|()| out.flush());
            }
            let Some(read) = input.read().transpose() else { return };
            let is_over = read.is_err();
            if lines.blocking_send(read).is_err() || is_over {
                return;
            }
        }
    });
    receiver
}

/// Standard input that is a regular file, and so can be read more than once.
pub struct InputFile {
    /// It shares its position with standard input.
    file: File,
    start: u64,
}

impl InputFile {
    /// `None` for a pipe or a terminal.
    pub fn open() -> io::Result<Option<Self>> {
        let mut file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        if !file.metadata()?.is_file() {
            return Ok(None);
        }
        let start = file.stream_position()?;
        Ok(Some(Self { file, start }))
    }

    /// The remaining lines, without line ends.
    pub fn lines(&self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let mut lines = Lines::new(BufReader::new(&self.file), MAX_LINE_BYTES);
        std::iter::from_fn(move || lines.read().transpose())
    }

    /// Returns standard input to where it was opened.
    pub fn rewind(&self) -> io::Result<()> {
        (&self.file).seek(SeekFrom::Start(self.start)).map(drop)
    }
}

/// Splits at LF, CRLF and CR, as Java's `BufferedReader` does.
struct Lines<R> {
    input: R,
    max_bytes: usize,
    number: u64,
    /// The previous line ended in CR. Looking ahead for its LF could block, so the next read skips it.
    follows_cr: bool,
}

impl<R: BufRead> Lines<R> {
    const fn new(input: R, max_bytes: usize) -> Self {
        Self { input, max_bytes, number: 0, follows_cr: false }
    }

    fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        self.number += 1;
        let mut line = vec![];
        loop {
            let buffer = match self.input.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok([]) => return Ok((!line.is_empty()).then_some(line)),
                buffer => buffer?,
            };
            if std::mem::take(&mut self.follows_cr) && buffer[0] == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(buffer.len());
            line.extend_from_slice(&buffer[..length]);
            self.follows_cr = buffer.get(length) == Some(&b'\r');
            self.input.consume(length + usize::from(end.is_some()));
            self.check(&line)?;
            if end.is_some() {
                return Ok(Some(line));
            }
        }
    }

    fn check(&self, line: &[u8]) -> io::Result<()> {
        if line.len() > self.max_bytes {
            return Err(io::Error::other(format!("line {} is longer than {} bytes", self.number, self.max_bytes)));
        }
        if self.number == 1 && matches!(line, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            return Err(io::Error::other("line 1 is UTF-16; convert the input with `iconv -f UTF-16 -t UTF-8`"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufReader};

    use super::Lines;

    fn read(input: &[u8], buffer_bytes: usize) -> io::Result<Vec<Vec<u8>>> {
        let mut lines = Lines::new(BufReader::with_capacity(buffer_bytes, input), 4);
        std::iter::from_fn(|| lines.read().transpose()).collect()
    }

    #[test]
    fn every_line_ending_is_recognized_across_buffer_boundaries() {
        for buffer_bytes in 1..16 {
            let lines = read(b"a\r\n\nb\r\rc\ncaf\xe9", buffer_bytes).unwrap();
            assert_eq!(lines, [&b"a"[..], b"", b"b", b"", b"c", b"caf\xe9"]);
            assert_eq!(read(b"a\r\n", buffer_bytes).unwrap(), [b"a"]);
        }
    }

    #[test]
    fn errors_name_the_line() {
        assert_eq!(read(b"1234\n12345", 2).unwrap_err().to_string(), "line 2 is longer than 4 bytes");
        assert!(read(b"\xff\xfea\0\n\0", 1).unwrap_err().to_string().starts_with("line 1 is UTF-16"));
    }
}
