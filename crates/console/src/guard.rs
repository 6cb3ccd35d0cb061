//! Keeps other web sites out: by the `Host` and `Origin` of requests, and by the headers of responses.

use std::net::IpAddr;

use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HOST, ORIGIN, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode};

use crate::{Error, Hosts};

/// Trusted Types without a policy make every assignment of markup fail, `innerHTML` included.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";

/// A site that points its own name at this address is same-origin to the browser. Only `Host` reveals it.
pub fn check_host(hosts: &Hosts, headers: &HeaderMap) -> Result<(), Error> {
    let authority = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let authority = authority.ok_or_else(|| Error::invalid("the request has no valid Host header"))?;
    let host = authority.host();
    let is_accepted = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || hosts.any_ip_address,
        Err(_) => host.eq_ignore_ascii_case("localhost"),
    };
    if is_accepted || hosts.names.iter().any(|name| name.eq_ignore_ascii_case(host)) {
        return Ok(());
    }
    let message = format!("the console is not served under the name {host}: add it to vltava.console.hosts");
    Err(Error::new(StatusCode::FORBIDDEN, message))
}

/// Refuses a request that a browser made for another origin. The scheme may be `https`, behind a proxy.
pub fn check_origin(headers: &HeaderMap) -> Result<(), Error> {
    let host = headers.get(HOST).map(HeaderValue::as_bytes).unwrap_or_default();
    let is_own = |origin: &HeaderValue| {
        let origin = origin.as_bytes();
        let authority = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
        authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host))
    };
    let is_same_site = headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin" || site == "none");
    if is_same_site && headers.get(ORIGIN).is_none_or(is_own) {
        return Ok(());
    }
    Err(Error::new(StatusCode::FORBIDDEN, "the request's Origin is not this console; a proxy must pass Host unchanged"))
}

/// Anyone on the network could have written a page that came over plain HTTP, even from the same host.
pub fn check_secure_origin(headers: &HeaderMap) -> Result<(), Error> {
    if headers.get(ORIGIN).is_none_or(|origin| origin.as_bytes().starts_with(b"https://")) {
        return Ok(());
    }
    Err(Error::new(StatusCode::FORBIDDEN, "the request's Origin is not HTTPS; a proxy must use HTTPS too"))
}

/// Adds the headers that every response carries.
pub fn protect(headers: &mut HeaderMap) {
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_loopback_and_configured_hosts_are_accepted() {
        let exposed = Hosts { names: vec!["kafka.example".into()], any_ip_address: true };
        for (host, by_default, if_exposed) in [
            ("LOCALHOST:9644", true, true),
            ("127.0.0.1", true, true),
            ("[::1]:9644", true, true),
            ("192.0.2.1:9644", false, true),
            ("Kafka.Example:443", false, true),
            ("localhost.other.example", false, false),
            ("127.0.0.1.other.example", false, false),
            ("", false, false),
        ] {
            let accepts = |hosts| check_host(hosts, &headers(&[("host", host)])).is_ok();
            assert_eq!((accepts(&Hosts::default()), accepts(&exposed)), (by_default, if_exposed), "{host}");
        }
    }

    #[test]
    fn only_the_consoles_own_origin_is_accepted() {
        for (name, value, expected) in [
            ("origin", "http://localhost:9644", true),
            ("origin", "https://localhost:9644", true),
            ("origin", "http://localhost:3000", false),
            ("origin", "null", false),
            ("sec-fetch-site", "same-origin", true),
            ("sec-fetch-site", "same-site", false),
        ] {
            assert_eq!(
                check_origin(&headers(&[("host", "localhost:9644"), (name, value)])).is_ok(),
                expected,
                "{value}"
            );
        }
    }
}
