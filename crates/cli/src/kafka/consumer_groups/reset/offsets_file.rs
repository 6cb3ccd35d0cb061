//! The CSV of `--export` and `--from-file`: `topic,partition,offset`, optionally preceded by a `group` column.

use std::collections::BTreeMap;
use std::str::FromStr;

use csv::{ReaderBuilder, Trim, Writer};
use vltava_client::admin::Partition;

use super::Plan;

const COLUMNS: [&str; 4] = ["group", "topic", "partition", "offset"];

#[derive(Debug, Default)]
pub struct OffsetsFile {
    pub plan: Plan,
    /// The line on which each group first appears.
    pub first_lines: BTreeMap<String, usize>,
}

/// Parses one row a line. Rows without a group column belong to `single_group`. Every error names its line.
pub fn parse(text: &str, single_group: Option<&str>) -> Result<OffsetsFile, String> {
    let mut file = OffsetsFile::default();
    let mut width = None;
    for (line, row) in (1..).zip(text.lines()) {
        let cells = split(row);
        if cells.is_empty() {
            continue;
        }
        let width = *width.get_or_insert(cells.len());
        if cells.len() != width {
            return Err(format!("line {line}: expected {width} columns as in the first row, found {}", cells.len()));
        }
        if is_header(&cells) {
            continue;
        }
        let (group, partition, offset) =
            parse_row(&cells, single_group).map_err(|problem| format!("line {line}: {problem}"))?;
        file.first_lines.entry(group.to_owned()).or_insert(line);
        let earlier = file.plan.entry(group.to_owned()).or_default().insert(partition, offset);
        if let Some(earlier) = earlier.filter(|earlier| *earlier != offset) {
            return Err(format!("line {line}: an earlier row sets this partition to offset {earlier}"));
        }
    }
    Ok(file)
}

/// Formats a plan. The group column is left out if `is_single`.
pub fn csv(plan: &Plan, is_single: bool) -> String {
    let mut writer = Writer::from_writer(vec![]);
    for (group, offsets) in plan {
        for ((topic, partition), offset) in offsets {
            let row = [group, topic, &partition.to_string(), &offset.to_string()];
            writer.write_record(&row[usize::from(is_single)..]).expect("rows have equal lengths");
        }
    }
    String::from_utf8(writer.into_inner().expect("writing to memory succeeds")).expect("the cells are UTF-8")
}

/// The cells of a row, without trailing empty ones. Spreadsheets separate them by commas, semicolons or tabs.
fn split(row: &str) -> Vec<String> {
    // A row ends in numbers, so its last separator cannot be part of a group's name.
    let last = |separators: &[u8]| row.trim_end().bytes().rfind(|byte| separators.contains(byte));
    let delimiter = last(b",;").unwrap_or(b'\t');
    let reader = ReaderBuilder::new()
        .has_headers(false)
        .delimiter(delimiter)
        .trim(Trim::All)
        .from_reader(row.trim_start_matches(' ').as_bytes());
    let record = reader.into_records().next().transpose().expect("the row is UTF-8").unwrap_or_default();
    let mut cells: Vec<String> = record.iter().map(str::to_owned).collect();
    while cells.pop_if(|cell| cell.is_empty()).is_some() {}
    cells
}

fn is_header(cells: &[String]) -> bool {
    let names: Vec<String> = cells.iter().map(|cell| cell.to_lowercase()).collect();
    names == COLUMNS || names == COLUMNS[1..]
}

fn parse_row<'a>(cells: &'a [String], single_group: Option<&'a str>) -> Result<(&'a str, Partition, i64), String> {
    let (group, topic, partition, offset) = match (cells, single_group) {
        ([topic, partition, offset], Some(group)) => (group, topic, partition, offset),
        ([group, topic, partition, offset], _) => (group.as_str(), topic, partition, offset),
        _ => return Err(format!("expected {}", COLUMNS[usize::from(single_group.is_some())..].join(","))),
    };
    if group.is_empty() && single_group != Some("") {
        return Err("the group is missing".to_owned());
    }
    // The CSV reader keeps quotes that follow a space.
    let [topic, partition, offset] = [topic, partition, offset].map(|cell| cell.trim_matches('"'));
    if topic.is_empty() || !topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
        return Err(format!("{topic:?} is not a topic name"));
    }
    Ok((group, (topic.to_owned(), number("partition", partition)?), number("offset", offset)?))
}

fn number<N: FromStr>(column: &str, cell: &str) -> Result<N, String> {
    cell.parse().map_err(|_| format!("{column} {cell:?} is not a whole number"))
}

#[cfg(test)]
mod tests {
    use super::{csv, parse};

    fn read(text: &str) -> String {
        parse(text, Some("g")).map_or_else(|problem| problem, |file| csv(&file.plan, false))
    }

    #[test]
    fn spreadsheet_dialects_give_the_same_plan() {
        for text in [
            "t;0;5\nt;1;6",
            "t\t0\t5\nt\t1\t6\n",
            "Topic,Partition,Offset\nt,0,5,,\n,,,,\n \nt,1,6,,\n",
            " \"g\", \"t\", \"0\", 5 \n\u{feff}g,t,1,6\ng,t,1,6",
        ] {
            assert_eq!(read(text), "g,t,0,5\ng,t,1,6\n", "{text:?}");
        }
    }

    #[test]
    fn group_names_with_separators_round_trip() {
        let text = "\"a\"\"b\",t,0,5\n\"a,b\",t,0,5\na;b,t,0,5\n";
        assert_eq!(read(text), text);
    }

    #[test]
    fn ambiguous_rows_are_rejected_by_line() {
        for (text, problem) in [
            ("t,0,5\n\nt,1,1,000", "line 3: expected 3 columns as in the first row, found 4"),
            ("t,0,1.2E+06", "line 1: offset \"1.2E+06\" is not a whole number"),
            ("t;0;1,000,000", "line 1: \"t;0;1\" is not a topic name"),
            ("t,0,5\nt,0,6", "line 2: an earlier row sets this partition to offset 5"),
            ("g,t,0,5\n,t,1,6", "line 2: the group is missing"),
            ("topic,offset,partition\nt,5,0", "line 1: partition \"offset\" is not a whole number"),
            ("t,0,", "line 1: expected topic,partition,offset"),
        ] {
            assert_eq!(read(text), problem);
        }
    }
}
