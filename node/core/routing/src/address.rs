//! The address of a trunk.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use holdline_model::Transport;
use holdline_sip::locate::{InvalidHost, LocateRequest};

/// The destination of a trunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrunkAddress {
    /// A fixed IP address and port.
    Socket(SocketAddr),
    /// A host name, resolved as in RFC 3263.
    Name(LocateRequest),
}

impl TrunkAddress {
    /// Formats the address for a URI. The transport parameter is omitted for UDP to a fixed
    /// address, and where DNS selects the transport.
    pub(crate) fn with_transport(&self, transport: Transport) -> String {
        let transport = match self {
            Self::Socket(_) => Some(transport).filter(|transport| *transport != Transport::Udp),
            Self::Name(host) => host.transport,
        };
        match transport {
            Some(transport) => format!("{self};transport={}", transport.param()),
            None => self.to_string(),
        }
    }
}

impl From<SocketAddr> for TrunkAddress {
    fn from(address: SocketAddr) -> Self {
        Self::Socket(address)
    }
}

impl FromStr for TrunkAddress {
    type Err = InvalidHost;

    /// An address with a port, or a name with or without one.
    fn from_str(text: &str) -> Result<Self, InvalidHost> {
        match text.parse::<SocketAddr>() {
            Ok(address) => Ok(Self::Socket(address)),
            Err(_) => LocateRequest::name(text, None).map(Self::Name),
        }
    }
}

impl fmt::Display for TrunkAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(address) => address.fmt(f),
            Self::Name(host) => host.fmt(f),
        }
    }
}
