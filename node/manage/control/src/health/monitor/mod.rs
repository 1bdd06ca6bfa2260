//! Reads the current status of this node and of the cluster. [`crate::health::status`] has the types, and
//! [`crate::health::rules`] evaluates them.

mod apply_watch;
mod cluster;
mod failback_watch;
mod listeners;
mod load;
mod member_changes;
mod node;
mod presence;
mod trunks;

pub use cluster::ClusterMonitor;
pub(crate) use failback_watch::FailbackWatch;
pub use listeners::Listeners;
pub use load::LoadHistory;
pub(crate) use member_changes::MemberChanges;
pub use node::NodeMonitor;
pub use trunks::TrunkMonitor;
