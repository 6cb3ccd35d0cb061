//! What is read from a certificate: its subject in Java's form, and its expiry. Verifies nothing.

use std::fmt::Write as _;

use vltava_types::TimestampMs;
use x509_parser::asn1_rs::{Any, Tag, ToDer as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use super::ClientStream;

/// A certificate that is in use, for metrics and logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    pub store: StoreKind,
    /// In RFC 2253 form, such as `CN=broker-1,O=Example`.
    pub subject: String,
    pub expires_at: TimestampMs,
}

/// A certificate with the length of its validity.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DatedCertificate {
    pub info: CertificateInfo,
    pub lifetime_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StoreKind {
    /// This side's own certificate, or one of its issuers.
    KeyStore,
    TrustStore,
}

impl StoreKind {
    /// The word in Kafka's settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::KeyStore => "keystore",
            Self::TrustStore => "truststore",
        }
    }
}

impl CertificateInfo {
    /// The certificates that the server presented from its key store, its own first.
    #[must_use]
    pub fn of_server<S>(stream: &ClientStream<S>) -> Vec<Self> {
        DatedCertificate::of_server(stream).into_iter().map(|dated| dated.info).collect()
    }
}

impl DatedCertificate {
    /// Whether an automatic renewal should have replaced it by `now`. Most issuers renew with a third or a half of the
    /// lifetime left, and cert-manager is often set to a sixth. The alert `CertificateExpiring` has the same rule.
    #[must_use]
    pub fn is_overdue(&self, now: TimestampMs) -> bool {
        self.info.expires_at.0.saturating_sub(now.0) < self.lifetime_ms.max(0) / 7
    }

    /// As [`CertificateInfo::of_server`].
    #[must_use]
    pub fn of_server<S>(stream: &ClientStream<S>) -> Vec<Self> {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        chain.iter().filter_map(|der| Self::read(StoreKind::KeyStore, der)).collect()
    }

    pub(super) fn read(store: StoreKind, der: &[u8]) -> Option<Self> {
        let certificate = parse(der)?;
        let expires_at = TimestampMs(certificate.validity().not_after.timestamp().saturating_mul(1000));
        let lifetime_ms =
            expires_at.0.saturating_sub(certificate.validity().not_before.timestamp().saturating_mul(1000));
        Some(Self {
            info: CertificateInfo { store, subject: rfc2253(certificate.subject())?, expires_at },
            lifetime_ms,
        })
    }
}

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

pub(super) fn subject(der: &[u8]) -> Option<String> {
    rfc2253(parse(der)?.subject())
}

/// The result of Java's `X500Principal.getName()`, which existing ACLs and mapping rules were written for.
fn rfc2253(name: &X509Name<'_>) -> Option<String> {
    let mut parts = Vec::new();
    for part in name.iter() {
        parts.push(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let oid = attribute.attr_type().to_id_string();
    let keyword = match oid.as_str() {
        "2.5.4.3" => Some("CN"),
        "2.5.4.6" => Some("C"),
        "2.5.4.7" => Some("L"),
        "2.5.4.8" => Some("ST"),
        "2.5.4.9" => Some("STREET"),
        "2.5.4.10" => Some("O"),
        "2.5.4.11" => Some("OU"),
        "0.9.2342.19200300.100.1.1" => Some("UID"),
        "0.9.2342.19200300.100.1.25" => Some("DC"),
        _ => None,
    };
    if let (Some(keyword), Some(text)) = (keyword, text(attribute.attr_value())) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let mut encoded = format!("{}=#", keyword.unwrap_or(&oid));
    for byte in attribute.attr_value().to_der_vec().ok()? {
        write!(encoded, "{byte:02x}").ok()?;
    }
    Some(encoded)
}

/// `None` for invalid text, so that two different values never give the same name.
pub(super) fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => {
            String::from_utf8(value.data.to_vec()).ok()
        }
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => match value.data.as_chunks() {
            (units, []) => char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).map(Result::ok).collect(),
            _ => None,
        },
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (position, character) in text.char_indices() {
        match character {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&position) => escaped.extend(['\\', character]),
            _ => escaped.push(character),
        }
    }
    escaped
}
