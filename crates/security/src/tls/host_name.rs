//! Java's host name check, for the certificates that rustls does not verify.

use std::net::IpAddr;

use rustls::pki_types::ServerName;
use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::certificate;

/// An address must be among the subject alternative names. So must a DNS name, unless none of them is a DNS name: then
/// the last common name counts.
pub(super) fn verify(certificate: &X509Certificate<'_>, expected: &ServerName<'_>) -> Result<(), Error> {
    let extension = certificate.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;
    let mut names = Vec::new();
    let mut addresses = Vec::new();
    for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
        match *name {
            GeneralName::DNSName(name) => names.push(name.to_owned()),
            GeneralName::IPAddress(bytes) => addresses.extend(address(bytes)),
            GeneralName::Invalid(..) => return Err(CertificateError::BadEncoding.into()),
            _ => {}
        }
    }
    if names.is_empty() {
        let common_name = certificate.subject().iter_common_name().last();
        names.extend(common_name.and_then(|name| certificate::text(name.attr_value())));
    }
    let is_valid = match expected {
        ServerName::DnsName(host) => names.iter().any(|name| matches(name, host.as_ref())),
        ServerName::IpAddress(host) => addresses.contains(&IpAddr::from(*host)),
        _ => false,
    };
    if is_valid {
        return Ok(());
    }
    let presented = names.iter().map(|name| format!("DnsName({name:?})"));
    let presented = presented.chain(addresses.iter().map(|address| format!("IpAddress({address})"))).collect();
    Err(CertificateError::NotValidForNameContext { expected: expected.to_owned(), presented }.into())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// Wildcards count only in the first of several labels, and each stands for any part of it.
pub(super) fn matches(template: &str, host: &str) -> bool {
    let template = template.to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let (Some((wildcards, domain)), Some((label, host_domain))) = (template.split_once('.'), host.split_once('.'))
    else {
        return template == host;
    };
    let Some((prefix, rest)) = wildcards.split_once('*') else { return template == host };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let after_middle = |label| middle.split('*').try_fold(label, |label: &str, part| Some(label.split_once(part)?.1));
    domain == host_domain && label.strip_prefix(prefix).and_then(after_middle).is_some_and(|end| end.ends_with(suffix))
}
