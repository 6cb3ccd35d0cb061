//! Lays a report out as a table. No cell can control the terminal, or make the other rows wide.

use std::fmt::Write as _;

use anstyle::{AnsiColor, Style};
use unicode_width::UnicodeWidthStr as _;
use vltava_admin::events::printable;

use super::{Report, heading};

/// A wider cell does not widen its column, but shifts the rest of its own row. Every topic's name fits.
const MAX_WIDTH: usize = 255;

/// The columns of names that clients choose. Such a name can have 32 KiB and repeat in every row, so it is cut.
const NAME_COLUMNS: [&str; 9] =
    ["client", "client_id", "consumer", "group", "instance", "member", "protocol", "queue", "transactional_id"];

const GAP: &str = "  ";

struct Cell {
    text: String,
    width: usize,
    style: Style,
}

struct Column {
    width: usize,
    is_numeric: bool,
}

pub fn draw(report: &Report, colours: bool) -> String {
    let rows = cells(report);
    let columns = Vec::from_iter((0..report.columns.len()).map(|index| Column {
        width: rows.iter().map(|row| row[index].width).filter(|width| *width <= MAX_WIDTH).max().unwrap_or(0),
        is_numeric: report.rows.iter().all(|row| row[index].is_number() || row[index].is_null()),
    }));
    let mut table = String::new();
    for row in &rows {
        let mut line = String::new();
        for (Cell { text, width, style }, column) in row.iter().zip(&columns) {
            let style = if colours { *style } else { Style::new() };
            let padding = " ".repeat(column.width.saturating_sub(*width));
            let _ = match column.is_numeric {
                true => write!(line, "{padding}{style}{text}{style:#}{GAP}"),
                false => write!(line, "{style}{text}{style:#}{padding}{GAP}"),
            };
        }
        table.extend([line.trim_end(), "\n"]);
    }
    table
}

/// The headings, and then the rows.
fn cells(report: &Report) -> Vec<Vec<Cell>> {
    let title = |name: &&str| Cell::new(&heading(name).to_uppercase().replace('_', " "), Style::new().bold());
    let mut rows = vec![Vec::from_iter(report.columns.iter().map(title))];
    for row in &report.rows {
        let cells = report.columns.iter().enumerate().map(|(index, name)| {
            let mut text = report.text_of(row, index);
            if NAME_COLUMNS.contains(name)
                && let Some((end, _)) = text.char_indices().nth(MAX_WIDTH)
            {
                text.replace_range(end.., "…");
            }
            let style = if (report.alarm)(name, &row[index]) { AnsiColor::Red.on_default() } else { Style::new() };
            Cell::new(&text, style)
        });
        rows.push(cells.collect());
    }
    rows
}

impl Cell {
    fn new(text: &str, style: Style) -> Self {
        let text = printable(text);
        Self { width: text.width(), text, style }
    }
}
