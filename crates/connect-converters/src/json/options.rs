//! The settings that reading and writing JSON share.

use vltava_connect_api::Schema;
use vltava_connect_api::change_event::is_row;

pub(crate) const LOSSY: &str = "vltava.allow.lossy.conversion";

pub(super) const PLAIN: Options = Options {
    numeric_decimals: true,
    replace_null_with_default: false,
    keeps_captured_nulls: true,
    is_captured: false,
    drops_undeclared: false,
};

#[derive(Clone, Copy)]
pub(super) struct Options {
    pub(super) numeric_decimals: bool,
    pub(super) replace_null_with_default: bool,
    /// In a captured row, a null is replaced only on request.
    pub(super) keeps_captured_nulls: bool,
    /// Whether the current record's headers mark it as captured.
    pub(super) is_captured: bool,
    /// Whether a field that its struct does not declare is dropped, as in Kafka.
    pub(super) drops_undeclared: bool,
}

impl Options {
    /// The options for each field of a struct.
    pub(super) fn for_fields_of(self, parent: Option<&Schema>) -> impl Fn(&Schema) -> Self {
        let keeps_nulls = self.keeps_captured_nulls && (self.is_captured || parent.is_some_and(is_row));
        move |field| {
            if keeps_nulls && field.optional { Self { replace_null_with_default: false, ..self } } else { self }
        }
    }
}
