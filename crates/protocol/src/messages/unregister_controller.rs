//! UnregisterController, which is newer than the schemas of the generated messages.

use kafka_wire::{
    ApiDescriptor, KafkaMessage, KafkaRequest, KafkaResponse, MessageDescriptor, MessageDirection, RequestResponsePair,
    RetainedFootprint, RetainedSize,
};
use kafka_wire_core::{
    ApiKey, ApiVersion, DecodeError, Decoder, EncodeError, EncodeTarget, Encoder, KafkaDecode, KafkaEncode, StrBytes,
    TaggedFields, VersionRange,
};

const KEY: i16 = 94;

/// The only version is flexible.
const VERSIONS: VersionRange = VersionRange::new(0, 0);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnregisterControllerRequest {
    pub controller_id: i32,
    pub unknown_tagged_fields: TaggedFields,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnregisterControllerResponse {
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<StrBytes>,
    pub unknown_tagged_fields: TaggedFields,
}

impl KafkaMessage for UnregisterControllerRequest {
    const NAME: &'static str = "UnregisterControllerRequest";
    const SUPPORTED_VERSIONS: VersionRange = VERSIONS;
    const FLEXIBLE_VERSIONS: Option<VersionRange> = Some(VERSIONS);
}

impl KafkaRequest for UnregisterControllerRequest {
    const API_KEY: ApiKey = ApiKey::new(KEY);
    const API_DESCRIPTOR: &'static ApiDescriptor = &ApiDescriptor::new(
        KEY,
        &descriptor(Self::NAME, MessageDirection::Request),
        &descriptor(UnregisterControllerResponse::NAME, MessageDirection::Response),
        VERSIONS,
        Some(VERSIONS),
        false,
    );
}

impl RequestResponsePair for UnregisterControllerRequest {
    type Response = UnregisterControllerResponse;
}

impl KafkaDecode for UnregisterControllerRequest {
    fn decode(decoder: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        check_decodable::<Self>(version)?;
        Ok(Self { controller_id: decoder.read_i32()?, unknown_tagged_fields: decoder.read_tagged_fields()? })
    }
}

impl KafkaEncode for UnregisterControllerRequest {
    fn encode<T: EncodeTarget>(&self, encoder: &mut Encoder<T>, version: ApiVersion) -> Result<(), EncodeError> {
        check_encodable::<Self>(version)?;
        encoder.write_i32(self.controller_id)?;
        encoder.write_tagged_fields(&self.unknown_tagged_fields)
    }
}

impl RetainedSize for UnregisterControllerRequest {
    fn retained_size(&self) -> RetainedFootprint {
        self.unknown_tagged_fields.retained_size()
    }
}

impl KafkaMessage for UnregisterControllerResponse {
    const NAME: &'static str = "UnregisterControllerResponse";
    const SUPPORTED_VERSIONS: VersionRange = VERSIONS;
    const FLEXIBLE_VERSIONS: Option<VersionRange> = Some(VERSIONS);
}

impl KafkaResponse for UnregisterControllerResponse {
    const API_KEY: ApiKey = ApiKey::new(KEY);
}

impl KafkaDecode for UnregisterControllerResponse {
    fn decode(decoder: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        check_decodable::<Self>(version)?;
        Ok(Self {
            throttle_time_ms: decoder.read_i32()?,
            error_code: decoder.read_i16()?,
            error_message: decoder.read_compact_nullable_string()?,
            unknown_tagged_fields: decoder.read_tagged_fields()?,
        })
    }
}

impl KafkaEncode for UnregisterControllerResponse {
    fn encode<T: EncodeTarget>(&self, encoder: &mut Encoder<T>, version: ApiVersion) -> Result<(), EncodeError> {
        check_encodable::<Self>(version)?;
        encoder.write_i32(self.throttle_time_ms)?;
        encoder.write_i16(self.error_code)?;
        encoder.write_compact_nullable_string(self.error_message.as_ref())?;
        encoder.write_tagged_fields(&self.unknown_tagged_fields)
    }
}

impl RetainedSize for UnregisterControllerResponse {
    fn retained_size(&self) -> RetainedFootprint {
        self.error_message.retained_size().saturating_add(self.unknown_tagged_fields.retained_size())
    }
}

const fn descriptor(name: &'static str, direction: MessageDirection) -> MessageDescriptor {
    MessageDescriptor::new(KEY, name, direction, VERSIONS, Some(VERSIONS))
}

fn check_decodable<M: KafkaMessage>(version: ApiVersion) -> Result<(), DecodeError> {
    let unsupported = DecodeError::UnsupportedVersion { message: M::NAME, version, supported: VERSIONS };
    if M::supports(version) { Ok(()) } else { Err(unsupported) }
}

fn check_encodable<M: KafkaMessage>(version: ApiVersion) -> Result<(), EncodeError> {
    let unsupported = EncodeError::UnsupportedVersion { message: M::NAME, version, supported: VERSIONS };
    if M::supports(version) { Ok(()) } else { Err(unsupported) }
}
