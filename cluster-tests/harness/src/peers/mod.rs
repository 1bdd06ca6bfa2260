//! Third-party SIP software used as peers of the switch, a DNS server, and the
//! destinations of sinks.
//!
//! If a peer is not installed, the test fails with installation instructions. It is never skipped.

mod baresip;
mod kamailio;
mod linphone;
mod name_server;
mod program;
mod sipsak;
mod stores;

pub use baresip::{Baresip, PhonePlan};
pub use kamailio::{Proxy, ProxyPlan};
pub use linphone::{Linphone, LinphonePlan};
pub use name_server::NameServer;
pub use program::{PeerError, Program};
pub use sipsak::ping;
pub use stores::{PostgresServer, S3Server, STORE_SECRET, withholding_proxy};
