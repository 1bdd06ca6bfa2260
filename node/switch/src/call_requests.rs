//! The replies to what the API asks of the shard that owns a call, while they wait for a commit.
//!
//! Invariant: a call or an order is acknowledged only after its commit. A dropped reply means that
//! the outcome is unknown, and the request may be repeated.

use std::collections::HashMap;
use std::net::SocketAddr;

use holdline_cluster::ownership::SlotTable;
use holdline_model::access::Sha256Hash;
use holdline_model::program::CallError;
use holdline_model::{CallId, Millis, NodeId, SlotId};
use holdline_runtime::switch_handle::CallReply;

/// The replies that wait for a commit, by call and order. An admission has no order.
#[derive(Debug, Default)]
pub(crate) struct PendingReplies(HashMap<(CallId, Option<u64>), Pending>);

#[derive(Debug)]
struct Pending {
    since: Millis,
    /// The idempotency key of an admission.
    key: Option<Sha256Hash>,
    replies: Vec<CallReply>,
}

impl PendingReplies {
    /// Returns whether another request may wait.
    pub(crate) fn has_capacity(&mut self, now: Millis) -> bool {
        self.0.retain(|_, pending| now.since(pending.since) < MAX_AGE_MS);
        self.0.len() < MAX_PENDING
    }

    /// Returns whether the admission of a call with this idempotency key is undecided.
    pub(crate) fn is_placing(&self, key: &Sha256Hash) -> bool {
        self.0.values().any(|pending| pending.key.as_ref() == Some(key))
    }

    pub(crate) fn wait(
        &mut self,
        now: Millis,
        call: CallId,
        order: Option<u64>,
        key: Option<Sha256Hash>,
        reply: CallReply,
    ) {
        let pending =
            self.0.entry((call, order)).or_insert(Pending { since: now, key, replies: Vec::new() });
        pending.replies.retain(|reply| !reply.is_closed());
        pending.replies.push(reply);
    }

    pub(crate) fn decided(
        &mut self,
        call: CallId,
        order: Option<u64>,
        result: &Result<(), CallError>,
    ) {
        for reply in self.0.remove(&(call, order)).into_iter().flat_map(|pending| pending.replies) {
            _ = reply.send(result.clone().map(|()| call));
        }
    }

    /// Drops the replies for a slot, so that their requests go to its new owner.
    pub(crate) fn lost(&mut self, slot: SlotId) {
        self.0.retain(|(call, _), _| call.slot != slot);
    }
}

/// Returns the address from which `me` places a call in `slot`. It prefers one that moves together
/// with the slot.
pub(crate) fn local_address(table: &SlotTable, me: NodeId, slot: SlotId) -> Option<SocketAddr> {
    let home = table.ownership(slot)?.preferred_owner;
    let usable =
        table.addresses_of(me).into_iter().filter(|address| !table.rejects_new_calls(*address));
    usable.min_by_key(|address| {
        let preferred_owner = table.preferred_owner_of(*address);
        (preferred_owner != Some(home), preferred_owner != Some(me))
    })
}

/// The maximum number of undecided admissions and orders per shard. Further requests are repeated
/// by their sender.
const MAX_PENDING: usize = 1_024;

/// A request that the engine has not decided in this time is forgotten.
const MAX_AGE_MS: u64 = 600_000;

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    const CALL: CallId = CallId { slot: SlotId(1), nonce: 7 };

    #[test]
    fn every_copy_of_a_request_gets_its_outcome() {
        let mut pending = PendingReplies::default();
        let [mut first, mut again, mut order] = [None, None, Some(3)].map(|order| {
            let (reply, outcome) = oneshot::channel();
            pending.wait(Millis(0), CALL, order, order.is_none().then_some([1; 32]), reply);
            outcome
        });
        assert!(pending.is_placing(&[1; 32]) && !pending.is_placing(&[2; 32]));
        pending.decided(CALL, None, &Ok(()));
        assert_eq!([first.try_recv(), again.try_recv()], [Ok(Ok(CALL)), Ok(Ok(CALL))]);
        assert!(!pending.is_placing(&[1; 32]));
        assert_eq!(order.try_recv(), Err(TryRecvError::Empty));
        pending.lost(CALL.slot);
        assert_eq!(order.try_recv(), Err(TryRecvError::Closed));
    }

    #[test]
    fn the_table_is_bounded_and_its_entries_expire() {
        let mut pending = PendingReplies::default();
        for order in 0..MAX_PENDING as u64 {
            assert!(pending.has_capacity(Millis(0)));
            pending.wait(Millis(0), CALL, Some(order), None, oneshot::channel().0);
        }
        assert!(!pending.has_capacity(Millis(1)));
        assert!(pending.has_capacity(Millis(MAX_AGE_MS)));
    }
}
