//! The character sets that every Java platform has. Text that does not fit is refused instead of replaced.

use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Charset {
    Utf8,
    Ascii,
    Latin1,
    /// Starts with a byte order mark, and is big-endian without one.
    Utf16,
    Utf16Be,
    Utf16Le,
}

impl Charset {
    pub(crate) const NAMES: &[(&str, Self)] = &[
        ("UTF-8", Self::Utf8),
        ("UTF8", Self::Utf8),
        ("US-ASCII", Self::Ascii),
        ("ASCII", Self::Ascii),
        ("ISO-8859-1", Self::Latin1),
        ("latin1", Self::Latin1),
        ("UTF-16", Self::Utf16),
        ("UTF-16BE", Self::Utf16Be),
        ("UTF-16LE", Self::Utf16Le),
    ];

    pub(crate) fn encode(self, text: String) -> Option<Bytes> {
        let mark = (self == Self::Utf16 && !text.is_empty()).then_some(0xfeff);
        match self {
            Self::Utf8 => Some(text.into()),
            Self::Ascii => text.is_ascii().then(|| text.into()),
            Self::Latin1 => text.chars().map(|character| u8::try_from(character).ok()).collect(),
            Self::Utf16 | Self::Utf16Be => {
                Some(mark.into_iter().chain(text.encode_utf16()).flat_map(u16::to_be_bytes).collect())
            }
            Self::Utf16Le => Some(text.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        }
    }

    pub(crate) fn decode(self, bytes: &[u8]) -> Option<String> {
        match (self, bytes) {
            (Self::Ascii, _) if !bytes.is_ascii() => None,
            (Self::Utf8 | Self::Ascii, _) => str::from_utf8(bytes).ok().map(str::to_owned),
            (Self::Latin1, _) => Some(bytes.iter().copied().map(char::from).collect()),
            (Self::Utf16, [0xff, 0xfe, units @ ..]) | (Self::Utf16Le, units) => utf16(units, u16::from_le_bytes),
            (Self::Utf16, [0xfe, 0xff, units @ ..]) | (Self::Utf16 | Self::Utf16Be, units) => {
                utf16(units, u16::from_be_bytes)
            }
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}
