//! A slot and its owners.

use holdline_model::{OwnerSpan, SlotRecord};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::time::{self, Timestamp};
use super::words;

/// A slot: who acts for its calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SlotView {
    /// Which slot.
    pub slot: u16,
    /// The node it belongs to when all is well.
    pub preferred_owner: u64,
    /// Who acts for it.
    pub owner: u64,
    /// Counts the owners.
    pub epoch: u64,
    /// The last owners, oldest first.
    pub history: Vec<OwnerView>,
}

/// An owner, from its first epoch on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OwnerView {
    /// Who.
    pub node: u64,
    /// In which epoch.
    pub epoch: u64,
    /// Since when.
    pub since: Timestamp,
    /// `formed`, `failure`, `drain`, `hand_back` or `restart`.
    #[schema(value_type = words::OwnerReason)]
    pub reason: String,
}

impl From<&SlotRecord> for SlotView {
    fn from(record: &SlotRecord) -> Self {
        Self {
            slot: record.slot.0,
            preferred_owner: record.home.0,
            owner: record.owner.0,
            epoch: record.epoch.0,
            history: record.history.iter().map(OwnerView::from).collect(),
        }
    }
}

impl From<&OwnerSpan> for OwnerView {
    fn from(span: &OwnerSpan) -> Self {
        Self {
            node: span.node.0,
            epoch: span.epoch.0,
            since: time::format(span.since),
            reason: span.reason.as_str().to_owned(),
        }
    }
}
