//! Validates the configs of a client metrics subscription (KIP-714).

use std::ops::RangeInclusive;

use vltava_types::ErrorCode;

use super::ControllerError;
use super::draft::error;
use crate::configs::split_list;

const INTERVAL_MS: RangeInclusive<i32> = 100..=3_600_000;

/// What a `match` entry can select clients by.
const SELECTORS: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

pub(super) fn check_config(name: &str, value: &str) -> Result<(), ControllerError> {
    let invalid =
        |code, expected: &str| Err(error(code, format!("Invalid value {value} for {name}: expected {expected}.")));
    let is_selection = |entry: &String| entry.split_once('=').is_some_and(|(key, _)| SELECTORS.contains(&key.trim()));
    match name {
        "metrics" => Ok(()),
        "match" if split_list(value).iter().all(is_selection) => Ok(()),
        "match" => invalid(ErrorCode::InvalidConfig, "entries such as client_id=PATTERN"),
        "interval.ms" => match value.trim().parse() {
            Ok(interval_ms) if INTERVAL_MS.contains(&interval_ms) => Ok(()),
            Ok(_) => invalid(ErrorCode::InvalidRequest, "100 ms to one hour"),
            Err(_) => invalid(ErrorCode::InvalidConfig, "a number"),
        },
        _ => Err(error(ErrorCode::InvalidRequest, format!("Unknown client metrics configuration: {name}"))),
    }
}
