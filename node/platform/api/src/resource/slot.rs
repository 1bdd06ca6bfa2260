//! Slots and their owners.

use holdline_derive::{View, endpoints};
use holdline_model::{OwnerSpan, SlotRecord, TransferReason};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::operation::status;
use crate::page::PageView;
use crate::time::{self, Timestamp};

endpoints! {
    handler: SlotApi,
    tag: "cluster",

    /// List slots and their owners
    fn list_slots() -> PageView<SlotView> {
        route: GET "/v1/slots",
        roles: VIEWER,
        audit: Never,
        consistency: Local,
        responses: [status(200, "All slots, on one page")],
    }
}

/// A slot: a group of calls that one node owns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SlotView {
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
pub struct OwnerView {
    /// The owning node.
    #[view(tenant)]
    pub node: u64,
    /// The slot's epoch during this period.
    #[view(tenant)]
    pub epoch: u64,
    /// When the node became the slot's owner.
    #[view(tenant)]
    pub since: Timestamp,
    /// Why the node became the owner.
    #[view(tenant)]
    pub reason: OwnerReason,
}

/// Why a slot went to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, View)]
#[serde(rename_all = "snake_case")]
#[view(from = TransferReason)]
pub enum OwnerReason {
    Formed,
    Failure,
    Drain,
    Failback,
    Restart,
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
            reason: span.reason.into(),
        }
    }
}
