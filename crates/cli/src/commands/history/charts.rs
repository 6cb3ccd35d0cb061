//! Draws series as lines of text, with their times, scales and units. Pure.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use vltava_admin::events::printable;
use vltava_admin::history::metrics::{self, Metric};
use vltava_admin::history::{Grid, Series, Subject};
use vltava_admin::moment::shown_in_seconds;
use vltava_admin::units;

/// An hour touches this many minutes.
pub const MAX_COLUMNS: usize = 61;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

const DAY_MS: i64 = 86_400_000;

const LEGEND: &str = "A line is scaled from 0 (.) to its own MAX (█). A column has the mean of a rate, or the peak of a \
                      duration or a lag.\nA blank was not recorded: the node did not run, or the subject was idle or \
                      not among the busiest.";

/// In the order of the charts. A metric of a later release follows, under its name.
const TITLES: &[(Metric, &str)] = &[
    (metrics::NODE_BYTES_IN, "Bytes written by clients"),
    (metrics::NODE_RECORDS_IN, "Records written by clients"),
    (metrics::NODE_BYTES_OUT, "Bytes read by clients"),
    (metrics::NODE_REQUESTS, "Requests"),
    (metrics::NODE_PRODUCE_MS, "Latency of writes, mean"),
    (metrics::NODE_PRODUCE_P99_MS, "Latency of writes, 99th percentile"),
    (metrics::NODE_REQUEST_MS, "Latency of requests that wait for nothing, mean"),
    (metrics::NODE_COMMIT_MS, "Time of a commit to disk"),
    (metrics::NODE_FOLLOWER_WAIT_MS, "Time that writes waited for a follower"),
    (metrics::NODE_STALL_MS, "Time that the node stood still"),
    (metrics::NODE_CPU, "CPU use, where one core is 100%"),
    (metrics::NODE_CPU_WAIT, "Share of time spent waiting for a CPU"),
    (metrics::NODE_DISK_FREE, "Free disk space"),
    (metrics::NODE_DISK_USED, "Size of all replicas"),
    (metrics::TOPIC_BYTES_IN, "Bytes written to the topic"),
    (metrics::TOPIC_RECORDS_IN, "Records written to the topic"),
    (metrics::TOPIC_BYTES_OUT, "Bytes read from the topic"),
    (metrics::TOPIC_SIZE, "Size of the topic, without its followers"),
    (metrics::PARTITION_RECORDS_IN, "Records written to the partition"),
    (metrics::GROUP_LAG, "Lag in records"),
    (metrics::GROUP_LAG_MS, "Lag in time: the age of the oldest unconsumed record"),
    (metrics::GROUP_TOPIC_LAG, "Lag in records, by topic"),
    (metrics::GROUP_RECORDS, "Records consumed, by the group's offsets"),
    (metrics::CLIENT_BYTES_IN, "Bytes written by the client"),
    (metrics::CLIENT_BYTES_OUT, "Bytes read by the client"),
    (metrics::CLIENT_REQUESTS, "Requests of the client"),
    (metrics::WRITER_RECORDS, "Records written, by topic and client"),
    (metrics::READER_BYTES, "Bytes read, by topic and client"),
];

/// A series that has a value.
struct Line<'a> {
    series: &'a Series,
    min: f64,
    max: f64,
}

/// The times of the columns.
struct Axis<'a> {
    grid: Grid,
    zone: &'a TimeZone,
}

