//! The ID of the cluster that this node belongs to.

use std::sync::{Arc, OnceLock};

use holdline_types::ClusterId;

/// This node's cluster ID. It is empty until the node has founded or entered a cluster, and never
/// changes afterwards. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct ClusterIdCell(Arc<OnceLock<ClusterId>>);

impl ClusterIdCell {
    #[must_use]
    pub fn get(&self) -> Option<ClusterId> {
        self.0.get().copied()
    }

    /// Sets the ID, unless one is set already.
    pub fn set(&self, cluster: ClusterId) {
        self.0.get_or_init(|| cluster);
    }
}

impl From<ClusterId> for ClusterIdCell {
    fn from(cluster: ClusterId) -> Self {
        Self(Arc::new(cluster.into()))
    }
}
