//! Connection limits and timeouts.

use std::time::Duration;

use holdline_types::Cidr;

/// Options of [`crate::Streams`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamOptions {
    /// The maximum number of connections across all listeners. See [`crate::ConnectionQuota`].
    pub max_connections: usize,
    /// The maximum number of connections from one IP address that is not in `known`.
    pub max_connections_per_source: usize,
    /// The time after which an unauthenticated connection is closed. A connection is
    /// unauthenticated if its source is not in `known` and it has been sent nothing but rejections.
    pub unauthenticated_timeout: Duration,
    /// Source addresses that are trusted immediately, besides those of [`crate::TrustedSources`].
    pub known: Vec<Cidr>,
    /// The web pages that may open WebSockets. Each entry is an origin
    /// (`https://phone.example.com`), a domain including its subdomains (`example.com`), or `*`.
    /// `None` allows the registrar's domains. Clients that send no Origin header are always
    /// allowed.
    pub web_origins: Option<Vec<String>>,
    /// The time without traffic in either direction after which a connection is closed.
    pub idle_timeout: Duration,
    /// The timeout for the TLS and WebSocket handshakes together.
    pub handshake_timeout: Duration,
    /// The timeout for receiving a message, from its first byte to its last.
    pub message_timeout: Duration,
    /// The timeout for a write. When it expires, the connection is closed.
    pub write_timeout: Duration,
    /// The size of each connection's write queue. Messages that do not fit are reported as unsent.
    /// An unauthenticated connection gets one sixteenth.
    pub write_queue_bytes: usize,
    /// The capacity of the receive queue shared by all connections. Reading pauses while it is
    /// full.
    pub queue_messages: usize,
}

impl Default for StreamOptions {
    fn default() -> Self {
        Self {
            max_connections: 20_000,
            max_connections_per_source: 2_000,
            unauthenticated_timeout: Duration::from_secs(32),
            known: Vec::new(),
            web_origins: None,
            idle_timeout: Duration::from_secs(900),
            handshake_timeout: Duration::from_secs(5),
            message_timeout: Duration::from_secs(10),
            write_timeout: Duration::from_secs(5),
            write_queue_bytes: 4 << 20,
            queue_messages: 4_096,
        }
    }
}
