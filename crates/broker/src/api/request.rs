//! What the handlers share: admission, authorization, routing, errors and the response's way to its connection.

pub(crate) mod access;
pub(crate) mod admission;
pub(super) mod answer;
pub(crate) mod audit;
pub(super) mod catch_up;
pub(super) mod context;
pub(crate) mod error_codes;
pub(super) mod error_responses;
pub(super) mod grants;
pub(crate) mod memory;
pub(super) mod mutation_quota;
pub(super) mod offset_resets;
pub(super) mod refused;
pub(super) mod repeats;
pub(crate) mod routing;
pub(super) mod security_changes;
pub(super) mod share_requests;
pub(super) mod stored_offsets;
pub(super) mod throttle_time;
pub(super) mod voter_changes;
