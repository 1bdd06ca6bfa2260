//! Samples of events, and of the records and commands of their streams.

use holdline_model::event::*;
use holdline_model::program::{CallEventKind, CallStatus, Origin};
use holdline_model::stream::*;
use holdline_model::{
    ClockReading, Command, EndReason, Epoch, Millis, Money, Side, SlotId, UtcOffset,
};

use super::call_id;

const ID: EventId = EventId { index: 4711, position: 3, number: 1 };

pub(crate) fn events() -> [Event; 7] {
    let price = Some(Money(7));
    let currency = "EUR".parse().ok();
    let cause = Some("canceled".into());
    let call = CallEvent {
        call: call_id(7, 1),
        child: Some(2),
        kind: CallEventKind::Completed,
        status: CallStatus::Completed,
        origin: Origin::Api,
        is_emergency: true,
        from: "+4930".into(),
        to: "alice".into(),
        metadata: [("k".into(), "v".into())].into(),
        side: Some(Side::Callee),
        party: Some("bob".into()),
        end: Some(CallEnd {
            duration_ms: 9,
            price,
            currency,
            sip_status: 200,
            end_reason: EndReason::Canceled,
            cause,
        }),
    };
    let contact = RegisteredContact { aor: super::aor(), contact: "sip:a@h".into() };
    let finding = super::alarm::event().alarm.finding;
    [
        EventBody::Call(call),
        EventBody::RegistrationAdded(contact.clone()),
        EventBody::RegistrationRemoved(contact, RemovalReason::Expired),
        EventBody::TrunkUp("t1".into()),
        EventBody::TrunkDown("t1".into()),
        EventBody::AlarmRaised(3, finding.clone()),
        EventBody::AlarmCleared(3, finding),
    ]
    .map(|body| Event { id: ID, at: Millis(5), tenant: Some("acme".into()), body })
}

pub(crate) fn records() -> (EventRing, StreamInterests, TakeoverCursor, PartyPrices) {
    let scope = Some("acme".into());
    (
        EventRing { scope: scope.clone(), first: 2, next: 9, complete_after: ID },
        StreamInterests { until: [(scope, Millis(5))].into(), utc_offset: UtcOffset(-3) },
        TakeoverCursor(Epoch(2), call_id(7, 1)),
        PartyPrices([("acme".into(), (Money(7), "EUR".parse().ok()))].into()),
    )
}

pub(super) fn commands() -> [(&'static str, Command); 3] {
    let at = Millis(5);
    let calls = vec![call_id(7, 1)];
    let batch = TakenOver { slot: SlotId(7), epoch: Epoch(2), at, calls };
    [
        ("listen", StreamCommand::Listen { scope: Some("acme".into()), until: at }),
        ("stream_tick", StreamCommand::Tick(ClockReading { now: at, offset: UtcOffset(-3) })),
        ("taken_over", StreamCommand::TakenOver(batch)),
    ]
    .map(|(name, command)| (name, Command::Stream(Box::new(command))))
}
