//! The records with which a test cluster starts.

use holdline_model::{
    Aor, Binding, CallId, Cdr, CdrId, Disposition, EndReason, Epoch, Flow, Ha1, HangupBy,
    LocationRecord, Millis, Name, NodeId, OwnerSpan, Relocation, SlotId, TransferReason,
    TrunkAttempt, UserRecord, UtcOffset,
};
use holdline_server::Clock;

/// 2026-11-23T00:00:00Z.
pub const START: Millis = Millis(1_795_392_000_000);
pub const MINUTE_MS: u64 = 60_000;
pub const DAY_MS: u64 = 86_400_000;

/// Returns the date `ms` ago.
pub fn ago(ms: u64) -> Millis {
    Millis(Clock::start().utc().0 - ms)
}

/// Returns CDR `1.n`, for a call that started n minutes after [`START`]. Retention measures ages on
/// the cluster clock, by which [`START`] is always 40 days ago.
pub fn cdr(n: u32) -> Cdr {
    let utc_offset = UtcOffset::between(ago(40 * DAY_MS), START);
    Cdr { utc_offset, ..cdr_at(n, START.plus_ms(MINUTE_MS * u64::from(n))) }
}

/// Returns CDR `1.n`, for a call that lasted a minute. Call 1 was not answered, and call 2 belongs
/// to acme.
pub fn cdr_at(n: u32, started_at: Millis) -> Cdr {
    let answered = n != 1;
    let cause = match answered {
        true => EndReason::CalleeHangup.cause(200),
        false => EndReason::Busy.cause_with(486, "Busy Here"),
    };
    let status = cause.status;
    let owner = |node, epoch, reason| OwnerSpan {
        node: NodeId(node),
        epoch: Epoch(epoch),
        since: started_at,
        reason,
    };
    Cdr {
        id: CdrId { index: 1, position: n },
        call: CallId { slot: SlotId(1), nonce: 0xabc0 + u64::from(n) },
        tenant: Name::from(if n == 2 { "acme" } else { "default" }),
        trunk_in: Name::from("office"),
        trunk_out: Some(Name::from("carrier-a")),
        from: "sip:alice@office.example".to_owned(),
        to: format!("sip:4969{n}@127.0.0.11"),
        caller_call_id: format!("call-{n}@office"),
        callee_call_id: "hl…c".to_owned(),
        details: holdline_model::CdrDetails::default(),
        rating: holdline_model::Rating::default(),
        started_at,
        admitted_at: started_at.plus_ms(2),
        answered_at: answered.then(|| started_at.plus_ms(2500)),
        ended_at: started_at.plus_ms(MINUTE_MS),
        duration_ms: if answered { 57_500 } else { 0 },
        disposition: if answered { Disposition::Answered } else { Disposition::Busy },
        cause,
        hangup_by: HangupBy::Callee,
        owners: vec![
            owner(2, 1, TransferReason::Formed),
            owner(3, 2, TransferReason::Failure),
            owner(2, 3, TransferReason::Failback),
        ],
        takeovers: 2,
        relocation: if n == 2 { Relocation::Rejected } else { Relocation::None },
        pop: Name::from("fra"),
        decision: None,
        attempts: [TrunkAttempt {
            target: 0,
            trunk: Name::from("carrier-a"),
            sent_ms: 0,
            rang_ms: None,
            over_ms: None,
            status: Some(status),
            end_reason: (!answered).then_some(EndReason::Busy),
        }]
        .into(),
        utc_offset: UtcOffset(0),
    }
}

/// Returns the user alice@example.com of acme, who is registered from 127.0.0.8 and 127.0.0.9.
pub(crate) fn alice() -> (UserRecord, LocationRecord) {
    let aor = Aor::new("alice", "example.com").unwrap();
    let at = ago(0);
    let binding = |host: u8| Binding {
        key: format!("sip:alice@127.0.0.{host}"),
        contact: format!("sip:alice@127.0.0.{host}"),
        q: 1000,
        path: vec!["<sip:p;lr>".to_owned()],
        instance: None,
        reg_id: None,
        push: None,
        call_id: "r".to_owned(),
        cseq: 1,
        flow: Flow::udp(([127, 0, 0, 11], 5060).into(), ([127, 0, 0, host], 5060).into()),
        at,
        granted_s: 3_600,
        until: at.plus_ms(60 * MINUTE_MS),
    };
    let ha1 = Ha1 { md5: [1; 16], sha256: [2; 32] };
    let tenant = Name::from("acme");
    let bindings = [8, 9].map(binding).into();
    (
        UserRecord {
            aor: aor.clone(),
            tenant,
            ha1,
            login_ha1: Vec::new(),
            max_bindings: Some(3),
            changed_at: at,
        },
        LocationRecord { aor, bindings, requests: Vec::new(), former: Vec::new() },
    )
}
