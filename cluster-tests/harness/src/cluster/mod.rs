//! Test clusters of `holdline node` processes on loopback addresses.
//!
//! Each [`Cluster`] has a [`Site`] (its own /24 in 127.0.0.0/8), a temporary directory for
//! configuration, data and logs, and an [`Admin`] client per node. Dropping a cluster kills its
//! processes, also during a panic. Unless [`Cluster::pass`] was called, it keeps the directory and
//! prints the end of each log.

mod admin;
mod binary;
mod config;
mod metrics;
mod node;
mod preload;
mod running;
mod site;

mod volume;

pub use admin::{Admin, ApiResponse, unsettled};
pub use binary::{BinaryMissing, built_binary, holdline_binary};
pub use config::{
    ADMIN_PORT, ClusterOptions, GOSSIP_PORT, Joiner, RPC_PORT, SIP_PORT, SipTransport, V6_PORT,
    WS_PORT, v6_port,
};
pub use metrics::Metrics;
pub use node::{NodeProcess, NodeProcessError, ProcessWatch, Usage, children_of};
pub use preload::{FakeClocks, faulty_sync};
pub use running::{Cluster, ClusterError};
pub use site::{Site, SiteTaken};

pub use volume::Volume;
