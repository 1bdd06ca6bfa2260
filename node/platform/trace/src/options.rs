//! Options that select the traced calls, the recorded content and the HEP collectors.

use std::fmt;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use holdline_model::{Name, NumberPattern};

/// The tracing options. A call is traced if it meets every condition. An empty list matches all
/// calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceOptions {
    pub enabled: bool,
    /// Traces only the calls of these tenants.
    pub tenants: Vec<Name>,
    /// Traces only calls that come from these trunks or are routed to them.
    pub trunks: Vec<Name>,
    /// Traces only calls from or to these numbers.
    pub numbers: Vec<NumberPattern>,
    /// Keeps only the traces of calls that fail or change owner.
    pub failures_only: bool,
    /// Samples one in this many calls. Every node selects the same calls.
    pub one_in: NonZeroU64,
    pub bodies: TraceBodies,
    /// Records digest credentials and the keys in SDP.
    pub credentials: bool,
    /// Maximum age of a stored trace.
    pub keep: Duration,
    /// HEP collectors that receive a copy of the traced messages.
    pub collectors: Vec<HepCollector>,
}

/// The message bodies that are recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceBodies {
    None,
    /// SDP, also as a part of a multipart body. Other bodies may hold text messages, DTMF digits or
    /// locations.
    Sdp,
    All,
}

impl Default for TraceOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            tenants: Vec::new(),
            trunks: Vec::new(),
            numbers: Vec::new(),
            failures_only: false,
            one_in: NonZeroU64::MIN,
            bodies: TraceBodies::Sdp,
            credentials: false,
            keep: Duration::from_hours(24),
            collectors: Vec::new(),
        }
    }
}

/// A HEP3 collector, such as HOMER. `Debug` hides the password.
#[derive(Clone, PartialEq, Eq)]
pub struct HepCollector {
    /// Identifies the collector in metrics and logs.
    pub name: Name,
    /// A host name or an IP address.
    pub host: String,
    pub port: u16,
    pub transport: HepTransport,
    /// The HEP authentication key.
    pub password: Option<String>,
    /// The capture agent ID. Defaults to the node ID.
    pub capture_id: Option<u32>,
    /// PEM file with the CA certificates that verify the collector's certificate.
    pub tls_ca: PathBuf,
}

/// The transport to a collector.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HepTransport {
    /// One datagram per message.
    #[default]
    Udp,
    /// A single TCP connection.
    Tcp,
    /// A single TLS connection.
    Tls,
}

impl fmt::Debug for HepCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HepCollector").field("name", &self.name).finish_non_exhaustive()
    }
}
