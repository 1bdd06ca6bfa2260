//! Which calls are traced, what is kept of them, and who else gets it.

use std::fmt;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::time::Duration;

use holdline_model::{Name, NumberPattern};
use serde::Deserialize;

use crate::CallSummary;

/// What is traced. A call has to meet every condition; an empty list is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceOptions {
    /// Whether anything is.
    pub enabled: bool,
    /// Whose calls.
    pub tenants: Vec<Name>,
    /// Calls from these trunks, or routed to them.
    pub trunks: Vec<Name>,
    /// Calls from or to these numbers.
    pub numbers: Vec<NumberPattern>,
    /// Only calls that fail or change their owner.
    pub failures_only: bool,
    /// One of so many; every node chooses the same ones.
    pub one_in: NonZeroU64,
    /// Bodies are kept.
    pub bodies: bool,
    /// Digest responses and the keys in SDP are kept.
    pub credentials: bool,
    /// For how long at most.
    pub keep: Duration,
    /// Who gets the messages, too.
    pub collectors: Vec<HepCollector>,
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
            bodies: false,
            credentials: false,
            keep: Duration::from_hours(24),
            collectors: Vec::new(),
        }
    }
}

impl TraceOptions {
    /// Whether a call to these trunks is traced, however it ends.
    pub(crate) fn selects(&self, call: &CallSummary, targets: &[Name]) -> bool {
        let mut trunks = call.trunk.iter().chain(targets);
        let is_meant = |number| self.numbers.iter().any(|pattern| pattern.matches(number));
        (self.tenants.is_empty() || call.tenant.iter().any(|it| self.tenants.contains(it)))
            && (self.trunks.is_empty() || trunks.any(|it| self.trunks.contains(it)))
            && (self.numbers.is_empty() || call.numbers().any(is_meant))
            && call.trace.0.is_multiple_of(self.one_in.get())
    }
}

/// A collector of HEP3, such as HOMER. Its debug form hides the password.
#[derive(Clone, PartialEq, Eq)]
pub struct HepCollector {
    /// In metrics and logs.
    pub name: Name,
    /// A name or an address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// How it is reached.
    pub transport: HepTransport,
    /// The auth key.
    pub password: Option<String>,
    /// The capture agent's id; `None`: the node's.
    pub capture_id: Option<u32>,
    /// The authorities that its certificate is checked by, in PEM.
    pub tls_ca: PathBuf,
}

/// How a collector is reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HepTransport {
    /// A datagram for each message.
    #[default]
    Udp,
    /// One connection.
    Tcp,
    /// The same, encrypted.
    Tls,
}

impl fmt::Debug for HepCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HepCollector").field("name", &self.name).finish_non_exhaustive()
    }
}