/// One chart for each metric, with at most `limit` lines.
pub fn draw(grid: Grid, series: &[Series], limit: usize, zone: &TimeZone) -> String {
    let mut charts = BTreeMap::<(usize, &str), Vec<Line<'_>>>::new();
    for line in series.iter().filter_map(Line::new) {
        let metric = line.series.metric.as_str();
        let place = TITLES.iter().position(|(known, _)| known.name == metric).unwrap_or(usize::MAX);
        charts.entry((place, metric)).or_default().push(line);
    }
    let axis = Axis { grid, zone };
    let ticks = axis.ticks();
    let width = ticks.len().max(grid.points);
    let time_width = axis.instant(0).len().max(axis.instant(grid.points).len());
    let row = |bars: &str, [min, max, max_at, last]: [&str; 4], name: &str| {
        let row = format!("  {bars:<width$} {min:>12} {max:>12}  {max_at:<time_width$} {last:>12}  {name}");
        row.trim_end().to_owned()
    };

    let mut text = vec![axis.period(), LEGEND.to_owned()];
    let mut last_section = None;
    for ((place, metric), mut lines) in charts {
        // The times are repeated for each kind of subject, so that they are never far away.
        let section = metric.split('.').next();
        if std::mem::replace(&mut last_section, section) != section {
            text.push(String::new());
            text.push(row(&ticks, ["MIN", "MAX", "MAX AT", "LAST"], ""));
        }
        text.push(TITLES.get(place).map_or_else(|| printable(metric), |(_, title)| (*title).to_owned()));
        if metric == metrics::NODE_DISK_FREE.name {
            lines.sort_by(|one, other| one.min.total_cmp(&other.min));
        } else {
            lines.sort_by(|one, other| other.max.total_cmp(&one.max));
        }
        let omitted = lines.split_off(limit.min(lines.len()));
        // A node keeps its place from chart to chart.
        lines.sort_by_key(|line| line.series.subject.node);
        for line in &lines {
            let max_at = line.max_column().map_or_else(|| "-".to_owned(), |column| axis.instant(column));
            let last = line.last().map_or_else(|| "-".to_owned(), |value| line.amount(value));
            let min = line.amount(line.min);
            let max = line.amount(line.max);
            text.push(row(&line.bars(), [&min, &max, &max_at, &last], &name(line.series)));
        }
        if let Some(highest) = omitted.iter().max_by(|one, other| one.max.total_cmp(&other.max)) {
            let count = omitted.len();
            let max = highest.amount(highest.max);
            text.push(format!("  and {count} more, up to {max}; --limit shows them"));
        }
    }
    text.join("\n") + "\n"
}

impl<'a> Line<'a> {
    fn new(series: &'a Series) -> Option<Self> {
        let values = series.values.iter().flatten().copied();
        Some(Self { series, min: values.clone().reduce(f64::min)?, max: values.reduce(f64::max)? })
    }

    fn bars(&self) -> String {
        let bar = |value: &Option<f64>| match *value {
            None => ' ',
            Some(value) if value <= 0.0 => '.',
            Some(value) => BARS[((value / self.max * BARS.len() as f64).round() as usize).clamp(1, BARS.len()) - 1],
        };
        self.series.values.iter().map(bar).collect()
    }

    /// `None` for a flat line.
    fn max_column(&self) -> Option<usize> {
        if self.min == self.max {
            return None;
        }
        self.series.values.iter().position(|value| *value == Some(self.max))
    }

    /// `None` if the series has ended. A node may not have sampled the last column yet.
    fn last(&self) -> Option<f64> {
        self.series.values.iter().rev().take(2).find_map(|value| *value)
    }

    fn amount(&self, value: f64) -> String {
        let decimals = if value >= 100.0 {
            1.0
        } else if value >= 1.0 {
            10.0
        } else {
            100.0
        };
        let number = (value * decimals).round() / decimals;
        match self.series.unit.as_str() {
            "bytes" => units::size(value.round() as u64),
            "bytes/s" => units::size(value.round() as u64) + "/s",
            "ms" if value >= 60_000.0 => units::duration(value as u64),
            "ms" if value >= 1000.0 => format!("{:.1}s", value / 1000.0),
            "records" => number.to_string(),
            "records/s" | "1/s" => format!("{number}/s"),
            unit => format!("{number}{}", printable(unit)),
        }
    }
}

