//! Writes a file as source text without comments, in the layout of Confluent's registry.
//!
//! Records name their message by its position, so only [`Entries::Last`] changes the position of one.

use std::collections::{BTreeMap, HashSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor, ServiceDescriptor,
    Syntax,
};

use super::json_names::{self, camel_case};
use super::options::{assignments, quote};
use super::{Entries, Schema, oneof_of, type_name};
use crate::schema::Form;

const MAX_FIELD_NUMBER: i64 = (1 << 29) - 1;

impl Schema {
    pub(crate) fn print(&self, form: Form, entries: Entries) -> String {
        Printer { schema: self, is_normalized: form == Form::Normalized, entries }.file()
    }
}

struct Printer<'a> {
    schema: &'a Schema,
    is_normalized: bool,
    entries: Entries,
}

/// The messages of a scope that are not written yet. `None` is one that a map or group field declares.
struct Pending(VecDeque<Option<MessageDescriptor>>);

impl Pending {
    fn new(messages: impl Iterator<Item = MessageDescriptor>, implicit: impl Iterator<Item = Kind>) -> Self {
        let implicit: HashSet<_> = implicit.map(|kind| type_name(&kind).to_owned()).collect();
        Self(messages.map(|message| (!implicit.contains(message.full_name())).then_some(message)).collect())
    }
}

