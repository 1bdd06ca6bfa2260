//! Samples of the record and the commands for requests outside a call.

use holdline_model::*;

use super::{aor, call, call_id};

pub(crate) fn record(id: CallId) -> StandaloneRecord {
    let dialog =
        WatchedDialog { state: WatchedState::Confirmed, call: call_id(3, 4), party: Some(2) };
    let watch = Some(Watch { user: aor(), sent: 9, dialogs: vec![dialog], is_delivered: true });
    let state = SubscriptionState::Ended(SubscriptionEnd::TimedOut);
    let subscription = Some(Subscription { event: "dialog;id=1".to_owned(), state, watch });
    StandaloneRecord { call: call(id, Phase::Inviting), subscription, expires: Millis(6) }
}

pub(super) fn commands() -> [(&'static str, Command); 3] {
    let id = call_id(7, 0xbeef);
    let bounds = SubscriptionBounds { per_user: 2, per_tenant: 3 };
    [
        ("create_standalone", StandaloneChange::Create(record(id), bounds)),
        ("update_standalone", StandaloneChange::Update(record(id))),
        ("remove_standalone", StandaloneChange::Remove),
    ]
    .map(|(name, change)| {
        (name, Command::Standalone(Box::new(StandaloneCommand { id, epoch: Epoch(5), change })))
    })
}
