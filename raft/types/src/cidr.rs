//! CIDR prefixes such as `192.0.2.0/24`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// An IPv4 or IPv6 prefix whose host bits are zero.
///
/// Unlike [`IpNet`], it parses a bare address as a single host, rejects host bits, and matches
/// IPv4-mapped IPv6 addresses (as reported by dual-stack sockets) against IPv4 prefixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "(IpAddr, u8)", into = "(IpAddr, u8)")]
pub struct Cidr(IpNet);

impl From<(IpAddr, u8)> for Cidr {
    fn from((address, prefix): (IpAddr, u8)) -> Self {
        Self::around(address, prefix)
    }
}

impl From<Cidr> for (IpAddr, u8) {
    fn from(Cidr(net): Cidr) -> Self {
        (net.addr(), net.prefix_len())
    }
}

/// Returns whether an address is private or link-local (RFC 1918, 6598, 3927, 4193).
#[must_use]
pub fn is_private(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let [a, b, ..] = ip.octets();
            ip.is_private() || ip.is_link_local() || (a == 100 && (64..128).contains(&b))
        }
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}

/// The text is not a valid CIDR prefix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCidr {
    /// The part before the slash is not an IP address.
    #[error("{text:?}: expected an IP address, or one with a prefix length such as 192.0.2.0/24")]
    Address {
        /// The rejected input.
        text: String,
    },
    /// The prefix length is not a number, or exceeds the length of the address.
    #[error("{text:?}: the prefix length must be a number from 0 to {max}")]
    Prefix {
        /// The rejected input.
        text: String,
        /// The maximum prefix length of the address family.
        max: u8,
    },
    /// The address has host bits set, so either the address or the prefix length is mistyped.
    #[error("{text:?}: the address has bits set below the prefix; did you mean {meant}?")]
    HostBits {
        /// The rejected input.
        text: String,
        /// The prefix with the host bits cleared.
        meant: Cidr,
    },
}

impl Cidr {
    /// Returns the prefix that contains only `address`.
    #[must_use]
    pub fn host(address: IpAddr) -> Self {
        Self(address.into())
    }

    /// Returns whether the prefix contains `address`. An IPv4-mapped address counts as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Returns the prefix of length `prefix` that contains `address`, or the single host if the
    /// address is shorter than that. An IPv4-mapped address counts as IPv4.
    #[must_use]
    pub fn around(address: IpAddr, prefix: u8) -> Self {
        let address = address.to_canonical();
        IpNet::new(address, prefix).map_or_else(|_| Self::host(address), |net| Self(net.trunc()))
    }

    /// Returns the first address of the prefix.
    #[must_use]
    pub fn network(&self) -> IpAddr {
        self.0.addr()
    }

    /// Returns whether the two prefixes have an address in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.contains(other.network()) || other.contains(self.network())
    }

    /// Returns the prefix length in bits.
    #[must_use]
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }
}

impl FromStr for Cidr {
    type Err = InvalidCidr;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (address, prefix) = text.split_once('/').map_or((text, None), |(a, p)| (a, Some(p)));
        let address = address.parse().map_err(|_| InvalidCidr::Address { text: text.into() })?;
        let host = Self::host(address);
        let Some(prefix) = prefix else { return Ok(host) };
        let net = prefix.parse().ok().and_then(|prefix| IpNet::new(address, prefix).ok());
        let net =
            net.ok_or_else(|| InvalidCidr::Prefix { text: text.into(), max: host.prefix() })?;
        if net != net.trunc() {
            return Err(InvalidCidr::HostBits { text: text.into(), meant: Self(net.trunc()) });
        }
        Ok(Self(net))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(text: &str) -> Cidr {
        text.parse().unwrap()
    }

    #[test]
    fn a_block_contains_its_addresses_and_no_others() {
        for (block, inside, outside) in [
            ("192.0.2.0/24", "192.0.2.255", "192.0.3.0"),
            ("192.0.2.7", "192.0.2.7", "192.0.2.8"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
            ("10.0.0.0/8", "::ffff:10.1.2.3", "::ffff:11.1.2.3"),
        ] {
            assert!(cidr(block).contains(inside.parse().unwrap()), "{inside} in {block}");
            assert!(!cidr(block).contains(outside.parse().unwrap()), "{outside} not in {block}");
        }
    }

    #[test]
    fn blocks_overlap_if_one_contains_the_other() {
        assert!(cidr("10.0.0.0/8").overlaps(&cidr("10.1.0.0/16")));
        assert!(cidr("10.1.2.3").overlaps(&cidr("10.1.0.0/16")));
        assert!(!cidr("10.0.0.0/16").overlaps(&cidr("10.1.0.0/16")));
        assert!(!cidr("0.0.0.0/0").overlaps(&cidr("::/0")));
        assert_eq!(Cidr::around("2001:db8:1:2::7".parse().unwrap(), 64), cidr("2001:db8:1:2::/64"));
        assert_eq!(Cidr::around("::ffff:10.1.2.3".parse().unwrap(), 64), cidr("10.1.2.3"));
    }

    #[test]
    fn mistakes_are_named() {
        let fault = |text: &str| text.parse::<Cidr>().unwrap_err().to_string();
        assert_eq!(
            fault("10.0.0.0/33"),
            "\"10.0.0.0/33\": the prefix length must be a number from 0 to 32"
        );
        assert!(fault("10.0.0.1/8").ends_with("did you mean 10.0.0.0/8?"));
        assert!(fault("carrier").contains("expected an IP address"));
    }
}
