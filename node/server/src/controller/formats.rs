//! The cluster's format: raised by the leader when every member reads a newer one, and followed by the
//! data folder of each node.
//!
//! Who reads what is told by gossip, by each run of a node; what a run before has said does not count.
//!
//! Invariant: a format is proposed only when all members, learners too, are alive and read it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdline_cluster::gossip::ClusterView;
use holdline_model::{Command, Format, NodeId, SetFormat};
use holdline_raft::Member;
use holdline_storage::{DataDir, StateReader};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::leader::LeaderLoop;
use crate::protect::Protection;

/// What each member reads, as far as is known of its present run.
pub(crate) fn readers(
    members: &BTreeMap<NodeId, Member>,
    state: &StateReader,
    view: &ClusterView,
) -> BTreeMap<NodeId, Option<Format>> {
    let read = |node: &NodeId| {
        let run = state.node(*node)?.incarnation;
        let status = &view.live.get(node)?.status;
        (status.incarnation == run).then_some(status.reads)
    };
    members.keys().map(|node| (*node, read(node))).collect()
}

/// The newest format that all of them read, if it is newer than the present one.
fn next(readers: &BTreeMap<NodeId, Option<Format>>, now: Format) -> Option<Format> {
    let common = readers.values().copied().min().flatten()?;
    (common > now).then_some(common)
}

impl LeaderLoop {
    /// Raises the format if all members read a newer one.
    pub(crate) async fn upgrade_format(&self) {
        let members = self.raft.status().members;
        let readers = readers(&members, &self.state, &self.view.borrow());
        let now = self.state.format();
        if let Some(format) = next(&readers, now) {
            info!(
                event = "format.upgraded", %now, %format,
                "all members read a newer format: the cluster goes on in that"
            );
            let set = SetFormat { format, at: self.clock.now() };
            self.propose(Command::SetFormat(set), "raise the format").await;
        }
    }
}

/// Lets the data folder say which format the state has, and the dispatcher know the key of tokens, until `stop`
/// is cancelled. A format that this program does not know ends the node by `failed`.
pub(crate) async fn follow(
    state: StateReader,
    data_dir: Arc<DataDir>,
    protection: Arc<Protection>,
    failed: mpsc::Sender<String>,
    stop: CancellationToken,
) {
    let mut has_warned = false;
    loop {
        let format = state.format();
        if let Some(key) = state.identifier_key() {
            protection.identifier_key.get_or_init(|| key);
        }
        holdline_metrics::format_version().set(f64::from(format.0));
        if format > Format::newest() {
            let newest = Format::newest();
            let why = format!(
                "the cluster has format {format}, and this program reads up to {newest}: start a newer program"
            );
            error!(
                event = "format.unsupported", %format, %why,
                "this node cannot go on in the cluster's format"
            );
            // Full if something else has failed before.
            let _stopping = failed.try_send(why);
            return;
        }
        has_warned = !record(&data_dir, format, has_warned);
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Lets the data folder say it; if it cannot now (a full disk), the node goes on and tries again. Each value says its
/// own format, so an older program that opens the folder meanwhile refuses what it does not know.
fn record(data_dir: &DataDir, format: Format, has_warned: bool) -> bool {
    if format <= data_dir.format() {
        return true;
    }
    match data_dir.upgrade_format(format) {
        Ok(()) => {
            info!(
                event = "format.recorded", %format,
                "the data folder has a newer format: older programs refuse it from now on"
            );
            true
        }
        Err(error) => {
            if !has_warned {
                warn!(
                    event = "format.write_failed", %format, %error,
                    "the data folder does not say its new format yet; trying again"
                );
            }
            false
        }
    }
}

/// How often it is looked.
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
    fn a_format_that_cannot_be_noted_now_is_noted_later() {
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
    fn the_format_is_raised_when_every_member_reads_the_newer_one() {
        let now = Format(2);
        assert_eq!(next(&readers(&[Some(3), Some(3), Some(3)]), now), Some(Format(3)));
        assert_eq!(next(&readers(&[Some(3), Some(2), Some(3)]), now), None, "one reads it not");
        assert_eq!(next(&readers(&[Some(3), None, Some(3)]), now), None, "one is not there");
        assert_eq!(next(&readers(&[Some(3), Some(3)]), Format(3)), None, "it has it already");
        assert_eq!(next(&readers(&[Some(2), Some(2)]), Format(3)), None, "it is never lowered");
        assert_eq!(next(&readers(&[Some(5), Some(4)]), now), Some(Format(4)), "over one at once");
        assert_eq!(next(&readers(&[]), now), None);
    }
}
