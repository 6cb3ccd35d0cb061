//! The pure parts together: decisions, the format of the log, and replay after compaction.

use std::collections::BTreeMap;

use expect_test::expect;
use proptest::prelude::*;
use vltava_schema::Reference;

use crate::decide::{self, Decision, Submission};
use crate::definition::Definition;
use crate::error::{Code, Result};
use crate::records::{Config, Encoded, Mode, Record};
use crate::state::{State, Visible, Which};

#[derive(Default)]
struct Model {
    state: State,
    log: Vec<Encoded>,
}

impl Model {
    fn commit<T>(&mut self, decide: impl FnOnce(&State) -> Result<Decision<T>>) -> Result<T, Code> {
        let Decision { records, response } = decide(&self.state).map_err(|error| error.code)?;
        for record in self.state.encode(&records) {
            self.state.replay(&record).unwrap();
            self.log.push(record);
        }
        Ok(response)
    }

    /// The id and the version.
    fn register(&mut self, submission: &Submission) -> Result<(i32, i32), Code> {
        self.commit(|state| decide::register(state, submission)).map(|new| (new.id, new.version))
    }

    fn delete(&mut self, subject: &str, is_permanent: bool) -> Result<Vec<i32>, Code> {
        self.commit(|state| decide::delete_subject(state, subject, is_permanent))
    }

    /// Returns whether the record could be used.
    fn copy(&mut self, key: &'static str, value: &'static str) -> bool {
        self.log.push(Encoded { key: key.into(), value: Some(value.into()) });
        self.state.replay(self.log.last().unwrap()).is_ok()
    }

    /// Compacts the first `count` records, removes their tombstones, and starts again from the log.
    fn compact(&mut self, count: usize) {
        let rest = self.log.split_off(count.min(self.log.len()));
        let last: BTreeMap<_, _> =
            self.log.iter().enumerate().map(|(index, record)| (record.key.clone(), index)).collect();
        let kept = self
            .log
            .drain(..)
            .enumerate()
            .filter(|(index, record)| last[&record.key] == *index && record.value.is_some());
        self.log = kept.map(|(_, record)| record).chain(rest).collect();
        self.state = State::default();
        self.log.iter().for_each(|record| self.state.replay(record).unwrap());
    }

    fn content(&self) -> Vec<(String, i32, i32, bool)> {
        let versions = self.state.all_versions("", Visible::All);
        versions.map(|each| (each.subject.to_string(), each.number, each.schema.id, each.is_deleted)).collect()
    }
}

fn avro(subject: &str, schema: &str) -> Submission {
    let definition = Definition { schema: schema.to_owned(), ..Definition::default() };
    Submission { subject: subject.to_owned(), definition, ..Submission::default() }
}

