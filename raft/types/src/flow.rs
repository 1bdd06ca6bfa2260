//! Transports and flows (RFC 5626 section 3): how and between which addresses a SIP message
//! travels.

use std::fmt;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// A SIP transport (RFC 3261 section 18, RFC 7118).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Transport {
    #[default]
    Udp,
    Tcp,
    /// TLS over TCP.
    Tls,
    /// WebSocket over TCP.
    Ws,
    /// WebSocket over TLS.
    Wss,
}

impl Transport {
    /// All transports, in declaration order.
    pub const ALL: [Self; 5] = [Self::Udp, Self::Tcp, Self::Tls, Self::Ws, Self::Wss];

    /// Returns the name used in a Via header field.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "UDP",
            Self::Tcp => "TCP",
            Self::Tls => "TLS",
            Self::Ws => "WS",
            Self::Wss => "WSS",
        }
    }

    /// Returns the lower-case name used in the `transport` URI parameter and in the configuration.
    #[must_use]
    pub const fn param(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Tls => "tls",
            Self::Ws => "ws",
            Self::Wss => "wss",
        }
    }

    /// Parses a transport name, ignoring case. Returns `None` for an unsupported transport.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|transport| transport.param().eq_ignore_ascii_case(name))
    }

    /// Returns whether the transport is connection-oriented, in which case transactions do not
    /// retransmit (RFC 3261 section 17).
    #[must_use]
    pub const fn is_reliable(self) -> bool {
        match self {
            Self::Udp => false,
            Self::Tcp | Self::Tls | Self::Ws | Self::Wss => true,
        }
    }

    /// Returns whether the transport is encrypted.
    #[must_use]
    pub const fn is_secure(self) -> bool {
        match self {
            Self::Udp | Self::Tcp | Self::Ws => false,
            Self::Tls | Self::Wss => true,
        }
    }

    /// Returns the default port (RFC 3261 section 18.2.1, RFC 7118 section 5.2).
    #[must_use]
    pub const fn default_port(self) -> u16 {
        match self {
            Self::Udp | Self::Tcp => 5060,
            Self::Tls => 5061,
            Self::Ws => 80,
            Self::Wss => 443,
        }
    }
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A transport with its local and remote address.
///
/// For a connection opened by the peer, `peer` is its source address, which does not accept new
/// connections. Once that connection is closed, a response is routed by its Via, and a request by
/// its Route or Request-URI.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Flow {
    /// The transport protocol.
    pub transport: Transport,
    /// The address of our listener, even for connections that we open.
    pub local: SocketAddr,
    /// The peer's address.
    pub peer: SocketAddr,
    /// The trunk under whose TLS identity we open the connection. Flows that differ only in this have
    /// a connection each (RFC 5923 section 9.3). `None` for transports other than TLS.
    pub trunk: Option<TrunkKey>,
}

/// The trunk name that stands for all registered users.
pub const USERS: &str = "users";

/// A hash of a trunk's name, which keeps a [`Flow`] small and `Copy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TrunkKey([u8; 8]);

impl TrunkKey {
    /// Returns the key of the trunk with this name.
    #[must_use]
    pub fn of(trunk: &str) -> Self {
        Self(Sha256::digest(trunk).first_chunk().copied().unwrap_or_default())
    }
}

impl Flow {
    /// Returns a flow that belongs to no trunk.
    #[must_use]
    pub const fn new(transport: Transport, local: SocketAddr, peer: SocketAddr) -> Self {
        Self { transport, local, peer, trunk: None }
    }

    /// Returns the same flow under the TLS identity of `trunk`, unless that stands for the users.
    #[must_use]
    pub fn of_trunk(self, trunk: &str) -> Self {
        let has_identity = self.transport == Transport::Tls && trunk != USERS;
        Self { trunk: has_identity.then(|| TrunkKey::of(trunk)), ..self }
    }

    #[must_use]
    pub const fn udp(local: SocketAddr, peer: SocketAddr) -> Self {
        Self::new(Transport::Udp, local, peer)
    }

    /// Returns the same flow with a different peer address.
    #[must_use]
    pub const fn to(self, peer: SocketAddr) -> Self {
        Self { peer, ..self }
    }
}

impl fmt::Display for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} and {}", self.transport, self.local, self.peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transport_names_are_parsed_in_any_case() {
        for transport in Transport::ALL {
            assert_eq!(Transport::parse(transport.as_str()), Some(transport));
            assert_eq!(Transport::parse(transport.param()), Some(transport));
        }
        assert_eq!(Transport::parse("SCTP"), None);
    }
}
