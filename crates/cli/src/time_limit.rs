//! The time limit of a command that sends a request for each of its items.

use vltava_client::{Admin, AdminError};
use vltava_types::ErrorCode;

/// Gives the next item the whole time limit if the cluster has answered for this one. In an outage the limit runs out
/// once, and the remaining items fail at once.
pub fn restart_if_answered<T>(admin: &mut Admin, outcome: &Result<T, AdminError>) {
    let is_answered = match outcome {
        Ok(_) => true,
        Err(AdminError::Api(error)) => !error.is_transient() && error.code != ErrorCode::RequestTimedOut,
        Err(AdminError::Client(_)) => false,
    };
    if is_answered {
        admin.restart_time_limit();
    }
}
