//! Decodes request frames and encodes response frames. A frame is an `int32` length, a header and a body. The caller
//! reads and writes the socket.

mod footprint;
mod layout;
mod lossy;

use std::any::Any;

use bytes::{Bytes, BytesMut};
use kafka_wire_core::{ApiVersion, DecodeError, DecodeLimits, Decoder, EncodeError, Encoder, KafkaEncode};

use crate::messages::{KafkaRequest, KafkaResponse, ResponseHeader, StrBytes};
use crate::refusal::refuse;
use crate::streams::WithAssignorNames;
use crate::versions::ApiKey;
pub use footprint::Footprint;

/// The size limit for requests that do not carry bulk data.
pub const MAX_CONTROL_FRAME_BYTES: usize = 4 * 1024 * 1024;

/// A request with more [entries](Footprint::entries) is never decoded: an entry of a few bytes takes hundreds in memory.
pub const MAX_ENTRIES: usize = 500_000;

/// The limit for one structure.
const MAX_TAGGED_FIELDS: usize = 64;

/// Kafka's limit for every string, also where a compact length could express more.
const MAX_STRING_BYTES: usize = i16::MAX as usize;

/// A request header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub api: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    pub client_id: Option<StrBytes>,
}

/// How to handle a frame, judging by its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Incoming {
    /// To be served; the body is still encoded.
    Request { header: Header, body: Bytes },
    /// An ApiVersions request with an unsupported version. It gets a version 0 response with the supported range
    /// (KIP-511).
    ApiVersionsTooNew { correlation_id: i32 },
    /// A Kafka API that this broker does not implement. `response` is the error response to send.
    NotBuilt { api_key: i16, version: i16, response: Bytes },
}

/// The frame cannot be answered: the connection is closed, as Kafka does.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("unknown or unsupported api key {api_key} (version {version})")]
    UnknownApi { api_key: i16, version: i16 },
    #[error("version {version} of {} is not supported", api.name())]
    UnsupportedVersion { api: ApiKey, version: i16 },
    #[error("{} request of {size} bytes exceeds the limit of {limit}", api.name())]
    TooLarge { api: ApiKey, size: usize, limit: usize },
    #[error("malformed request header: {0}")]
    MalformedHeader(DecodeError),
    #[error("malformed {} request: {error}", api.name())]
    MalformedBody { api: ApiKey, error: DecodeError },
}

/// Reads the header of a frame (without its length prefix).
pub fn read_header(frame: Bytes) -> Result<Incoming, FrameError> {
    // Key, version and correlation id have the same place in every header version.
    let size = frame.len();
    let mut decoder = Decoder::new(frame, limits(size)).map_err(FrameError::MalformedHeader)?;
    let api_key = decoder.read_i16().map_err(FrameError::MalformedHeader)?;
    let version = decoder.read_i16().map_err(FrameError::MalformedHeader)?;
    let correlation_id = decoder.read_i32().map_err(FrameError::MalformedHeader)?;

    let Some(api) = ApiKey::from_code(api_key) else {
        return match refuse(api_key, version, correlation_id) {
            Some(response) => Ok(Incoming::NotBuilt { api_key, version, response }),
            None => Err(FrameError::UnknownApi { api_key, version }),
        };
    };
    if !api.accepts(version) {
        if api == ApiKey::ApiVersions {
            return Ok(Incoming::ApiVersionsTooNew { correlation_id });
        }
        return Err(FrameError::UnsupportedVersion { api, version });
    }
    if !carries_bulk_data(api) && size > MAX_CONTROL_FRAME_BYTES {
        return Err(FrameError::TooLarge { api, size, limit: MAX_CONTROL_FRAME_BYTES });
    }

    let client_id = read_client_id(&mut decoder).map_err(FrameError::MalformedHeader)?;
    if api.is_flexible(version) {
        decoder.read_tagged_fields().map_err(FrameError::MalformedHeader)?;
    }
    let body = decoder.take_bytes(decoder.remaining()).map_err(FrameError::MalformedHeader)?;
    let header = Header { api, version, correlation_id, client_id };
    Ok(Incoming::Request { header, body })
}

/// The client id of a frame, even if [`read_header`] refuses its API or its version.
#[must_use]
pub fn peek_client_id(frame: &Bytes) -> Option<StrBytes> {
    let mut decoder = Decoder::new(frame.clone(), limits(frame.len())).ok()?;
    // The key, the version and the correlation id.
    decoder.take_bytes(8).ok()?;
    read_client_id(&mut decoder).ok()?
}

