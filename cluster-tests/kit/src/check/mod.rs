//! Checkers that watch the messages on the wire from outside the switch. Each describes a violation
//! as text.

mod commit_first;
mod lost_address;
mod relay;
mod topology;

pub use commit_first::CommitFirst;
pub use lost_address::{at_first_address, follows_from_lost_address};
pub use relay::Relay;
pub use topology::Topology;
