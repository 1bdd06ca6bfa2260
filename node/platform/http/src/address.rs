//! Which addresses a request may connect to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use holdline_types::Cidr;

/// Restricts the addresses to which a URL's host may resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddressPolicy {
    /// For a URL that an operator has configured.
    Any,
    /// For a URL that a peer has chosen: only globally routable addresses, and these prefixes.
    Public(Vec<Cidr>),
    /// For a URL that a tenant has chosen: like `Public`, but an error does not reveal whether an
    /// internal name exists. Without `allows_http`, plain HTTP reaches only the `networks`.
    Tenant { networks: Vec<Cidr>, allows_http: bool },
}

impl AddressPolicy {
    /// Returns whether a request may connect to an address.
    #[must_use]
    pub fn allows(&self, address: IpAddr, is_tls: bool) -> bool {
        let (also, allows_global) = match self {
            Self::Any => return true,
            Self::Public(also) => (also, true),
            Self::Tenant { networks, allows_http } => (networks, is_tls || *allows_http),
        };
        let address = address.to_canonical();
        let is_global = match address {
            IpAddr::V4(address) => is_global_v4(address),
            IpAddr::V6(address) => is_global_v6(address),
        };
        (is_global && allows_global) || also.iter().any(|prefix| prefix.contains(address))
    }
}

/// Excludes the special-purpose blocks of RFC 6890, and multicast.
const fn is_global_v4(address: Ipv4Addr) -> bool {
    let is_special = matches!(
        address.octets(),
        [0 | 224.., ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]
    );
    !(is_special
        || address.is_private()
        || address.is_loopback()
        || address.is_link_local()
        || address.is_documentation())
}

fn is_global_v6(address: Ipv6Addr) -> bool {
    let embedded = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
    match address.segments() {
        // NAT64 (RFC 6052) and 6to4 (RFC 3056) lead to the IPv4 address within.
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => {
            is_global_v4(embedded(high, low))
        }
        // Protocol assignments, such as Teredo, and documentation.
        [0x2001, ..0x200 | 0xdb8, ..] => false,
        [first, ..] => (0x2000..0x3fff).contains(&first),
    }
}
