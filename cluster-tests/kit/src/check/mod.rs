//! Checkers that watch the messages on the wire from outside the switch. Each describes a violation
//! as text.

mod commit_first;
mod relay;
mod topology;

pub use commit_first::CommitFirst;
pub use relay::Relay;
pub use topology::Topology;
