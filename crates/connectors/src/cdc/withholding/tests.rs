use vltava_connect_api::Config;

use super::facts::CatalogColumn;
use super::*;

/// A connector that restarts before each step.
#[derive(Default)]
struct Story {
    encoded: Option<Arc<str>>,
}

/// `oid[<parent] schema.table column...`, with `-` for a dropped column. Semicolons separate tables.
fn catalog(text: &str) -> Vec<CatalogTable> {
    let table = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let (oid, parent) = words[0].split_once('<').unwrap_or((words[0], ""));
        let (schema, name) = words[1].split_once('.').unwrap();
        let column = |(name, number): (&&str, i16)| {
            let name = Some((*name).to_owned()).filter(|name| name != "-");
            CatalogColumn { number, is_always_sent: name.is_some(), name }
        };
        CatalogTable {
            oid: oid.parse().unwrap(),
            name: TableName { schema: schema.into(), name: name.into() },
            parent: parent.parse().ok(),
            bases: Vec::new(),
            is_partitioned: text.contains(&format!("<{oid} ")),
            columns: words[2..].iter().zip(1..).map(column).collect(),
        }
    };
    text.split(';').map(table).collect()
}

fn withholding(settings: &str) -> Withholding {
    Withholding::new(Rules::new(&Config::parse(settings)).unwrap())
}

impl Story {
    /// What is published of the catalog.
    fn read(&mut self, settings: &str, tables: &str) -> String {
        self.stream(settings, tables, tables)
    }

    /// What is published of the `sent` descriptions. A masked column has a `*`.
    fn stream(&mut self, settings: &str, tables: &str, sent: &str) -> String {
        let withholding = withholding(settings);
        let tables = catalog(tables);
        let past =
            self.encoded.clone().map_or(Past::None, |encoded| Past::Recorded { encoded, is_same_database: true });
        if withholding.start(&past, &[], &tables).is_err() {
            return "stops".to_owned();
        }
        let publish = |sent: &CatalogTable| {
            let find = |oid| tables.iter().find(|table| table.oid == oid);
            let mut lineage: Vec<_> = std::iter::successors(find(sent.oid), |it| find(it.parent?)).cloned().collect();
            lineage.reverse();
            let names: Vec<_> = sent.live_columns().map(|(_, name)| name).collect();
            let treatments = withholding.judge(sent.oid, &sent.name, &names, &lineage)?;
            let captured = names.iter().zip(treatments).filter(|(_, treatment)| treatment.is_captured());
            let show = |(name, it): (_, Treatment)| format!(" {name}{}", if it.mask().is_some() { "*" } else { "" });
            Some(sent.name.name.clone() + &captured.map(show).collect::<String>())
        };
        let published: Vec<_> = catalog(sent).iter().filter_map(publish).collect();
        self.encoded = Some(withholding.encoded());
        published.join("; ")
    }
}

#[test]
fn a_column_stays_withheld_until_no_rule_matches_any_of_its_names() {
    let mut story = Story::default();
    let rule = "column.exclude.list=.*ssn";
    assert_eq!(story.read(rule, "1 s.a id ssn; 2 s.b id ssn"), "a id; b id");
    let renamed = "1 z.c id tax; 2 s.b id ssn";
    assert_eq!(story.read(rule, renamed), "c id; b id");
    assert_eq!(story.read("column.mask.with.2.chars=s.(a|b).ssn", renamed), "c id tax*; b id ssn*");
    assert_eq!(story.read("column.exclude.list=s.b.ssn", renamed), "c id tax; b id");
}

#[test]
fn a_replacement_of_a_withheld_column_or_of_its_table_is_withheld() {
    let mut story = Story::default();
    let rule = "column.exclude.list=s.a.ssn,.*_old";
    story.read(rule, "1 s.a id ssn mail_old");
    assert_eq!(story.read(rule, "1 s.a id tax mail_old mail"), "a id mail");
    assert_eq!(story.read(rule, "1 s.a id - - mail tax"), "a id mail");
    assert_eq!(story.read(rule, "2 s.a id tax mail"), "a id mail");
}

