//! Decides whether one Protobuf schema reads the messages of another, by Confluent's rules. A value must also keep its
//! [`Meaning`].

use std::collections::{HashSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::well_known::WellKnown;
use super::{Schema, oneof_of, parameter, type_name};
use crate::compatibility::{Problems, Roles};
use crate::meaning::{self, Meaning};

pub(crate) fn compare(reader: &Schema, writer: &Schema, roles: Roles) -> Problems {
    let packages = [reader, writer].map(|schema| format!("'{}'", schema.file.package_name()));
    if packages[0] != packages[1] {
        return Problems::one("PACKAGE_CHANGED", roles.differ("the package", &packages[0], &packages[1]));
    }
    let mut comparison = Comparison { roles, queue: VecDeque::new(), problems: Problems::default() };
    for written in writer.messages() {
        match reader.file.parent_pool().get_message_by_name(written.full_name()) {
            Some(read) => comparison.queue.push_back((read, written)),
            None => comparison.report("MESSAGE_REMOVED", written.full_name(), roles.reader_lacks("this message")),
        }
    }
    let mut seen = HashSet::new();
    while let Some((read, written)) = comparison.queue.pop_front() {
        if seen.insert([&read, &written].map(|message| message.full_name().to_owned())) {
            comparison.message(&read, &written);
            comparison.oneofs(&read, &written);
        }
    }
    comparison.problems
}

struct Comparison {
    roles: Roles,
    /// Pairs of a reader's and a writer's message, including imported ones that fields use.
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
    problems: Problems,
}

impl Comparison {
    fn message(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let is_required = |field: &FieldDescriptor| field.cardinality() == Cardinality::Required;
        for read in reader.fields().filter(is_required) {
            if !writer.get_field(read.number()).as_ref().is_some_and(is_required) {
                let description = self.roles.differ("the field", "required", "optional or missing");
                self.report("REQUIRED_FIELD_ADDED", read.full_name(), description);
            }
        }
        let oneofs: HashSet<_> = reader.descriptor_proto().oneof_decl.iter().map(|oneof| oneof.name()).collect();
        for written in writer.fields() {
            let read = reader.get_field(written.number());
            if let Some(oneof) = oneof_of(&written).filter(|oneof| oneofs.contains(oneof.name()))
                && read.as_ref().and_then(oneof_of).is_none_or(|kept| kept.name() != oneof.name())
            {
                let description = self.roles.reader_lacks(format_args!("this member of the oneof {}", oneof.name()));
                self.report("ONEOF_FIELD_REMOVED", written.full_name(), description);
            }
            match read {
                Some(read) => self.field(&read, &written),
                None if is_required(&written) => {
                    self.report(
                        "REQUIRED_FIELD_REMOVED",
                        written.full_name(),
                        self.roles.reader_lacks("this required field"),
                    );
                }
                None => {}
            }
        }
    }

    fn field(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) {
        self.problems.add(meaning::compare(meaning_of(reader), meaning_of(writer), self.roles).at(reader.full_name()));
        let kind = match (reader.kind(), writer.kind()) {
            _ if reader.is_group() != writer.is_group() || reader.is_map() != writer.is_map() => "FIELD_KIND_CHANGED",
            (Kind::Message(read), Kind::Message(written))
                if reader.is_map() || read.full_name() == written.full_name() =>
            {
                return self.queue.push_back((read, written));
            }
            (Kind::Message(_), Kind::Message(_)) => "FIELD_NAMED_TYPE_CHANGED",
            (Kind::Message(_), _) | (_, Kind::Message(_)) => "FIELD_KIND_CHANGED",
            (read, written) if family(&read) != family(&written) => "FIELD_SCALAR_KIND_CHANGED",
            // Repeated numbers may be packed, which a single field cannot read.
            (read, _) if family(&read) != Kind::Bytes && reader.is_list() != writer.is_list() => {
                "FIELD_NUMERIC_LABEL_CHANGED"
            }
            _ => return,
        };
        let what = format!("field {}", reader.number());
        self.report(kind, reader.full_name(), self.roles.differ(&what, describe(reader), describe(writer)));
    }

    /// A reader keeps one member of a oneof, so the writer must not be able to set two.
    fn oneofs(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        for oneof in reader.oneofs() {
            let written: Vec<_> = oneof.fields().filter_map(|field| writer.get_field(field.number())).collect();
            let existing = written.iter().find(|field| oneof_of(field).is_some());
            let Some(anchor) = existing.or(written.first()) else { continue };
            let kind =
                if existing.is_some() { "FIELD_MOVED_TO_EXISTING_ONEOF" } else { "MULTIPLE_FIELDS_MOVED_TO_ONEOF" };
            for moved in written.iter().filter(|field| *field != anchor) {
                if existing.is_none() || oneof_of(moved) != oneof_of(anchor) {
                    let Roles { reader, writer } = self.roles;
                    let name = oneof.name();
                    let other = anchor.name();
                    let description =
                        format!("it shares the oneof {name} with {other} in {reader}, and {writer} can set both");
                    self.report(kind, moved.full_name(), description);
                }
            }
        }
    }

    fn report(&mut self, kind: &'static str, path: &str, description: String) {
        self.problems.add(Problems::one(kind, description).at(path));
    }
}

fn meaning_of(field: &FieldDescriptor) -> Option<Meaning> {
    let number = |name: &str| parameter(field, name)?.parse().ok();
    if field.kind().as_message().is_some_and(|message| WellKnown::of(message) == Some(WellKnown::Decimal)) {
        return number("scale").map(|places| Meaning::ScaledDecimal { places });
    }
    Meaning::of_connect(parameter(field, "connect.name").as_deref(), number)
}

/// One representative of the types that share an encoding.
fn family(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}

fn describe(field: &FieldDescriptor) -> String {
    if field.is_map() {
        return "a map".to_owned();
    }
    let label = if field.is_list() { "repeated " } else { "" };
    let group = if field.is_group() { "group " } else { "" };
    format!("{label}{group}{}", type_name(&field.kind()))
}
