//! Checkers that watch the messages on the wire from outside the switch.

mod commit_first;
mod lost_address;
mod relay;
mod topology;

pub use commit_first::{CommitFirst, CommitViolation};
pub use lost_address::{at_first_address, follows_from_lost_address};
pub use relay::{Relay, RelayViolation};
pub use topology::Topology;
