//! Contexts are namespaces for subjects and ids. `:.eu:orders` is the subject `orders` in the context `.eu`.
//!
//! A context is represented by the prefix of its subjects, such as `:.eu:`. That of the default context is empty.

pub const DEFAULT: &str = "";
/// Holds no subjects, only settings for all contexts.
pub const GLOBAL: &str = ":.__GLOBAL:";
/// In a listing's prefix, all contexts.
pub const ANY: &str = ":*:";
/// How a client names the default context explicitly.
pub const EXPLICIT_DEFAULT: &str = ":.:";

/// The context, and the name within it. That is empty if only the context is named.
pub fn split(subject: &str) -> (&str, &str) {
    let length = subject.strip_prefix(":.").map_or(0, |rest| rest.find(':').map_or(subject.len(), |end| end + 3));
    subject.split_at(length)
}

pub fn of(subject: &str) -> &str {
    split(subject).0
}

pub fn is_context(name: &str) -> bool {
    split(name).1.is_empty()
}

/// The subject that `name` means within `context`. A name with a context of its own keeps that.
pub fn qualify(context: &str, name: &str) -> String {
    match split(name) {
        (DEFAULT, _) if name.starts_with(ANY) => name.to_owned(),
        (DEFAULT, _) => format!("{context}{name}"),
        (EXPLICIT_DEFAULT | ":.", rest) => rest.to_owned(),
        (own, rest) => format!("{}:{rest}", own.trim_end_matches(':')),
    }
}

/// As the API shows a context: `.eu`, or `.` for the default one.
pub fn name(context: &str) -> &str {
    if context == DEFAULT { "." } else { context.trim_matches(':') }
}

/// The context with this [`name`], which may lack its dot or have its colons.
pub fn named(name: &str) -> Option<String> {
    let name = name.trim_matches(':');
    (!name.contains(':')).then(|| qualify(DEFAULT, &format!(":.{}:", name.strip_prefix('.').unwrap_or(name))))
}