/// Replaces invalid UTF-8, as Kafka does.
fn read_client_id(decoder: &mut Decoder) -> Result<Option<StrBytes>, DecodeError> {
    let Ok(length) = usize::try_from(decoder.read_i16()?) else { return Ok(None) };
    let bytes = decoder.take_bytes(length)?;
    Ok(Some(StrBytes::try_from(bytes.clone()).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(&bytes);
        text[..text.floor_char_boundary(MAX_STRING_BYTES)].into()
    })))
}

/// Decodes a request's body. Byte fields stay slices of `body`.
pub fn decode_body<R: KafkaRequest>(header: &Header, body: Bytes) -> Result<R, FrameError> {
    MeasuredBody::new(header, body)?.decode()
}

/// A request's body that is still encoded, for a caller that must know its cost first.
#[derive(Clone, Debug)]
pub struct MeasuredBody {
    api: ApiKey,
    version: i16,
    bytes: Bytes,
    footprint: Footprint,
}

impl MeasuredBody {
    /// Fails if the body ends before its last field. Allocates nothing.
    pub fn new(header: &Header, bytes: Bytes) -> Result<Self, FrameError> {
        let Header { api, version, .. } = *header;
        let footprint =
            footprint::measure(api, version, &bytes).map_err(|error| FrameError::MalformedBody { api, error })?;
        Ok(Self { api, version, bytes, footprint })
    }

    #[must_use]
    pub const fn footprint(&self) -> Footprint {
        self.footprint
    }

    /// Fails above [`MAX_ENTRIES`]. Byte fields stay slices of the body.
    pub fn decode<R: KafkaRequest>(&self) -> Result<R, FrameError> {
        let Self { api, version, footprint: Footprint { entries, .. }, .. } = *self;
        assert_eq!(R::API_KEY.value(), api.code(), "the caller picks the request type by the header's key");
        let malformed = |error| FrameError::MalformedBody { api, error };
        if entries > MAX_ENTRIES {
            let kind = "entries such as topics and partitions";
            return Err(malformed(DecodeError::LimitExceeded { kind, length: entries, limit: MAX_ENTRIES, offset: 0 }));
        }
        let decode = |body: Bytes| {
            let limits = limits(body.len());
            // Ignore bytes after the body, as Kafka does. librdkafka's Metadata requests have some.
            R::decode(&mut Decoder::new(body, limits)?, ApiVersion::new(version))
        };
        lossy::decode(self.bytes.clone(), api.is_flexible(version), decode).map_err(malformed)
    }
}

/// Encodes a whole response frame: length, header, body.
pub fn encode_response<R: KafkaResponse + Any>(
    api: ApiKey,
    version: i16,
    correlation_id: i32,
    response: &R,
) -> Result<Bytes, EncodeError> {
    assert_eq!(R::API_KEY.value(), api.code(), "a response answers the request of the same key");
    let header_version = api.response_header_version(version);
    match (response as &dyn Any).downcast_ref() {
        Some(described) if version >= 1 => {
            encode_frame(header_version, version, correlation_id, &WithAssignorNames(described))
        }
        _ => encode_frame(header_version, version, correlation_id, response),
    }
}

pub(crate) fn encode_frame(
    header_version: i16,
    version: i16,
    correlation_id: i32,
    response: &impl KafkaEncode,
) -> Result<Bytes, EncodeError> {
    let mut header = ResponseHeader::default();
    header.correlation_id = correlation_id;
    let header_version = ApiVersion::new(header_version);
    let version = ApiVersion::new(version);

    let length = header.encoded_len(header_version)? + response.encoded_len(version)?;
    let prefix = i32::try_from(length).map_err(|_| EncodeError::FrameTooLarge { bytes: length })?;
    let mut buffer = BytesMut::with_capacity(4 + length);
    buffer.extend_from_slice(&prefix.to_be_bytes());
    let mut encoder = Encoder::new(&mut buffer);
    header.encode(&mut encoder, header_version)?;
    response.encode(&mut encoder, version)?;
    assert_eq!(buffer.len(), 4 + length, "the encoder must write what it measured");
    Ok(buffer.freeze())
}

/// Whether requests of this API may be as large as `socket.request.max.bytes`.
const fn carries_bulk_data(api: ApiKey) -> bool {
    matches!(api, ApiKey::Produce | ApiKey::JoinGroup | ApiKey::SyncGroup)
}

/// No field can be longer than its frame, and the decoder allocates only for bytes that are present.
fn limits(size: usize) -> DecodeLimits {
    let mut limits = DecodeLimits::default();
    limits.max_frame_bytes = size;
    limits.max_string_bytes = MAX_STRING_BYTES.min(size);
    limits.max_bytes_bytes = size;
    limits.max_array_elements = MAX_ENTRIES.min(size);
    limits.max_tagged_fields = MAX_TAGGED_FIELDS;
    limits.max_tag_bytes = size;
    limits.max_total_tag_bytes = size;
    limits
}