impl Axis<'_> {
    fn period(&self) -> String {
        let [start, end] = [0, self.grid.points].map(|column| self.instant(column));
        format!("From {start} to {end}, {} in a column.", units::duration(self.grid.step_ms.unsigned_abs()))
    }

    /// The start of a column, as a command takes it. Columns start at whole seconds.
    fn instant(&self, column: usize) -> String {
        shown_in_seconds(self.grid.time_ms(column), self.zone)
    }

    /// Each `|` stands over the column that starts at its time.
    fn ticks(&self) -> String {
        let spacing = if self.time(0).len() < 9 { 10 } else { 15 };
        let columns = (0..self.grid.points.min(MAX_COLUMNS - 1)).step_by(spacing);
        let ticks = String::from_iter(columns.map(|column| format!("{:<spacing$}", format!("|{}", self.time(column)))));
        ticks.trim_end().to_owned()
    }

    /// The start of a column, as exactly as the grid needs it.
    fn time(&self, column: usize) -> String {
        let Grid { start_ms, step_ms, points } = self.grid;
        if self.grid.time_ms(points) - start_ms >= DAY_MS {
            return self.format(column, "%m-%d %H:%M");
        }
        self.format(column, if step_ms % 60_000 == 0 { "%H:%M" } else { "%H:%M:%S" })
    }

    fn format(&self, column: usize, format: &str) -> String {
        let time = Timestamp::from_millisecond(self.grid.time_ms(column)).unwrap_or_default();
        self.zone.to_datetime(time).strftime(format).to_string()
    }
}

fn name(series: &Series) -> String {
    let Subject { node, group, topic, partition, client, label } = &series.subject;
    let mut parts = vec![];
    parts.extend(node.map(|id| format!("node {id}")));
    parts.extend(group.as_ref().map(|group| format!("group {group}")));
    parts.extend(topic.as_ref().map(|topic| format!("topic {topic}")));
    parts.extend(partition.map(|partition| format!("partition {partition}")));
    parts.extend(client.as_ref().map(ToString::to_string));
    let role = if series.metric == metrics::NODE_FOLLOWER_WAIT_MS.name { "follower " } else { "" };
    parts.extend(label.as_ref().map(|label| format!("{role}{label}")));
    printable(&parts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRID: Grid = Grid { start_ms: 1_800_000_000_000, step_ms: 60_000, points: 5 };

    fn series(metric: Metric, subject: Subject, values: [f64; 5]) -> Series {
        let values = values.map(|value| (value >= 0.0).then_some(value)).into();
        Series {
            metric: metric.name.to_owned(),
            subject,
            unit: metric.unit.name().to_owned(),
            values,
            is_additive: false,
        }
    }

    #[test]
    fn a_chart_states_its_times_its_scale_and_what_it_leaves_out() {
        let all = [
            series(metrics::GROUP_LAG_MS, Subject::group("idle"), [0.0, 0.0, 0.0, 0.0, 250.0]),
            series(metrics::GROUP_LAG_MS, Subject::group("slow\n"), [0.0, 1.0, -1.0, 180_000.0, 90_000.0]),
        ];
        let text = draw(GRID, &all, 1, &TimeZone::UTC);
        let lines = Vec::from_iter(text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
        assert_eq!(lines[0], "From 2027-01-15T08:00:00Z to 2027-01-15T08:05:00Z, 1m in a column.");
        assert_eq!(
            lines[4..],
            [
                "|08:00 MIN MAX MAX AT LAST",
                "Lag in time: the age of the oldest unconsumed record",
                r".▁ █▄ 0ms 3m 2027-01-15T08:03:00Z 1m30s group slow\n",
                "and 1 more, up to 250ms; --limit shows them",
            ]
        );
    }

    #[test]
    fn every_served_metric_has_a_title() {
        for metric in metrics::ALL.iter().filter(|metric| !metric.is_evidence) {
            assert!(TITLES.iter().any(|(known, _)| known == metric), "{}", metric.name);
        }
    }
}
