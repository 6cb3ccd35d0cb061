//! The client addresses that an ACL's host matches.

use std::net::IpAddr;

use crate::WILDCARD;

/// The parsed host of an ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hosts {
    All,
    /// A CIDR block. A single address is a block without host bits.
    Block {
        network: IpAddr,
        host_bits: u32,
    },
    /// Text that is not an address, such as a host name. Kafka stores it, and it matches no client.
    Invalid,
}

impl Hosts {
    pub(crate) fn parse(host: &str) -> Self {
        if host == WILDCARD { Self::All } else { Self::parse_block(host).unwrap_or(Self::Invalid) }
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        let (difference, host_bits) = match (self, address.to_canonical()) {
            (Self::All, _) => return true,
            (Self::Block { network: IpAddr::V4(network), host_bits }, IpAddr::V4(address)) => {
                (u128::from(network.to_bits() ^ address.to_bits()), host_bits)
            }
            (Self::Block { network: IpAddr::V6(network), host_bits }, IpAddr::V6(address)) => {
                (network.to_bits() ^ address.to_bits(), host_bits)
            }
            (Self::Block { .. } | Self::Invalid, _) => return false,
        };
        difference.unbounded_shr(host_bits) == 0
    }

    fn parse_block(host: &str) -> Option<Self> {
        let Some((network, prefix_length)) = host.split_once('/') else {
            return Some(Self::Block { network: host.parse::<IpAddr>().ok()?.to_canonical(), host_bits: 0 });
        };
        let network: IpAddr = network.parse().ok()?;
        // Client addresses are compared in their canonical form, which an IPv4-mapped block would never contain.
        if network != network.to_canonical() {
            return None;
        }
        let width: u32 = if network.is_ipv4() { 32 } else { 128 };
        Some(Self::Block { network, host_bits: width.checked_sub(prefix_length.parse().ok()?)? })
    }
}