#[test]
fn names_between_two_surveys_are_found_by_their_places() {
    let rule = "column.exclude.list=s.a.ssn.*";
    for (before, sent, after, expected) in [
        ("id ssn note", "id x note", "id y note", "a id note"),
        ("id ssn note", "id note ssn", "id ssn note", "a id"),
        ("id - ssn note", "id x note", "id - y note", "a id note"),
        ("id - ssn note", "id ssn x", "id - ssn y", "a id x"),
        ("id ssn note", "id x note", "id - note", "a id note"),
        ("id ssn note", "id note", "id - note", "a id note"),
        ("id ssn", "id note", "id - note", "a id note"),
        ("id - ssn", "id x ssn", "id - y ssn", "a id"),
    ] {
        let mut story = Story::default();
        story.read(rule, &format!("1 s.a {before}"));
        assert_eq!(story.stream(rule, &format!("1 s.a {after}"), &format!("1 s.a {sent}")), expected, "{sent}");
    }
    let mut story = Story::default();
    story.read(rule, "1 s.a id ssn");
    assert_eq!(story.stream(rule, "1 s.a id ssn x; 2 s.c id ssn", "1 s.a id ssn ssn2; 2 s.a id ssn"), "a id; a id");
    assert_eq!(story.read(rule, "1 s.a id ssn x; 2 s.c id ssn"), "a id; c id");
}

#[test]
fn an_excluded_table_stays_withheld_and_does_not_affect_its_successor() {
    let mut story = Story::default();
    let rules = "table.exclude.list=.*_old schema.exclude.list=hr column.exclude.list=s.a.ssn";
    assert_eq!(story.read(rules, "1 s.a id ssn; 2 s.b_old id; 3 hr.c id"), "a id");
    for _ in 0..2 {
        assert_eq!(story.read(rules, "1 s.a_old id ssn; 2 s.b id; 3 s.c id; 4 s.a id ssn"), "a id");
    }
    assert_eq!(story.read("schema.exclude.list=hr", "2 s.b id; 3 s.c id"), "b id");
}

#[test]
fn what_an_include_list_left_out_needs_a_new_pattern() {
    let mut story = Story::default();
    let rules = "table.include.list=s.t.* column.include.list=.*id";
    assert_eq!(story.read(rules, "1 s.t id ssn; 2 s.u id"), "t id");
    let renamed = "1 s.t id tax_id; 2 s.tu id";
    assert_eq!(story.read(rules, renamed), "t id");
    assert_eq!(story.read("table.include.list=s.t.*,s.x column.include.list=.*id,s.t.x", renamed), "t id");
    assert_eq!(
        story.read("table.include.list=s.t.*,s.tu column.include.list=.*id,.*tax.*", renamed),
        "t id tax_id; tu id"
    );
}

#[test]
fn a_table_may_replace_an_included_one() {
    let mut story = Story::default();
    let rule = "schema.include.list=s";
    story.read(rule, "1 s.t a; 2 staging.t b");
    assert_eq!(story.read(rule, "1 old.t a; 2 s.t b"), "t b");
    assert_eq!(story.read(rule, "1 s.u a; 2 s.t b"), "u a; t b");
}

#[test]
fn partitions_inherit_the_rules_of_their_roots() {
    let tables = "1 s.a id ssn; 2<1 s.b id ssn; 3<2 s.c ssn id; 4<1 s.d id ssn";
    for (rule, expected) in [
        ("column.exclude.list=s.a.ssn", "a id; b id; c id; d id"),
        ("column.include.list=s.a.id", "a id; b id; c id; d id"),
        ("column.exclude.list=s.c.ssn", "a id; b id; c id; d id ssn"),
        ("table.exclude.list=s.b", "a id ssn; d id ssn"),
    ] {
        assert_eq!(Story::default().read(rule, tables), expected, "{rule}");
    }
    let mut story = Story::default();
    let rule = "column.exclude.list=s.a.ssn";
    story.read(rule, tables);
    let later = "1 s.z id tax; 4 s.d id tax; 5<1 s.e id tax";
    assert_eq!(story.read(rule, later), "z id; d id; e id");
    assert_eq!(story.stream(rule, later, "6 s.dropped id tax"), "dropped id");
}

