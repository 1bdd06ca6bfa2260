//! The address at which other nodes reach a node.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Name;

/// An IP address or a host name, with a port.
///
/// Two addresses are equal only if they are written alike. A name is never replaced by what it
/// resolves to, so it still identifies its node after the node has moved to another IP address.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NodeAddress {
    Ip(SocketAddr),
    /// `host` is in lower case.
    Name {
        host: Name,
        port: u16,
    },
}

/// The text is not a [`NodeAddress`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a host and port, such as 192.0.2.10:7060 or node1.example.com:7060")]
pub struct InvalidNodeAddress;

impl NodeAddress {
    /// Returns the socket address, or `None` for a host name.
    #[must_use]
    pub const fn socket(&self) -> Option<SocketAddr> {
        match self {
            Self::Ip(address) => Some(*address),
            Self::Name { .. } => None,
        }
    }

    #[must_use]
    pub const fn port(&self) -> u16 {
        match self {
            Self::Ip(address) => address.port(),
            Self::Name { port, .. } => *port,
        }
    }

    /// Returns the address of another port on the same host.
    #[must_use]
    pub fn with_port(&self, port: u16) -> Self {
        match self {
            Self::Ip(address) => Self::Ip(SocketAddr::new(address.ip(), port)),
            Self::Name { host, .. } => Self::Name { host: host.clone(), port },
        }
    }

    /// Returns the address at which other hosts reach a service of this node that listens on
    /// `listen`, which may be a wildcard address.
    #[must_use]
    pub fn of_service(&self, listen: SocketAddr) -> Self {
        if listen.ip().is_unspecified() { self.with_port(listen.port()) } else { listen.into() }
    }

    /// Returns whether this is a loopback IP address.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.socket().is_some_and(|address| address.ip().is_loopback())
    }
}

impl From<SocketAddr> for NodeAddress {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(address)
    }
}

impl From<([u8; 4], u16)> for NodeAddress {
    fn from((ip, port): ([u8; 4], u16)) -> Self {
        Self::Ip(SocketAddr::new(IpAddr::from(ip), port))
    }
}

impl FromStr for NodeAddress {
    type Err = InvalidNodeAddress;

    fn from_str(text: &str) -> Result<Self, InvalidNodeAddress> {
        let (host, port) = text.rsplit_once(':').ok_or(InvalidNodeAddress)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or(InvalidNodeAddress)?;
        match text.parse() {
            Ok(address) => Ok(Self::Ip(address)),
            Err(_) if is_host_name(host) => {
                Ok(Self::Name { host: host.to_ascii_lowercase().into(), port })
            }
            Err(_) => Err(InvalidNodeAddress),
        }
    }
}

/// Follows RFC 1123, section 2.1, but allows the underscores of Docker's names and a final dot. The
/// last label is not a number, so a mistyped IP address is not taken for a name.
fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let host = host.trim_suffix('.');
    let last = host.rsplit('.').next().unwrap_or_default();
    host.len() <= 253
        && host.split('.').all(is_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => write!(f, "{address}"),
            Self::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

impl fmt::Debug for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_names_are_parsed_and_mistakes_are_rejected() {
        let parsed =
            |text: &str| text.parse::<NodeAddress>().map(|address| address.to_string()).ok();
        for text in ["192.0.2.1:7060", "[2001:db8::1]:1", "h-0.h:7060", "app_node_1:1", "a.b.:1"] {
            assert_eq!(parsed(text).as_deref(), Some(text));
        }
        assert_eq!(parsed("Node1.Example:7060").as_deref(), Some("node1.example:7060"));
        for text in ["node", "node:0", ":1", "192.0.2:1", "192.0.2.256:1", "a..b:1", "::1:7060"] {
            assert_eq!(parsed(text), None, "{text}");
        }
        assert_eq!(parsed("$(POD_NAME).holdline:7060"), None);
    }
}
