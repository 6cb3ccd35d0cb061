//! The JSON files that tools read, which all list partitions.

use serde_json::Value;
use vltava_client::admin::Partition;

use crate::error::Failure;
use crate::text_file;

/// The largest file that is read. Real ones reach a few megabytes.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

/// The text of a file, with LF line endings.
pub fn read_file(file: &str) -> Result<String, Failure> {
    Ok(text_file::normalize_line_endings(&text_file::read(file, MAX_BYTES)?))
}

/// Parses a JSON object. A syntax error names its line and column.
pub fn parse(text: &str) -> Result<Value, String> {
    vltava_json::from_str(text)
        .map(Value::Object)
        .map_err(|error| format!("The input string is not a valid JSON: {error}"))
}

/// Parses a JSON object whose `version` is 1 or absent.
pub fn parse_version_1(text: &str) -> Result<Value, String> {
    let document = parse(text)?;
    match document.get("version").map(|version| version.as_i64().ok_or(version)) {
        None | Some(Ok(1)) => Ok(document),
        Some(Ok(version)) => Err(format!("Not supported version field value {version}")),
        Some(Err(version)) => Err(format!("Expected `Integer` value, received {version}")),
    }
}

/// The elements of a list field, or `None` if the field is absent.
pub fn list<'a>(object: &'a Value, name: &str) -> Result<Option<&'a Vec<Value>>, String> {
    let elements = |found: &'a Value| found.as_array().ok_or_else(|| format!("Expected JSON array, received {found}"));
    object.get(name).map(elements).transpose()
}

/// `{"topic": ..., "partition": ...}`.
pub fn partition(object: &Value) -> Result<Partition, String> {
    Ok((text(object, "topic")?, index(object, "partition")?))
}

/// A field that must be text.
pub fn text(object: &Value, name: &str) -> Result<String, String> {
    let found = field(object, name)?;
    found.as_str().map(str::to_owned).ok_or_else(|| format!("Expected `String` value, received {found}"))
}

/// A field that must be a 32-bit number.
pub fn index(object: &Value, name: &str) -> Result<i32, String> {
    let found = field(object, name)?;
    let number = found.as_i64().and_then(|number| i32::try_from(number).ok());
    number.ok_or_else(|| format!("Expected `Integer` value, received {found}"))
}

/// A required field.
pub fn field<'a>(object: &'a Value, name: &str) -> Result<&'a Value, String> {
    object.get(name).ok_or_else(|| format!("No such field exists: `{name}`"))
}