#[test]
fn only_a_rule_that_has_never_matched_stops_the_task() {
    let mut story = Story::default();
    assert_eq!(story.read("column.exclude.list=s.a.ssn,a.id", "1 s.a id ssn"), "stops");
    story.read("column.exclude.list=s.a.ssn table.exclude.list=s.b", "1 s.a id ssn; 2 s.b id");
    assert_eq!(story.read("column.exclude.list=s.a.ssn table.exclude.list=s.b", "1 s.a id -"), "a id");
    assert_eq!(story.read("table.exclude.list=s.c", "1 s.a id -"), "stops");
}

#[test]
fn an_offset_without_a_memory_stops_only_if_the_subject_may_have_another_name() {
    for (rule, tables, runs) in [
        (r"column.exclude.list=s\.a\.ssn", "1 s.a id -", true),
        ("column.exclude.list=s.a.ssn.*", "1 s.a id tax", false),
        ("column.exclude.list=a.ssn", "1 s.a - ssn", false),
        ("column.exclude.list=s.b.ssn", "1 s.a id", true),
        ("table.exclude.list=s.b", "1 s.a id", true),
        ("table.exclude.list=a", "1 s.a id", false),
        ("table.exclude.list=s.b", "1 s.a id; 2 s.c id", false),
    ] {
        let outcome = withholding(rule).start(&Past::Unrecorded(Some([1].into())), &[], &catalog(tables));
        assert_eq!(outcome.is_ok(), runs, "{rule} on {tables}");
    }
}

#[test]
fn a_dropped_table_is_remembered_until_the_stream_has_passed_it() {
    let withholding = withholding("table.exclude.list=s.a");
    withholding.start(&Past::None, &[], &catalog("1 s.a id")).unwrap();
    let renamed = TableName { schema: "s".into(), name: "b".into() };
    for (position, committed, is_forgotten) in [(10, 5, false), (20, 9, false), (30, 10, true)] {
        withholding.forget_dropped(&BTreeMap::new(), Lsn(position), Lsn(committed));
        assert_eq!(withholding.captures(1, &renamed), is_forgotten);
    }
}

#[test]
fn a_table_that_is_dropped_and_restored_keeps_its_earlier_names() {
    for (rule, before, last) in [
        ("table.exclude.list=s.a", "1 s.a id ssn", "s.b id ssn"),
        ("column.exclude.list=s.a.ssn", "1 s.a id ssn", "s.a id tax"),
        ("column.exclude.list=s.root.ssn", "0 s.root id ssn; 1<0 s.a id ssn", "s.a id ssn"),
        ("table.include.list=s.b.*", "1 s.a id ssn", "s.b id ssn"),
    ] {
        let withholding = withholding(rule);
        withholding.start(&Past::None, &[], &catalog(before)).unwrap();
        withholding.survey(&catalog(&format!("1 {last}"))).unwrap();
        withholding.forget_dropped(&BTreeMap::new(), Lsn(10), Lsn(10));
        let warnings = withholding.survey(&catalog(&format!("2 {last}"))).unwrap();
        assert!(warnings[0].contains("stays withheld"), "{rule}");
    }
}

#[test]
fn dropped_partitions_displace_no_renamed_table() {
    let withholding = withholding("column.exclude.list=s.(a|root).ssn");
    let partitions: String = (3..1100).map(|oid| format!("; {oid}<2 s.part{oid} id ssn")).collect();
    withholding.start(&Past::None, &[], &catalog(&format!("1 s.a id ssn; 2 s.root id ssn{partitions}"))).unwrap();
    withholding.survey(&catalog("1 s.a id tax")).unwrap();
    withholding.forget_dropped(&BTreeMap::new(), Lsn(10), Lsn(10));
    assert!(withholding.survey(&catalog("2000 s.a id tax")).unwrap()[0].contains("s.a.tax stays withheld"));
}

#[test]
fn a_name_that_an_omitted_table_has_left_is_free() {
    let withholding = withholding("table.include.list=s.b.*");
    withholding.start(&Past::None, &[], &catalog("1 s.a id")).unwrap();
    for (tables, warnings) in [("1 s.b id", 1), ("1 s.a id", 0), ("1 s.a id; 2 s.b id", 0)] {
        assert_eq!(withholding.survey(&catalog(tables)).unwrap().len(), warnings, "{tables}");
    }
}
