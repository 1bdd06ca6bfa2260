//! What the feed passes to a connector.

use holdline_api::CdrView;
use holdline_config::Destination;
use holdline_model::{CallId, Cdr, CdrId, Name, PlannedBatch};

/// One CDR in the format of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) id: CdrId,
    pub(super) call: CallId,
    pub(super) tenant: Name,
    /// A JSON object or a line of CSV, without a line ending.
    pub(super) text: String,
}

/// Consecutive CDRs that pass a sink's filter. There may be none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) bounds: PlannedBatch,
    pub(super) records: Vec<Record>,
    /// Whether the batch follows the cursor. A probe or a replay does not, and leaves it in place.
    pub(super) is_next: bool,
}

/// The right to write to a sink, as committed by the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    /// The cluster's random ID, which changes in a restore.
    pub(super) cluster_id: u64,
    pub(super) cluster_name: String,
    /// [`holdline_model::CdrCursor::fence`].
    pub(super) fence: u64,
    /// [`holdline_model::CdrCursor::epoch`].
    pub(super) epoch: u64,
    /// [`holdline_model::CdrCursor::position`].
    pub(super) position: CdrId,
}

impl Record {
    /// Formats a CDR with all its fields, as the API does for an administrator.
    #[must_use]
    pub(super) fn new(destination: &Destination, cdr: &Cdr) -> Self {
        let view = CdrView::from(cdr);
        let text = match destination {
            Destination::S3(sink) if sink.is_csv => view.csv(),
            _ => serde_json::to_string(&view).expect("all map keys are strings"),
        };
        Self { id: cdr.id, call: cdr.call, tenant: cdr.tenant.clone(), text }
    }

    /// Returns a key that no CDR of any other cluster has, because the ID of a call is random. Unlike
    /// the cluster's ID, it stays the same when a restored cluster delivers the CDR again.
    pub(super) fn key(&self) -> String {
        format!("{}-{}", self.id, self.call)
    }
}

impl Batch {
    pub(super) fn json_array(&self) -> String {
        let texts: Vec<_> = self.records.iter().map(|record| record.text.as_str()).collect();
        format!("[{}]", texts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use holdline_model::SlotId;

    use super::*;

    #[test]
    fn cdrs_of_two_clusters_at_the_same_log_position_have_different_keys() {
        let keys = [1, 2].map(|nonce| {
            let id = CdrId { index: 4711, position: 0 };
            let call = CallId { slot: SlotId(3), nonce };
            Record { id, call, tenant: "acme".into(), text: String::new() }.key()
        });
        assert_eq!(keys, ["4711.0-00030000000000000001", "4711.0-00030000000000000002"]);
    }
}
