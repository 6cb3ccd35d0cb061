//! The demo's output while it runs: frames that are redrawn in place on a terminal, or plain lines.

use std::io::{self, IsTerminal as _, Write as _};

use terminal_size::{Height, Width, terminal_size};
use tokio::time::Instant;

use super::load::{Load, Observed};
use super::timeline::Timeline;
use crate::cluster::Broker;

/// The minimum time between two frames.
const FRAME_MS: u128 = 100;

/// Seconds in the curve, at ten columns each, if the terminal is wide enough.
const MAX_CURVE_SECONDS: usize = 6;

/// Columns to the left of the curve.
const CURVE_LABEL_WIDTH: usize = 26;

/// The number of most recent events in a frame.
const EVENTS: usize = 12;

pub struct Display {
    is_plain: bool,
    /// The number of events printed so far.
    printed: usize,
    /// The height of the last frame, which the next one overwrites.
    drawn: usize,
    drawn_at: Option<Instant>,
    size: Size,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Size {
    columns: usize,
    rows: usize,
}

impl Size {
    fn of_terminal() -> Self {
        let (Width(columns), Height(rows)) = terminal_size().unwrap_or((Width(80), Height(24)));
        Self { columns: columns.into(), rows: rows.into() }
    }
}

impl Display {
    /// Draws only on a terminal.
    pub fn new(is_plain: bool) -> Self {
        let can_draw = io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
        Self { is_plain: is_plain || !can_draw, printed: 0, drawn: 0, drawn_at: None, size: Size::of_terminal() }
    }

    pub fn show(&mut self, brokers: &[Broker], observed: &Observed, load: &Load, timeline: &Timeline) {
        if self.is_plain {
            for line in timeline.lines_from(self.printed) {
                println!("{line}");
            }
            self.printed = timeline.len();
            return;
        }
        if self.drawn_at.is_some_and(|at| at.elapsed().as_millis() < FRAME_MS) {
            return;
        }
        self.drawn_at = Some(Instant::now());
        let previous_size = std::mem::replace(&mut self.size, Size::of_terminal());
        let lines = frame(brokers, observed, load, timeline, self.size);
        let mut text = String::new();
        if self.size != previous_size {
            // A resize rewraps the previous frame, so its height is no longer known.
            text.push_str(CLEAR_SCREEN);
        } else if self.drawn > 0 {
            text.push_str(&format!("\x1b[{}A", self.drawn));
        }
        // A wrapped line would make the frame taller than the distance that the cursor moves back.
        text.push_str(WRAP_OFF);
        for line in &lines {
            text.push_str(&format!("\r\x1b[2K{line}\n"));
        }
        text.push_str(WRAP_ON);
        // Erase the rest of a taller previous frame.
        text.push_str("\x1b[J");
        self.drawn = lines.len();
        let mut out = io::stdout();
        let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
    }

    /// Leaves the last frame on the screen, so that later output appears below it.
    pub fn end(&mut self) {
        self.drawn = 0;
    }
}

const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";
const BOLD: &str = "\x1b[1m";
const DIM: &str = "\x1b[2m";
const GREEN: &str = "\x1b[32m";
const RED: &str = "\x1b[31m";
const YELLOW: &str = "\x1b[33m";
const PLAIN: &str = "\x1b[0m";

fn frame(brokers: &[Broker], observed: &Observed, load: &Load, timeline: &Timeline, size: Size) -> Vec<String> {
    let mut lines = vec![format!("{BOLD}vltava demo failover{PLAIN}  {:>6.1} s", timeline.now_ms() as f64 / 1_000.0)];
    lines.push(String::new());
    for broker in brokers {
        let id = i32::from(broker.node_id());
        let state = match (broker.is_running(), broker.is_paused()) {
            (true, false) => format!("{GREEN}up    {PLAIN}"),
            (true, true) => format!("{RED}frozen{PLAIN}"),
            (false, _) => format!("{RED}dead  {PLAIN}"),
        };
        let mark = |is_shown: bool, text: &str| if is_shown { text.to_owned() } else { " ".repeat(text.len()) };
        let leader = mark(observed.leader == Some(id), "leader");
        let in_sync = mark(observed.isr.contains(&id), "in sync");
        let controller = mark(observed.controller == Some(id), "controller");
        lines.push(format!("  broker {id}  {state}  {BOLD}{leader}{PLAIN}  {in_sync}  {YELLOW}{controller}{PLAIN}"));
    }
    let (produced, acknowledged, consumed) = load.counts();
    lines.push(String::new());
    lines.push(format!("  produced {produced}  acknowledged {acknowledged}  consumed {consumed}"));
    let seconds = (size.columns.saturating_sub(CURVE_LABEL_WIDTH) / 10).clamp(1, MAX_CURVE_SECONDS);
    lines.push(format!("  acknowledged, last {seconds} s  {}", curve(&load.recent(timeline.now_ms(), seconds * 10))));
    lines.push(String::new());
    // The cursor needs the last row.
    let rows = size.rows.saturating_sub(1);
    lines.truncate(rows);
    let first = timeline.len().saturating_sub(EVENTS.min(rows - lines.len()));
    lines.extend(timeline.lines_from(first).into_iter().map(|line| format!("{DIM}{line:.0$}{PLAIN}", size.columns)));
    lines
}

/// A sparkline with one character for each count, scaled to the largest.
fn curve(counts: &[usize]) -> String {
    const HEIGHTS: [char; 9] = [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let most = counts.iter().copied().max().unwrap_or(0).max(1);
    counts.iter().map(|count| HEIGHTS[(count * 8).div_ceil(most)]).collect()
}

#[cfg(test)]
mod tests {
    use super::curve;

    #[test]
    fn a_curve_shows_pauses_as_gaps() {
        assert_eq!(curve(&[10, 5, 0, 1, 10]), "█▄ ▁█");
        assert_eq!(curve(&[0, 0]), "  ");
    }
}
