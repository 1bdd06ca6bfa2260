//! Runs the SIP peers ([`holdline_peer`]) on Tokio's clock and on real sockets. An
//! [`Agent`] handles thousands of calls on one UDP socket, or on one TCP or TLS connection per peer.

mod agent;
mod stream;
mod tls;

use holdline_peer as peer;
use tokio::time::Instant;

pub use agent::{Agent, AgentError};
pub use peer::{
    Anomaly, CalleeScript, CallerPlan, Draft, InDialog, Kind, Last, Malformed, Order,
    PlannedRequest, Trigger, UaMessage, UaMethod, UaRole, UaStartLine, Way, When, audio_address,
};
pub use stream::Over;
pub use tls::{AUTHORITY, CERTIFICATE, DOMAIN, KEY, UaCertificates};

pub type Endpoint = peer::Endpoint<Instant>;
pub type Ledger = peer::Ledger<Instant>;
pub type Entry = peer::Entry<Instant>;
pub type LedgerEvent = peer::LedgerEvent<Instant>;
pub type Stray = peer::Stray<Instant>;
