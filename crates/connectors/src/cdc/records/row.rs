//! A row's values as the database sends them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cell<'a> {
    Null,
    Text(&'a str),
    /// Text that is not UTF-8, which a `SQL_ASCII` database can hold.
    Invalid(&'a [u8]),
    /// A TOAST value that an update left as it was.
    Unchanged,
    /// In an old row, a column outside the replica identity.
    Absent,
}

impl<'a> Cell<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        str::from_utf8(bytes).map_or(Self::Invalid(bytes), Self::Text)
    }

    pub(crate) const fn text(&self) -> Option<&'a str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub(crate) const fn bytes(&self) -> Option<&'a [u8]> {
        match *self {
            Self::Text(text) => Some(text.as_bytes()),
            Self::Invalid(bytes) => Some(bytes),
            Self::Null | Self::Unchanged | Self::Absent => None,
        }
    }
}
