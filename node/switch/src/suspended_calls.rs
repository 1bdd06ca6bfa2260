//! Hangs up this node's calls that a suspension requires to end.
//!
//! The requirement is replicated state, and every node looks after the slots that it owns. The calls
//! therefore end even if the node that took the request, or their owner, dies first.

use std::collections::BTreeSet;
use std::time::Duration;

use holdline_call::Input;
use holdline_model::{CallId, NodeId};
use holdline_storage::StateReader;
use tokio::sync::mpsc;

use crate::shard::ToShard;
use crate::shard_of::offer;

pub(crate) async fn run(me: NodeId, state: StateReader, shards: Vec<mpsc::Sender<ToShard>>) {
    let mut requested = BTreeSet::new();
    for round in (0..ROUNDS_PER_RETRY).cycle() {
        tokio::time::sleep(INTERVAL).await;
        // A shard without a lease drops the request, and a slot may have moved.
        if round == 0 {
            requested.clear();
        }
        let calls: Vec<CallId> =
            state.limits(|table| table.calls_to_end().collect()).unwrap_or_default();
        let is_due = |call: &CallId| {
            !requested.contains(call) && state.slot(call.slot).is_some_and(|slot| slot.owner == me)
        };
        for call in calls.into_iter().filter(is_due).take(CALLS_PER_ROUND).collect::<Vec<_>>() {
            if offer(&shards, call.slot, ToShard::Engine(Input::HangUp { call })) {
                requested.insert(call);
            }
        }
    }
}

const INTERVAL: Duration = Duration::from_millis(200);

/// Limits the BYEs to a rate that neither overloads the node nor floods a carrier.
const CALLS_PER_ROUND: usize = 100;

const ROUNDS_PER_RETRY: u8 = 10;
