//! A SIP user agent for tests. It handles thousands of calls on one UDP socket, or one TCP or TLS
//! connection per peer.
//!
//! It is written from RFC 3261 and shares no code with the switch, so that a bug in the switch's
//! SIP stack is not mirrored here. It supports only IP addresses, and no authentication or media.
//!
//! [`Endpoint`] is the sans-IO protocol core, and [`Agent`] runs it on a socket. Each call has an
//! [`Entry`] in the [`Ledger`] that records every message and every [`Anomaly`]. A retransmission
//! must match the original byte for byte.
//!
//! When a node dies, the agent keeps sending to the same address, as a real peer does. The virtual
//! IP moves to a surviving node.

mod agent;
mod callee;
mod caller;
mod dialog;
mod endpoint;
mod ids;
mod ledger;
mod message;
mod plan;
mod resend;
mod session;
mod stream;
mod syntax;
mod tls;

pub use agent::{Agent, AgentError};
pub use endpoint::{Endpoint, UaDatagram};
pub use ledger::{Anomaly, Entry, Kind, Ledger, LedgerEvent, Stray, UaRole, Way};
pub use message::{Draft, Malformed, UaMessage, UaMethod, UaStartLine};
pub use plan::{CalleeScript, CallerPlan, Last, Order, Trigger, When};
pub use stream::Over;
pub use tls::{AUTHORITY, CERTIFICATE, DOMAIN, KEY, UaCertificates};
