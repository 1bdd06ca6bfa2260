//! What the outbox hands to a connector.

use holdline_api::CdrView;
use holdline_config::Destination;
use holdline_model::{Cdr, CdrId, PlannedBatch};

/// One CDR in the format of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub id: CdrId,
    /// A JSON object or a line of CSV, without a line ending.
    pub text: String,
}

/// Consecutive CDRs that pass a sink's filter. There may be none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub bounds: PlannedBatch,
    pub records: Vec<Record>,
}

/// The right to write to a sink, as committed by the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The cluster's random ID, which changes in a restore.
    pub cluster_id: u64,
    pub cluster_name: String,
    /// [`holdline_model::CdrCursor::fence`].
    pub fence: u64,
    /// [`holdline_model::CdrCursor::epoch`].
    pub epoch: u64,
    /// [`holdline_model::CdrCursor::position`].
    pub position: CdrId,
}

impl Record {
    /// Formats a CDR with all its fields, as the API does for an administrator.
    #[must_use]
    pub fn new(destination: &Destination, cdr: &Cdr) -> Self {
        let view = CdrView::from(cdr);
        let text = match destination {
            Destination::S3(sink) if sink.is_csv => view.csv(),
            _ => serde_json::to_string(&view).expect("all map keys are strings"),
        };
        Self { id: cdr.id, text }
    }
}

impl Batch {
    pub(crate) fn json_array(&self) -> String {
        let texts: Vec<_> = self.records.iter().map(|record| record.text.as_str()).collect();
        format!("[{}]", texts.join(","))
    }
}
