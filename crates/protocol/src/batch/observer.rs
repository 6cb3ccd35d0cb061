//! Shows the start of each field while a batch is validated, so that a further check need not decompress the batch again.

/// An [`Observer`] sees at least this many bytes of a longer field.
pub(super) const OBSERVED_BYTES: usize = 32;

/// A field of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Key,
    Value,
    HeaderKey,
    HeaderValue,
}

/// Sees the fields of each record in order. `()` observes nothing, at no cost.
pub(super) trait Observer {
    /// `start` is `None` for a null field. A record that has not ended may begin again with its [`Field::Key`].
    fn on_field(&mut self, field: Field, start: Option<&[u8]>);

    /// The record with this index in the batch is complete.
    fn on_record(&mut self, index: i32);
}

impl Observer for () {
    #[inline(always)]
    fn on_field(&mut self, _: Field, _: Option<&[u8]>) {}

    #[inline(always)]
    fn on_record(&mut self, _: i32) {}
}
