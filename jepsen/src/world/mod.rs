//! The test environment: hosts, node processes, user agents, and the tools that faults need.

mod agents;
mod cgroup;
mod command;
mod encryption;
mod fsync_shim;
mod lan;
mod move_script;
mod network;
mod nodes;
mod queue;

pub(crate) use agents::add_user;
pub use agents::{Agents, DOMAIN, PASSWORD, PHONE_PREFIX};
pub use cgroup::CpuQuota;
pub use command::{CommandError, has, run};
pub(crate) use command::{operate, write_file};
pub use encryption::TLS_PORT;
pub(crate) use lan::INTERFACE;
pub use lan::{Lan, Rule};
pub use network::{FAKETIME, Needs, Network};
pub use nodes::{Converge, DRAINED, NODES, SHORT_CALLS_MS, Stuck, World};
pub use queue::{DelayQueue, TO_QUEUE};
