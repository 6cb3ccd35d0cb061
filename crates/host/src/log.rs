//! `tracing`'s macros for modules that have moved.
//!
//! Users' log filters name targets, which are module paths by default. These macros keep the target that a module had
//! when it was released. They look it up while compiling, so every subscriber filters and prints that target.

mod targets;

pub use crate::{log_debug as debug, log_error as error, log_info as info, log_warn as warn};

/// The log target of the module with this path.
#[must_use]
pub const fn target(module: &'static str) -> &'static str {
    let mut rows = targets::MOVED;
    while let [(moved, released), rest @ ..] = rows {
        // `==` cannot compare strings in a constant.
        if moved.eq_ignore_ascii_case(module) {
            return released;
        }
        rows = rest;
    }
    module
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_event {
    ($level:ident, name: $name:expr, $($fields:tt)+) => {
        ::tracing::$level!(name: $name, target: $crate::log::target(module_path!()), $($fields)+)
    };
    ($level:ident, target: $($fields:tt)+) => {
        ::tracing::$level!(target: $($fields)+)
    };
    ($level:ident, $($fields:tt)+) => {
        ::tracing::$level!(target: $crate::log::target(module_path!()), $($fields)+)
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_debug {
    ($($arguments:tt)+) => { $crate::log_event!(debug, $($arguments)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_info {
    ($($arguments:tt)+) => { $crate::log_event!(info, $($arguments)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_warn {
    ($($arguments:tt)+) => { $crate::log_event!(warn, $($arguments)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_error {
    ($($arguments:tt)+) => { $crate::log_event!(error, $($arguments)+) };
}
