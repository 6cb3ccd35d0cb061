//! The GS2 header (RFC 5801) that begins a client's first SCRAM or OAUTHBEARER message.

/// The header of a client that uses neither channel binding nor an authorization id.
pub(super) const PLAIN_HEADER: &str = "n,,";

/// Returns the authorization id, if there is one, and the message after the header.
pub(super) fn split(message: &str) -> Option<(Option<String>, &str)> {
    let (authorization, rest) = message.strip_prefix("n,").or_else(|| message.strip_prefix("y,"))?.split_once(',')?;
    if authorization.is_empty() {
        return Some((None, rest));
    }
    Some((Some(unescape(authorization.strip_prefix("a=")?)?), rest))
}

pub(super) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// Decodes a `saslname`, which is never empty.
pub(super) fn unescape(escaped: &str) -> Option<String> {
    let name = escaped.replace("=2C", ",").replace("=3D", "=");
    (!name.is_empty() && !name.contains('\0') && escape(&name) == escaped).then_some(name)
}
