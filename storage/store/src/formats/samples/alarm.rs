//! Samples of alarms.

use holdline_model::alarm::*;
use holdline_model::{Command, Millis};

fn note() -> OperatorNote {
    OperatorNote { by: "o".into(), at: Millis(6), comment: "c".into() }
}

fn silence() -> Silence {
    let matcher = AlarmMatcher { kind: Some("k".into()), subject: None };
    Silence { matcher, until: Millis(9), note: note() }
}

pub(crate) fn event() -> AlarmEvent {
    let key = AlarmKey { tenant: Some("t".into()), kind: "k".into(), subject: "s".into() };
    let alarm = Alarm {
        id: 3,
        finding: Finding {
            key,
            severity: Severity::Critical,
            cause: "c".into(),
            next_step: "n".into(),
        },
        began_at: Millis(5),
        ended_at: Some(Millis(7)),
        acknowledged: Some(note()),
        is_announced: true,
    };
    AlarmEvent { seq: 4, at: Millis(8), step: AlarmStep::Ended, alarm }
}

pub(crate) fn table() -> AlarmTable {
    let cursor = ReceiverCursor { delivered: 4, dropped: 1, added_after: 2, inherited: [3].into() };
    AlarmTable {
        revision: 1,
        last_alarm: 3,
        last_silence: 2,
        active: vec![event().alarm],
        silences: [(2, silence())].into(),
        open_alerts: [("k".into(), 1)].into(),
        platform: AlarmLog { last_event: 4, receivers: [("r".into(), cursor)].into() },
        customers: AlarmLog::default(),
    }
}

pub(super) fn commands() -> [(&'static str, Command); 5] {
    let at = Millis(5);
    let finding = event().alarm.finding;
    let end = vec![finding.key.clone()];
    let receivers = ["r".into()].into();
    let review = AlarmReview { revision: 1, at, begin: vec![finding], end, receivers };
    [
        ("review_alarms", AlarmCommand::Review(review)),
        ("acknowledge_alarm", AlarmCommand::Acknowledge { id: 3, note: note() }),
        ("silence_alarms", AlarmCommand::Silence(silence())),
        ("unsilence_alarms", AlarmCommand::Unsilence { id: 2, at }),
        (
            "alarms_delivered",
            AlarmCommand::Delivered {
                receiver: "r".into(),
                scope: AlarmScope::Customers,
                up_to: 4,
            },
        ),
    ]
    .map(|(name, command)| (name, Command::Alarm(Box::new(command))))
}
