//! Format upgrades. The leader upgrades the cluster's format once every member supports a newer
//! one, and each node records the format in its data directory.
//!
//! Each node publishes its supported format by gossip. Reports from earlier incarnations are
//! ignored.
//!
//! Invariant: a format is proposed only when all members, including learners, are alive and support
//! it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::ClusterView;
use holdline_model::{Command, Format, NodeId, SetFormat};
use holdline_raft::Member;
use holdline_storage::{DataDir, StateReader};
use holdline_switch::protect::Protection;
use holdline_switch::runtime::NodeRuntime;
use tracing::{error, info, warn};

use super::LeaderLoop;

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

/// Returns the newest format that all members support, if it is newer than `active`.
fn next(readers: &BTreeMap<NodeId, Option<Format>>, active: Format) -> Option<Format> {
    let common = readers.values().copied().min().flatten()?;
    (common > active).then_some(common)
}

impl LeaderLoop {
    /// Upgrades the format if all members support a newer one.
    pub(crate) async fn upgrade_format(&self) {
        let members = self.raft.status().members;
        let readers = readers(&members, &self.state, &self.view.borrow());
        let now = self.state.format();
        if let Some(format) = next(&readers, now) {
            info!(
                event = "format.upgraded", %now, %format,
                "all members support a newer format; upgrading the cluster"
            );
            let set = SetFormat { format, at: self.clock.utc() };
            self.propose(Command::SetFormat(set), "upgrade the format").await;
        }
    }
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

    fn readers(reads: &[Option<u8>]) -> BTreeMap<NodeId, Option<Format>> {
        let nodes = (1..).map(NodeId);
        nodes.zip(reads.iter().map(|format| format.map(Format))).collect()
    }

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

    #[test]
    fn upgrades_the_format_when_every_member_supports_the_newer_one() {
        let now = Format(2);
        assert_eq!(next(&readers(&[Some(3), Some(3), Some(3)]), now), Some(Format(3)));
        assert_eq!(next(&readers(&[Some(3), Some(2), Some(3)]), now), None, "one lacks support");
        assert_eq!(next(&readers(&[Some(3), None, Some(3)]), now), None, "one is down");
        assert_eq!(next(&readers(&[Some(3), Some(3)]), Format(3)), None, "already upgraded");
        assert_eq!(next(&readers(&[Some(2), Some(2)]), Format(3)), None, "never downgraded");
        assert_eq!(next(&readers(&[Some(5), Some(4)]), now), Some(Format(4)), "skips a format");
        assert_eq!(next(&readers(&[]), now), None);
    }
}
