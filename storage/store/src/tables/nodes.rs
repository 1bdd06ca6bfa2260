//! Table `nodes`. The key is the group and the node ID (u64). The value is a
//! [`holdline_model::NodeRecord`].

use holdline_model::{GroupId, NodeId};

use crate::key::TableKey;

pub(super) fn key(group: GroupId, node: NodeId) -> TableKey {
    TableKey::new(group).u64(node.0)
}
