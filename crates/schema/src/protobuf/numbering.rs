//! The positions of nested messages, by which a record names its type.
//!
//! A compiler declares an entry message for each map field, and counts it. Confluent's Java client counts only the
//! `message` declarations of a text. The two agree if the text spells out every entry that precedes a message, or if
//! the entries come last. But protoc and Go's parsers refuse such a declaration, so a text keeps the spelling that it has.

use std::collections::HashSet;

use prost_reflect::MessageDescriptor;
use prost_reflect::prost_types::DescriptorProto;

use super::{Schema, qualified, with_nested};

/// How a printed text declares the map entries that precede a nested message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entries {
    AsWritten,
    /// As messages with the option `map_entry`, which is how a descriptor has them.
    Spelled,
    /// After all nested messages. Only this changes an index.
    Last,
}

/// What a source text declares with `map` fields.
#[derive(Debug, Default)]
pub(crate) struct MapFields {
    /// The full names of the entries.
    pub(super) entries: HashSet<String>,
    pub(crate) precede_a_message: bool,
}

impl Schema {
    /// The messages whose position depends on whether entries are counted.
    pub(crate) fn shifted(&self) -> Vec<MessageDescriptor> {
        let after_entry = |outer: &MessageDescriptor| {
            let children = outer.child_messages().skip_while(|child| !child.is_map_entry());
            children.filter(|child| !child.is_map_entry()).collect::<Vec<_>>()
        };
        with_nested(self.messages().iter().flat_map(after_entry).collect())
    }

    /// The message at these indexes. Without `counts_entries`, and at the index of an entry, only declarations count.
    pub(super) fn message_at(&self, indexes: &[usize], counts_entries: bool) -> Result<MessageDescriptor, usize> {
        let first = indexes.first().copied().unwrap_or(0);
        let mut message = self.file.messages().nth(first).ok_or(first)?;
        for &index in indexes.iter().skip(1) {
            let compiled = message.child_messages().nth(index).filter(|inner| counts_entries && !inner.is_map_entry());
            let declared = || message.child_messages().filter(|inner| !inner.is_map_entry()).nth(index);
            message = compiled.or_else(declared).ok_or(index)?;
        }
        Ok(message)
    }
}

impl MapFields {
    /// The parser interprets `map_entry` only where it has generated the option.
    pub(super) fn collect(&mut self, scope: &str, messages: &[DescriptorProto]) {
        let mut is_after_entry = false;
        for message in messages {
            let name = qualified(scope, message.name());
            if message.options.as_ref().is_some_and(|options| options.map_entry()) {
                self.entries.insert(name);
                is_after_entry = true;
            } else {
                self.precede_a_message |= is_after_entry;
                self.collect(&name, &message.nested_type);
            }
        }
    }
}