/// All of these are compatible with each other.
fn variant(subject: &str, number: u8) -> Submission {
    avro(
        subject,
        &format!(r#"{{"type":"record","name":"R","fields":[{{"name":"f{number}","type":"int","default":0}}]}}"#),
    )
}

proptest! {
    #[test]
    fn compaction_changes_nothing_and_no_id_is_given_twice(steps in prop::collection::vec((0..9_u8, "(:\\.c:)?[ab]", 0..6_u8), 0..60)) {
        let mut model = Model::default();
        let mut given = BTreeMap::new();
        for (kind, subject, number) in steps {
            match kind {
                0..3 => {
                    let (id, _) = model.register(&variant(&subject, number)).unwrap();
                    prop_assert_eq!(*given.entry(id).or_insert(number), number);
                }
                3 | 4 => _ = model.delete(&subject, kind == 4),
                5 | 6 => _ = model.commit(|state| decide::delete_version(state, &subject, Which::Number(number.into()), kind == 6)),
                _ => {
                    let summary = |model: &Model| (model.content(), model.state.highest_id(), model.state.usage().bytes);
                    let before = summary(&model);
                    model.compact(model.log.len().saturating_sub(number.into()));
                    prop_assert_eq!(summary(&model), before);
                }
            }
        }
    }
}

/// A backup and a mirror both copy `_schemas` record by record, so they carry every kind alike.
#[derive(Debug, PartialEq)]
enum Carriage {
    /// It means the same in the copy.
    Copied,
    /// It describes the topic that it was written to.
    WithoutEffect,
    /// It is copied too, and `admin::inventory` appends one after a restore or a forced promotion.
    Appended,
}

/// Has no wildcard, so a new kind of record does not compile until it is declared.
const fn carriage(record: &Record) -> Carriage {
    match record {
        Record::Version { .. }
        | Record::Config(..)
        | Record::Mode(..)
        | Record::DeleteSubject { .. }
        | Record::ClearSubject(_)
        | Record::HighestId(_) => Carriage::Copied,
        Record::OwnedTopic(_) => Carriage::WithoutEffect,
        Record::SkippedIds(_) => Carriage::Appended,
    }
}

#[test]
fn a_copy_has_the_same_content_and_skips_ids_in_every_context() {
    let mut source = Model::default();
    let mut copy = Model::default();
    let owned = Record::OwnedTopic("of the source".into());
    source.commit(|_| Ok(Decision { records: vec![owned], response: () })).unwrap();
    let alias = Config { alias: Some("s".into()), ..Config::default() };
    source.commit(|state| decide::set_config(state, Some(":.c:a"), &alias, false)).unwrap();
    for subject in ["s", ":.c:s", ":.c:gone"] {
        source.register(&variant(subject, 0)).unwrap();
    }
    source.delete(":.c:gone", false).unwrap();
    for encoded in &source.log {
        if carriage(&Record::decode(encoded).unwrap().unwrap()) == Carriage::Copied {
            copy.state.replay(encoded).unwrap();
        }
    }
    assert_eq!((copy.content(), copy.state.alias(":.c:a")), (source.content(), Some(":.c:s".into())));

    assert!(copy.copy(r#"{"keytype":"NOOP","subject":"__vltava_skipped_ids","magic":0}"#, r#"{"count":10000}"#));
    assert_eq!(carriage(&Record::decode(&copy.log[0]).unwrap().unwrap()), Carriage::Appended);
    assert_eq!(copy.register(&variant(":.c:s", 1)), Ok((10_003, 2)));
    assert_eq!(copy.register(&variant(":.new:s", 1)), Ok((10_004, 1)));
}

#[test]
fn keys_have_confluents_bytes() {
    let mut model = Model::default();
    model.register(&avro("s", r#"{"type": "string"}"#)).unwrap();
    model
        .commit(|state| decide::set_config(state, None, &Config { normalize: Some(true), ..Config::default() }, false))
        .unwrap();
    model.commit(|state| decide::set_mode(state, Some("t"), Mode::Import, false)).unwrap();
    model.delete("s", false).unwrap();
    let keys: Vec<_> = model.log.iter().map(|record| String::from_utf8_lossy(&record.key)).collect();
    expect![[r#"
        {"keytype":"SCHEMA","subject":"s","version":1,"magic":1}
        {"keytype":"CONFIG","subject":null,"magic":0}
        {"keytype":"MODE","subject":"t","magic":0}
        {"keytype":"DELETE_SUBJECT","subject":"s","magic":0}"#]]
    .assert_eq(&keys.join("\n"));
}

#[test]
fn a_schema_under_another_spelling_of_its_key_stays_deleted() {
    let mut model = Model::default();
    assert!(model.copy(
        r#"{"subject":"s","version":1,"magic":1,"keytype":"SCHEMA"}"#,
        r#"{"id":7,"schema":"{\"type\": \"int\"}"}"#
    ));
    assert_eq!(model.register(&avro("s", r#""int""#)), Ok((7, 1)));
    model.delete("s", false).unwrap();
    model.delete("s", true).unwrap();
    model.compact(usize::MAX);
    assert_eq!(model.content(), []);
    assert_eq!(model.register(&variant("s", 0)), Ok((8, 1)));
}

#[test]
fn an_unusable_record_is_skipped_and_keeps_its_id() {
    let mut model = Model::default();
    assert!(!model.copy("not JSON", "{}"));
    assert!(!model.copy(r#"{"keytype":"SCHEMA","subject":":.:s","version":1}"#, r#"{"id":1,"schema":"\"int\""}"#));
    assert!(
        !model.copy(r#"{"keytype":"SCHEMA","subject":"s","version":1}"#, r#"{"id":9,"schemaType":"XML","schema":""}"#)
    );
    assert!(model.copy(r#"{"keytype":"DELETE_SUBJECT","subject":"compacted"}"#, r#"{"version":3}"#));
    assert!(model.state.schema("", 1).is_none());
    assert_eq!(model.register(&variant("t", 0)), Ok((10, 1)));
}

#[test]
fn a_reference_outlives_every_schema_that_needs_it() {
    let mut model = Model::default();
    model.register(&variant("part", 0)).unwrap();
    let mut whole = avro("whole", r#"["null","R"]"#);
    whole.definition.references.push(Reference { name: "R".into(), subject: "part".into(), version: -1 });
    model.register(&whole).unwrap();
    assert_eq!(model.delete("part", false), Err(Code::Referenced));
    model.delete("whole", false).unwrap();
    model.delete("part", false).unwrap();
    assert_eq!(model.register(&whole), Err(Code::InvalidSchema));
    assert_eq!(model.delete("part", true), Err(Code::Referenced));
    model.delete("whole", true).unwrap();
    assert_eq!(model.delete("part", true), Ok(vec![1]));
}

#[test]
fn the_last_id_and_version_do_not_wrap_around() {
    let mut model = Model::default();
    model.commit(|state| decide::set_mode(state, Some("s"), Mode::Import, false)).unwrap();
    model.register(&Submission { id: Some(i32::MAX), version: Some(i32::MAX), ..variant("s", 0) }).unwrap();
    assert_eq!(model.register(&Submission { id: Some(5), ..variant("s", 1) }), Err(Code::NotPermitted));
    assert_eq!(model.register(&variant("t", 2)), Err(Code::NotPermitted));
}
