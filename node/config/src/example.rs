//! The commented example: what `holdline config example` prints, and what `deploy` ships.

/// A configuration with every section, commented.
pub const EXAMPLE: &str = include_str!("../../../deploy/node.toml");

/// The same for the configuration of the whole cluster.
pub const CLUSTER_EXAMPLE: &str = include_str!("../../../deploy/cluster.toml");