impl Printer<'_> {
    fn file(&self) -> String {
        let file = &self.schema.file;
        let declared = file.file_descriptor_proto();
        let mut head = format!("syntax = \"{}\";\n", if file.syntax() == Syntax::Proto3 { "proto3" } else { "proto2" });
        if !file.package_name().is_empty() {
            head += &format!("package {};\n", file.package_name());
        }
        let import = |(path, index)| {
            format!(
                "import {}{};\n",
                if declared.public_dependency.contains(&index) { "public " } else { "" },
                quote(path)
            )
        };
        let imports = self.ordered(declared.dependency.iter().zip(0..).map(import), String::clone).concat();
        let groups = file.extensions().filter(ExtensionDescriptor::is_group).map(|extension| extension.kind());
        let types = self.declarations(Pending::new(file.messages(), groups), file.enums(), file.extensions());
        let services = file.services().map(|service| self.service(&service)).collect();
        sections([head, imports, statements(&self.options("", &file.options())), types, services])
    }

    /// Writes the messages that precede the next `count` implicit ones.
    fn preceding(&self, pending: &mut Pending, mut count: usize) -> String {
        let mut out = String::new();
        while count > 0
            && let Some(next) = pending.0.pop_front()
        {
            match next {
                Some(message) => out += &block(&format!("message {}", message.name()), &self.body(&message)),
                None => count -= 1,
            }
        }
        out
    }

    fn declarations(
        &self,
        mut pending: Pending,
        enums: impl Iterator<Item = EnumDescriptor>,
        extensions: impl Iterator<Item = ExtensionDescriptor>,
    ) -> String {
        let mut out = String::new();
        let mut extended = BTreeMap::<_, String>::new();
        for extension in extensions {
            let declared = extension.field_descriptor_proto();
            let kind = extension.kind();
            let head = format!("extend .{}", extension.containing_message().full_name());
            let start =
                format!("{}{}", self.label(declared), self.type_of(extension.full_name(), &kind, extension.is_group()));
            let options = self.options(extension.full_name(), &extension.options());
            let line = self.finish_field(&start, declared, &kind, options);
            if extension.is_group() {
                out += &(self.preceding(&mut pending, 1) + &block(&head, &line));
            } else {
                *extended.entry(head).or_default() += &line;
            }
        }
        out += &self.preceding(&mut pending, usize::MAX);
        out.extend(enums.map(|enumeration| self.enumeration(&enumeration)));
        sections([out, extended.iter().map(|(head, lines)| block(head, lines)).collect()])
    }

    fn body(&self, message: &MessageDescriptor) -> String {
        let conflicts = json_names::conflicts(message.descriptor_proto());
        let declared = message.descriptor_proto();
        let fields = declared.field.iter().filter_map(|field| message.get_field_by_name(field.name()));
        let fields = self.ordered(fields, FieldDescriptor::number);
        let mut children: Vec<_> = message.child_messages().collect();
        children.sort_by_key(|child| self.entries == Entries::Last && child.is_map_entry());
        // No record names an entry, so entries may swap their positions.
        let entries = children.iter().filter(|child| child.is_map_entry()).cloned();
        let entries = self.ordered(entries, |entry| entry.name().to_owned());
        children.iter_mut().filter(|child| child.is_map_entry()).zip(entries).for_each(|(slot, entry)| *slot = entry);
        let pending = |spells_entries: bool| {
            let declaring = fields.iter().filter(|field| field.is_group() || (!spells_entries && is_plain_map(field)));
            let groups = message.child_extensions().filter(ExtensionDescriptor::is_group).map(|group| group.kind());
            Pending::new(children.iter().cloned(), declaring.map(FieldDescriptor::kind).chain(groups))
        };
        // Java would not count an implicit entry among the messages before a declared one.
        let shifts = pending(false).0.iter().skip_while(|child| child.is_some()).any(Option::is_some);
        let was_spelled = |child: &MessageDescriptor| {
            child.is_map_entry() && !self.schema.map_fields.entries.contains(child.full_name())
        };
        let spells_entries = shifts && (self.entries != Entries::AsWritten || children.iter().any(was_spelled));
        let mut pending = pending(spells_entries);
        let is_map = |field: &FieldDescriptor| !spells_entries && is_plain_map(field);
        let declares_message = |field: &&FieldDescriptor| field.is_group() || is_map(field);
        let line = |field: &FieldDescriptor| self.field(field, is_map(field), &conflicts);

        let mut plain = String::new();
        for field in fields.iter().filter(|field| oneof_of(field).is_none()) {
            plain += &(self.preceding(&mut pending, declares_message(&field).into()) + &line(field));
        }
        let mut oneofs = String::new();
        for oneof in self.ordered(message.oneofs(), |oneof| oneof.fields().map(|field| field.number()).min()) {
            let members =
                self.ordered(oneof.fields().filter(|field| oneof_of(field).is_some()), FieldDescriptor::number);
            if !members.is_empty() {
                oneofs += &self.preceding(&mut pending, members.iter().filter(declares_message).count());
                let lines = members.iter().map(line).collect();
                let options = statements(&self.options(oneof.full_name(), &oneof.options()));
                oneofs += &block(&format!("oneof {}", oneof.name()), &sections([options, lines]));
            }
        }
        let reserved = declared.reserved_range.iter().map(|range| (range.start(), i64::from(range.end()) - 1));
        let extensible = declared.extension_range.iter().map(|range| (range.start(), i64::from(range.end()) - 1));
        sections([
            self.ranges("reserved", reserved, MAX_FIELD_NUMBER) + &self.reserved_names(&declared.reserved_name),
            statements(&self.options(message.full_name(), &message.options())),
            plain,
            oneofs,
            self.ranges("extensions", extensible, MAX_FIELD_NUMBER),
            self.declarations(pending, message.child_enums(), message.child_extensions()),
        ])
    }

    fn field(&self, field: &FieldDescriptor, is_map: bool, conflicts: &HashSet<String>) -> String {
        let declared = field.field_descriptor_proto();
        let kind = field.kind();
        let type_of = |field: &FieldDescriptor| self.type_of(field.full_name(), &field.kind(), field.is_group());
        let start = match &kind {
            Kind::Message(entry) if is_map => {
                format!("map<{}, {}>", type_of(&entry.map_entry_key_field()), type_of(&entry.map_entry_value_field()))
            }
            _ if oneof_of(field).is_some() => type_of(field),
            _ => format!("{}{}", self.label(declared), type_of(field)),
        };
        let options = self.options(field.full_name(), &field.options());
        if field.json_name() == field.name() && conflicts.contains(&camel_case(field.name())) {
            let written = FieldDescriptorProto { json_name: None, ..declared.clone() };
            return self.finish_field(&start, &written, &kind, options);
        }
        self.finish_field(&start, declared, &kind, options)
    }

    fn finish_field(&self, start: &str, field: &FieldDescriptorProto, kind: &Kind, mut options: Vec<String>) -> String {
        options.extend(field.default_value.as_ref().map(|default| match kind {
            Kind::String => format!("default = {}", quote(default)),
            // A descriptor holds these already escaped.
            Kind::Bytes => format!("default = \"{default}\""),
            _ => format!("default = {default}"),
        }));
        let json_name =
            field.json_name.as_ref().filter(|name| field.extendee.is_none() && **name != camel_case(field.name()));
        options.extend(json_name.map(|name| format!("json_name = {}", quote(name))));
        let end = format!("= {}{}", field.number(), brackets(&options));
        match kind {
            Kind::Message(group) if field.r#type() == Type::Group => {
                block(&format!("{start} {} {end}", group.name()), &self.body(group))
            }
            _ => format!("{start} {} {end};\n", field.name()),
        }
    }

    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() || self.schema.file.syntax() == Syntax::Proto2 => "optional ",
            Label::Optional => "",
        }
    }

    fn type_of(&self, field: &str, kind: &Kind, is_group: bool) -> String {
        match (kind, self.schema.written_types.get(field)) {
            _ if is_group => "group".to_owned(),
            (Kind::Message(entry), _) if entry.is_map_entry() => format!(".{}", entry.full_name()),
            (Kind::Message(_) | Kind::Enum(_), Some(written)) if !self.is_normalized => written.clone(),
            (Kind::Message(_) | Kind::Enum(_), _) => format!(".{}", type_name(kind)),
            _ => type_name(kind).to_owned(),
        }
    }

    fn enumeration(&self, enumeration: &EnumDescriptor) -> String {
        let declared = enumeration.enum_descriptor_proto();
        let values = declared.value.iter().filter_map(|value| enumeration.get_value_by_name(value.name()));
        // The first value is the default, and stays first.
        let values = self.ordered(values.enumerate(), |(index, value)| (*index > 0, value.number()));
        let values = values.iter().map(|(_, value)| {
            format!(
                "{} = {}{};\n",
                value.name(),
                value.number(),
                brackets(&self.options(value.full_name(), &value.options()))
            )
        });
        let reserved = declared.reserved_range.iter().map(|range| (range.start(), range.end().into()));
        let reserved =
            self.ranges("reserved", reserved, i32::MAX.into()) + &self.reserved_names(&declared.reserved_name);
        let options = statements(&self.options(enumeration.full_name(), &enumeration.options()));
        let body = sections([reserved, options, values.collect()]);
        block(&format!("enum {}", enumeration.name()), &body)
    }

    fn service(&self, service: &ServiceDescriptor) -> String {
        let end = |is_stream, message: MessageDescriptor| {
            format!("({}.{})", if is_stream { "stream " } else { "" }, message.full_name())
        };
        let methods = service.methods().map(|method| {
            let input = end(method.is_client_streaming(), method.input());
            let output = end(method.is_server_streaming(), method.output());
            let head = format!("rpc {} {input} returns {output}", method.name());
            let options = statements(&self.options(method.full_name(), &method.options()));
            if options.is_empty() { head + ";\n" } else { block(&head, &options) }
        });
        let options = statements(&self.options(service.full_name(), &service.options()));
        block(&format!("service {}", service.name()), &sections([options, methods.collect()]))
    }

    /// One `name = value` for each option of the element with this full name.
    fn options(&self, element: &str, declared: &DynamicMessage) -> Vec<String> {
        let mut options = assignments(declared);
        options.extend(self.schema.undeclared.get(element).into_iter().flatten().cloned());
        options
    }

    fn ranges(&self, keyword: &str, ranges: impl Iterator<Item = (i32, i64)>, max: i64) -> String {
        let statement = |(first, last): (i32, i64)| match last {
            _ if last == i64::from(first) => format!("{keyword} {first};\n"),
            _ if last >= max => format!("{keyword} {first} to max;\n"),
            _ => format!("{keyword} {first} to {last};\n"),
        };
        self.ordered(ranges, |range| *range).into_iter().map(statement).collect()
    }

    fn reserved_names(&self, names: &[String]) -> String {
        self.ordered(names.iter().map(|name| format!("reserved {};\n", quote(name))), String::clone).concat()
    }

    /// Sorts only the normalized form.
    fn ordered<T, K: Ord>(&self, items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<T> {
        let mut items: Vec<_> = items.collect();
        if self.is_normalized {
            items.sort_by_cached_key(key);
        }
        items
    }
}

/// Whether `map<K, V>` would declare exactly this field's entry type.
fn is_plain_map(field: &FieldDescriptor) -> bool {
    let entry = || format!("{}.{}Entry", field.parent_message().full_name(), camel_case(&format!("_{}", field.name())));
    field.is_map() && type_name(&field.kind()) == entry()
}

fn statements(options: &[String]) -> String {
    options.iter().map(|assignment| format!("option {assignment};\n")).collect()
}

fn brackets(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

/// Joins groups of lines with empty lines.
fn sections(sections: impl IntoIterator<Item = String>) -> String {
    sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
}

fn block(head: &str, body: &str) -> String {
    if body.is_empty() {
        return format!("{head} {{}}\n");
    }
    let lines: String = body.lines().flat_map(|line| [if line.is_empty() { "" } else { "  " }, line, "\n"]).collect();
    format!("{head} {{\n{lines}}}\n")
}
