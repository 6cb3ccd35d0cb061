//! The names in a certificate, for a holder whose subject does not identify it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use x509_parser::extensions::GeneralName;

use super::certificate;

/// Everything by which a certificate names its holder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Names {
    /// In RFC 2253 form. It may be empty.
    pub subject: String,
    /// The subject alternative names as OpenSSL's settings write them: `DNS:`, `IP:`, `URI:` or `email:`, and a value.
    pub alternatives: BTreeSet<String>,
}

impl Names {
    /// Reads a certificate in DER form, and verifies nothing.
    #[must_use]
    pub fn of(der: &[u8]) -> Option<Self> {
        let parsed = certificate::parse(der)?;
        let extension = parsed.subject_alternative_name().ok().flatten();
        let names = extension.iter().flat_map(|extension| &extension.value.general_names);
        Some(Self { subject: certificate::subject(der)?, alternatives: names.filter_map(text).collect() })
    }

    /// The alternative name that stands for a host name or an IP address.
    #[must_use]
    pub fn of_host(host: &str) -> String {
        host.trim_matches(['[', ']']).parse().map_or_else(|_| dns_name(host), |address: IpAddr| format!("IP:{address}"))
    }
}

fn dns_name(name: &str) -> String {
    format!("DNS:{}", name.trim_end_matches('.').to_ascii_lowercase())
}

fn text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(dns_name(name)),
        GeneralName::URI(uri) => Some(format!("URI:{uri}")),
        GeneralName::RFC822Name(address) => Some(format!("email:{address}")),
        GeneralName::IPAddress(bytes) => {
            let version_4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = version_4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?;
            Some(format!("IP:{address}"))
        }
        _ => None,
    }
}
