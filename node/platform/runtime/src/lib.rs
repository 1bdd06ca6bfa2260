//! What every service of a node stands on: its clock and tasks, its replica of the state, and the active
//! configuration.
//!
//! | module | purpose | tasks |
//! |---|---|---|
//! | [`NodeRuntime`], [`clock`] | the node file, the time, and a way to run tasks | none |
//! | [`Replica`] | reads the replicated state, and commits commands | none |
//! | [`active_config`], [`rate_cache`] | the parsed configuration and its rate tables | none |
//! | [`peer_index`] | trusted sources, TLS identities and host names of trunks, indexed for any number of tenants | none |
//! | [`names`] | keeps the host names of trunks resolved | one |
//! | [`table`] | the slot table that routes every message | none |
//! | [`auth_tokens`] | reads, creates and rotates the tenants' auth tokens | none |
//! | [`applications`] | requests verbs from applications, with circuit breakers and fallbacks | none |
//! | [`switch_handle`] | what management may ask of the switch | none |
//! | [`pulse`] | detects a loop that has stopped running | none |
//! | [`rejections`] | limits the log lines that peers can cause | none |

pub mod active_config;
pub mod applications;
pub mod auth_tokens;
pub mod clock;
pub mod names;
mod node;
pub mod peer_index;
pub mod pulse;
pub mod rate_cache;
pub mod rejections;
mod replica;
pub mod switch_handle;
pub mod table;

pub use node::NodeRuntime;
pub use replica::{Page, Progress, ProgressStep, Replica, ReplicaError, SearchCdrs};
