//! The local status of the fake node.

use holdline_model::NodeId;

use crate::cluster_api::LocalStatus;

/// Returns the status of a healthy node.
pub fn local_status() -> LocalStatus {
    LocalStatus {
        node: NodeId(1),
        leader: Some(NodeId(1)),
        term: 3,
        formed: true,
        configured: true,
        founding_problems: Vec::new(),
        first_index: 0,
        takes_part: true,
        votes: true,
        safe: true,
        lease_held: true,
        impairment: None,
        apply_lag: 0,
        applied_index: 4711,
        disk_free_bytes: Some(10 << 30),
        disk_min_free_bytes: 1 << 30,
        disk_protected: false,
        log_writable: true,
        cdrs_to_fetch: None,
        slots_owned: 2,
        slots_recovering: 0,
        slots_away: 0,
        sip_open: true,
        names_looked_up: true,
        addresses_missing: 0,
        addresses_elsewhere: 0,
        draining: false,
        stopping: false,
    }
}
