//! Formats: which ones the members support, and the record of the active one in the data directory.
//!
//! Each node publishes its supported format by gossip. Reports from earlier incarnations are
//! ignored. The format of an existing cluster changes only when an administrator finalizes an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::ClusterView;
use holdline_model::{Format, NodeId};
use holdline_protect::Protection;
use holdline_raft::Member;
use holdline_runtime::NodeRuntime;
use holdline_storage::{DataDir, StateReader};
use tracing::{error, info, warn};

/// Returns the newest format that each member's current incarnation supports, if known.
pub(crate) fn readers(
    members: &BTreeMap<NodeId, Member>,
    state: &StateReader,
    view: &ClusterView,
) -> BTreeMap<NodeId, Option<Format>> {
    let read = |node: &NodeId| {
        let incarnation = state.node(*node)?.incarnation;
        let status = &view.live.get(node)?.status;
        (status.incarnation == incarnation).then_some(status.reads)
    };
    members.keys().map(|node| (*node, read(node))).collect()
}

/// Records the cluster's format in the data directory, and passes the call identifier key to the
/// dispatcher. A format that this binary does not support stops the node.
pub(crate) async fn follow(
    runtime: NodeRuntime,
    state: StateReader,
    data_dir: Arc<DataDir>,
    protection: Arc<Protection>,
) {
    let mut has_warned = false;
    loop {
        let format = state.format();
        if let Some(key) = state.identifier_key() {
            protection.identifier_key.get_or_init(|| key);
        }
        if format > Format::newest() {
            let newest = Format::newest();
            let why = format!(
                "the cluster uses format {format}, but this Holdline version supports only \
                 up to {newest}: upgrade this node"
            );
            error!(
                event = "format.unsupported", %format, %why,
                "this node does not support the cluster's format"
            );
            runtime.fail(why);
            return;
        }
        has_warned = !record(&data_dir, format, has_warned);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Records the format in the data directory. Returns false if that fails, for example on a full
/// disk. Retrying later is safe: every value carries its own format, so an older binary rejects
/// values that it cannot decode.
fn record(data_dir: &DataDir, format: Format, has_warned: bool) -> bool {
    if format <= data_dir.format() {
        return true;
    }
    match data_dir.upgrade_format(format) {
        Ok(()) => {
            info!(
                event = "format.recorded", %format,
                "format upgrade recorded; older Holdline versions can no longer open the data directory"
            );
            true
        }
        Err(error) => {
            if !has_warned {
                warn!(
                    event = "format.write_failed", %format, %error,
                    "cannot record the new format in the data directory; retrying"
                );
            }
            false
        }
    }
}

/// How often the format is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use holdline_storage::DataDirIdentity;

    use super::*;

    #[test]
    fn a_format_that_cannot_be_recorded_now_is_recorded_later() {
        let directory = tempfile::tempdir().unwrap();
        let identity = DataDirIdentity { cluster: "c".to_owned(), node: NodeId(1) };
        let data_dir = DataDir::open(directory.path(), &identity).unwrap();
        let in_the_way = directory.path().join("IDENTITY.tmp");
        std::fs::create_dir(&in_the_way).unwrap();
        assert!(!record(&data_dir, Format::TEST, false));
        assert_eq!(data_dir.format(), Format::OLDEST);
        std::fs::remove_dir(&in_the_way).unwrap();
        assert!(record(&data_dir, Format::TEST, true));
        assert_eq!(data_dir.format(), Format::TEST);
    }
}
