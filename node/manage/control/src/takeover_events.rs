//! Proposes the `call.taken_over` events for the slots that this node gains.
//!
//! The entry that moves a slot does not produce them, because it would have to read every call of
//! the slot while they all wait for their new owner.

use std::collections::BTreeMap;
use std::time::Duration;

use holdline_model::delivery::WebhookTable;
use holdline_model::event::EventType;
use holdline_model::program::CallEventKind;
use holdline_model::stream::{StreamCommand, StreamInterests, TakenOver};
use holdline_model::{CallId, Command, NodeId, SlotId, SlotRecord};
use holdline_raft::{Action, RaftHandle};
use holdline_runtime::clock::Clock;
use holdline_storage::{StateError, StateReader};
use tokio_util::task::TaskTracker;

pub(crate) async fn run(me: NodeId, raft: RaftHandle, clock: Clock, tasks: TaskTracker) {
    let mut applied = raft.subscribe();
    let mut reported = BTreeMap::new();
    loop {
        let mut is_done = true;
        for slot in raft.state().slots() {
            let is_recent = |since| clock.now() - since < MAX_AGE;
            if slot.owner != me
                || reported.get(&slot.slot) == Some(&slot.epoch)
                || !slot.history.last().is_some_and(|span| is_recent(span.since))
            {
                continue;
            }
            match report(&slot, &raft, &clock, &tasks).await {
                Some(()) => drop(reported.insert(slot.slot, slot.epoch)),
                None => is_done = false,
            }
        }
        if is_done {
            applied
                .changed(|action| matches!(action, Action::SlotMoved { to, .. } if to == me))
                .await;
        }
        tokio::time::sleep(DELAY).await;
    }
}

/// Returns `None` if it must be repeated. Apply skips the calls that it has reported already.
async fn report(
    &SlotRecord { slot, epoch, .. }: &SlotRecord,
    raft: &RaftHandle,
    clock: &Clock,
    tasks: &TaskTracker,
) -> Option<()> {
    let state = raft.state();
    let calls = holdline_raft::offload(tasks, move || wanted(&state, slot)).await.ok()?.ok()?;
    for calls in calls.chunks(TakenOver::MAX_CALLS) {
        let batch = TakenOver { slot, epoch, at: clock.now(), calls: calls.to_vec() };
        raft.propose(&Command::Stream(Box::new(StreamCommand::TakenOver(batch)))).await.ok()?;
    }
    Some(())
}

/// Returns the active calls of a slot whose event a stream, webhook or status callback may want.
fn wanted(state: &StateReader, slot: SlotId) -> Result<Vec<CallId>, StateError> {
    let kind = EventType::Call(CallEventKind::TakenOver);
    let webhooks = state.keyed::<WebhookTable>(&[])?.unwrap_or_default().filters;
    let are_all_wanted = webhooks.iter().any(|webhook| webhook.events.contains(&kind))
        || state
            .keyed::<StreamInterests>(&[])?
            .is_some_and(|interests| !interests.until.is_empty());
    let before =
        slot.0.checked_sub(1).map(|previous| CallId { slot: SlotId(previous), nonce: u64::MAX });
    state.limits(|table| {
        let calls = table.calls_after(before).take_while(|(id, _)| id.slot == slot);
        calls.filter(|(_, call)| are_all_wanted || call.has_callback).map(|(id, _)| *id).collect()
    })
}

/// Lets the takeover itself go first, and spaces the retries.
const DELAY: Duration = Duration::from_millis(100);

/// An older takeover is not reported, for example by a node that has just restarted.
const MAX_AGE: Duration = Duration::from_secs(60);
