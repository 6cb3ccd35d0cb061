//! Booleans and numbers in the big-endian form of Kafka's serializers.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use vltava_connect_api::{Type, Value};

use crate::json::type_name;

/// Takes any value that the type holds exactly.
pub(crate) fn encode(kind: &Type, value: &Value) -> anyhow::Result<Bytes> {
    let bytes = match (kind, value) {
        (Type::Boolean, Value::Boolean(flag)) => Some(vec![u8::from(*flag)]),
        (Type::Int16, Value::Int(number)) => i16::try_from(*number).ok().map(|number| number.to_be_bytes().into()),
        (Type::Int32, Value::Int(number)) => i32::try_from(*number).ok().map(|number| number.to_be_bytes().into()),
        (Type::Int64, Value::Int(number)) => Some(number.to_be_bytes().into()),
        (Type::Float32, Value::Float(number)) => {
            let narrow = *number as f32;
            let is_exact = f64::from(narrow).to_bits() == number.to_bits() || narrow.to_string() == number.to_string();
            is_exact.then(|| narrow.to_be_bytes().into())
        }
        (Type::Float64, Value::Float(number)) => Some(number.to_be_bytes().into()),
        _ => bail!("expected {}, not {}", type_name(kind), value.type_name()),
    };
    bytes.map(Bytes::from).with_context(|| format!("the number does not fit {}", type_name(kind)))
}

pub(crate) fn decode(kind: &Type, bytes: &[u8]) -> anyhow::Result<Value> {
    let value = match (kind, bytes) {
        (Type::Boolean, [flag @ (0 | 1)]) => Some(Value::Boolean(*flag == 1)),
        (Type::Int16, _) => bytes.try_into().ok().map(|bytes| Value::Int(i16::from_be_bytes(bytes).into())),
        (Type::Int32, _) => bytes.try_into().ok().map(|bytes| Value::Int(i32::from_be_bytes(bytes).into())),
        (Type::Int64, _) => bytes.try_into().ok().map(|bytes| Value::Int(i64::from_be_bytes(bytes))),
        (Type::Float32, _) => bytes.try_into().ok().map(|bytes| Value::Float(f32::from_be_bytes(bytes).into())),
        (Type::Float64, _) => bytes.try_into().ok().map(|bytes| Value::Float(f64::from_be_bytes(bytes))),
        _ => None,
    };
    value.with_context(|| format!("these {} bytes are not a serialized {}", bytes.len(), type_name(kind)))
}
