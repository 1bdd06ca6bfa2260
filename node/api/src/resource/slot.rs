//! Slots and their owners.

use holdline_model::{OwnerSpan, SlotRecord};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::endpoint::declare;
use crate::enums;
use crate::page::PageView;
use crate::time::{self, Timestamp};

declare! {
    list_slots() -> PageView<SlotView>: GET "/v1/slots", VIEWER, AllTenants, Never;
}

/// A slot: a group of calls that one node owns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SlotView {
    /// The slot number.
    pub slot: u16,
    /// The node that owns the slot in normal operation.
    pub preferred_owner: u64,
    /// The current owner.
    pub owner: u64,
    /// Increases with every change of ownership.
    pub epoch: u64,
    /// The most recent owners, oldest first.
    pub history: Vec<OwnerView>,
}

/// One period of ownership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OwnerView {
    /// The owning node.
    pub node: u64,
    /// The slot's epoch during this period.
    pub epoch: u64,
    /// When the node became the slot's owner.
    pub since: Timestamp,
    /// Why the node became the owner.
    #[schema(value_type = enums::OwnerReason)]
    pub reason: String,
}

impl From<&SlotRecord> for SlotView {
    fn from(record: &SlotRecord) -> Self {
        Self {
            slot: record.slot.0,
            preferred_owner: record.preferred_owner.0,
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
