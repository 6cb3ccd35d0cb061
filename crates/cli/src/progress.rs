//! Shows the progress of long work: a bar on a terminal, and otherwise an occasional line. It goes to standard error,
//! so that it does not mix with results.

use std::io;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio::time::Instant;
use vltava_admin::{Monitor, Notices};

use crate::console::Console;

/// How often a line is written where there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(10);

/// The progress of work with a known number of steps.
pub struct Progress {
    what: &'static str,
    total: u64,
    done: u64,
    last_line: Option<Instant>,
    /// Created at the first update on a terminal.
    bar: Option<ProgressBar>,
}

/// Shows an action of `vltava_admin`.
pub struct ConsoleMonitor<'a, 'b>(pub Progress, pub &'a mut Console<'b>);

impl Notices for ConsoleMonitor<'_, '_> {
    fn notice(&mut self, line: String) -> io::Result<()> {
        self.1.complain(line)
    }
}

impl Monitor for ConsoleMonitor<'_, '_> {
    fn left(&mut self, steps: u64) -> io::Result<()> {
        self.0.show_left(steps, self.1)
    }

    fn skip(&mut self, steps: u64) {
        self.0.skip(steps);
    }

    fn finish(&mut self) -> io::Result<()> {
        let next = Progress::new(self.0.what, 0);
        std::mem::replace(&mut self.0, next).finish(self.1)
    }
}

impl Progress {
    /// `what` follows the numbers: "partitions moved".
    #[must_use]
    pub const fn new(what: &'static str, total: u64) -> Self {
        Self { what, total, done: 0, last_line: None, bar: None }
    }

    /// Shows that `left` steps remain. This may raise the total.
    pub fn show_left(&mut self, left: u64, console: &mut Console<'_>) -> io::Result<()> {
        self.total = self.total.max(self.done + left);
        self.show(self.total - left, console)
    }

    /// Removes steps that will not be done from the total.
    pub fn skip(&mut self, steps: u64) {
        self.total = self.total.saturating_sub(steps).max(self.done);
    }

    /// Shows that `done` steps are complete.
    pub fn show(&mut self, done: u64, console: &mut Console<'_>) -> io::Result<()> {
        let has_moved = done != self.done || self.last_line.is_none();
        self.done = done.min(self.total);
        if console.is_interactive {
            self.bar.get_or_insert_with(|| bar(self.what)).update(|state| {
                state.set_len(self.total);
                state.set_pos(self.done);
            });
            return Ok(());
        }
        let is_due = self.last_line.is_none_or(|last| last.elapsed() >= LINE_EVERY);
        if has_moved && is_due && self.done < self.total {
            self.last_line = Some(Instant::now());
            console.complain(self.text())?;
        }
        Ok(())
    }

    /// Leaves the last state on the screen.
    pub fn finish(self, console: &mut Console<'_>) -> io::Result<()> {
        let Some(bar) = &self.bar else { return console.complain(self.text()) };
        bar.abandon();
        console.complain("")
    }

    fn text(&self) -> String {
        format!("{} of {} {}", self.done, self.total, self.what)
    }
}

fn bar(what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {pos} of {len} {msg}").expect("a valid template");
    ProgressBar::no_length().with_style(style).with_message(what).with_finish(ProgressFinish::Abandon)
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::mpsc;

    use indicatif::{ProgressDrawTarget, TermLike};

    use super::{Progress, bar};
    use crate::console::Console;

    /// Records what is drawn, with a carriage return for each cleared line.
    #[derive(Debug)]
    struct Terminal(mpsc::Sender<String>);

    impl TermLike for Terminal {
        fn width(&self) -> u16 {
            80
        }
        fn move_cursor_up(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_down(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_right(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_left(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn write_line(&self, text: &str) -> io::Result<()> {
            self.write_str(&format!("{text}\n"))
        }
        fn write_str(&self, text: &str) -> io::Result<()> {
            self.0.send(text.trim_end_matches(' ').to_owned()).map_err(io::Error::other)
        }
        fn clear_line(&self) -> io::Result<()> {
            self.write_str("\r")
        }
        fn flush(&self) -> io::Result<()> {
            Ok(())
        }
    }

    fn shown(is_interactive: bool, left: &[u64]) -> String {
        let mut out = vec![];
        let mut err = vec![];
        let (terminal, drawn) = mpsc::channel();
        {
            let mut console = Console::into_buffers(&mut out, &mut err);
            console.is_interactive = is_interactive;
            let mut progress = Progress::new("partitions moved", left[0]);
            if is_interactive {
                let target = ProgressDrawTarget::term_like(Box::new(Terminal(terminal)));
                progress.bar.insert(bar(progress.what)).set_draw_target(target);
            }
            for left in left {
                progress.show_left(*left, &mut console).expect("a buffer takes everything");
            }
            progress.finish(&mut console).expect("a buffer takes everything");
        }
        assert!(out.is_empty(), "results only");
        drawn.try_iter().chain([String::from_utf8(err).expect("text")]).collect()
    }

    #[test]
    fn without_a_terminal_lines_are_few_and_plain() {
        assert_eq!(shown(false, &[4, 3, 2, 0]), "0 of 4 partitions moved\n4 of 4 partitions moved\n");
        assert_eq!(shown(false, &[2, 3, 0]), "0 of 2 partitions moved\n3 of 3 partitions moved\n", "more came up");
    }

    #[test]
    fn a_terminal_has_one_line_that_changes() {
        let shown = shown(true, &[2, 1, 0]);
        assert_eq!(shown.matches('\n').count(), 1);
        assert_eq!(shown.matches('\r').count(), 3);
        assert!(shown.ends_with("2 of 2 partitions moved\n"), "{shown}");
    }

    #[test]
    fn a_bar_is_full_when_everything_is_done() {
        let bar = |done: u64, total| shown(true, &[total, total - done]).rsplit('\r').take(1).collect::<String>();
        assert_eq!(bar(0, 10).matches('█').count(), 0);
        assert_eq!(bar(5, 10).matches('█').count(), 15);
        assert_eq!((bar(10, 10).matches('░').count(), bar(0, 0).matches('░').count()), (0, 0));
    }
}
