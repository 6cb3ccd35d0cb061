//! Kafka's bundled transforms and Debezium's, by name.

use vltava_connect_api::{Record, Setting};

use super::cast::Cast;
use super::debezium::{EventRouter, ExtractNewRecordState, LogicalTopicRouter};
use super::fields::{ExtractField, HoistField, ReplaceField, ValueToKey};
use super::flatten::Flatten;
use super::headers::{DropHeaders, HeaderFrom, InsertHeader};
use super::insert_field::InsertField;
use super::interface::{Arguments, Built, Part, Transform};
use super::mask_field::MaskField;
use super::regex_router::RegexRouter;
use super::schema_metadata::SetSchemaMetadata;
use super::timestamp_converter::TimestampConverter;
use super::timestamp_router::TimestampRouter;

const PACKAGE: &str = "org.apache.kafka.connect.transforms.";

/// A name, the settings, and the constructor.
type Entry = (&'static str, &'static [Setting], fn(&Arguments<'_>) -> Built);

/// Each of these is two classes, with `$Key` and with `$Value`.
const FOR_A_PART: [Entry; 10] = [
    ("Cast", Cast::SETTINGS, Cast::build),
    ("ExtractField", ExtractField::SETTINGS, ExtractField::build),
    ("Flatten", Flatten::SETTINGS, Flatten::build),
    ("HeaderFrom", HeaderFrom::SETTINGS, HeaderFrom::build),
    ("HoistField", HoistField::SETTINGS, HoistField::build),
    ("InsertField", InsertField::SETTINGS, InsertField::build),
    ("MaskField", MaskField::SETTINGS, MaskField::build),
    ("ReplaceField", ReplaceField::SETTINGS, ReplaceField::build),
    ("SetSchemaMetadata", SetSchemaMetadata::SETTINGS, SetSchemaMetadata::build),
    ("TimestampConverter", TimestampConverter::SETTINGS, TimestampConverter::build),
];

const FOR_THE_RECORD: [Entry; 6] = [
    ("DropHeaders", DropHeaders::SETTINGS, DropHeaders::build),
    ("Filter", &[], |_| Ok(Box::new(Filter))),
    ("InsertHeader", InsertHeader::SETTINGS, InsertHeader::build),
    ("RegexRouter", RegexRouter::SETTINGS, RegexRouter::build),
    ("TimestampRouter", TimestampRouter::SETTINGS, TimestampRouter::build),
    ("ValueToKey", ValueToKey::SETTINGS, ValueToKey::build),
];

const DEBEZIUM_PACKAGE: &str = "io.debezium.transforms.";

const OF_DEBEZIUM: [Entry; 4] = [
    ("ByLogicalTableRouter", LogicalTopicRouter::SETTINGS, LogicalTopicRouter::build_by_table),
    ("ExtractNewRecordState", ExtractNewRecordState::SETTINGS, ExtractNewRecordState::build),
    ("ToLogicalTopicRouter", LogicalTopicRouter::SETTINGS, LogicalTopicRouter::build),
    ("outbox.EventRouter", EventRouter::SETTINGS, EventRouter::build),
];

pub(crate) struct Class {
    pub(crate) name: String,
    pub(crate) settings: &'static [Setting],
    pub(super) part: Part,
    pub(super) build: fn(&Arguments<'_>) -> Built,
}

pub(crate) fn all() -> impl Iterator<Item = Class> {
    let class = |(name, settings, build): Entry, package: &str, suffix: &str, part| Class {
        name: format!("{package}{name}{suffix}"),
        settings,
        part,
        build,
    };
    let both = move |entry| [class(entry, PACKAGE, "$Key", Part::Key), class(entry, PACKAGE, "$Value", Part::Value)];
    FOR_A_PART
        .into_iter()
        .flat_map(both)
        .chain(FOR_THE_RECORD.map(|entry| class(entry, PACKAGE, "", Part::Value)))
        .chain(OF_DEBEZIUM.map(|entry| class(entry, DEBEZIUM_PACKAGE, "", Part::Value)))
}

/// The package may be left out.
pub(super) fn find(name: &str) -> Option<Class> {
    all().find(|class| class.name == name || class.name.rsplit('.').next() == Some(name))
}

pub(super) fn describe() -> String {
    let parts = FOR_A_PART.map(|entry| entry.0);
    let records = FOR_THE_RECORD.map(|entry| entry.0);
    let debezium = OF_DEBEZIUM.map(|entry| entry.0).join(", ");
    format!("{} (each with $Key or $Value), {}, and Debezium's {debezium}", parts.join(", "), records.join(", "))
}

/// Drops the records that its predicate selects.
struct Filter;

impl Transform for Filter {
    fn apply(&mut self, _: &mut Record) -> anyhow::Result<()> {
        Ok(())
    }

    fn keeps(&mut self, _: &Record) -> anyhow::Result<bool> {
        Ok(false)
    }
}
