//! Golden bytes. If one of these fails, the persisted format has changed: raise [`Format::NEWEST`], let
//! the type be written in the format that it needs, as `tables/locations.rs` does, and keep these bytes.

use std::fmt::Debug;

use holdline_codec::{
    CodecError, FORMAT_VERSION, decode, decode_command, decode_prefix, encode, encode_command,
};
use holdline_model::limit::*;
use holdline_model::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::formats::samples::*;
use crate::tables::{calls, locations};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, value: &T, golden: &str) {
    let bytes = encode(value).unwrap();
    assert_eq!(hex(&bytes), golden, "{name}");
    assert_eq!(&decode::<T>(&bytes).unwrap(), value, "{name}");
}

/// The pinned bytes of `name`, from the list next to this file.
fn golden(name: &str) -> &'static str {
    let lines = include_str!("golden.txt").lines();
    let found = lines.filter_map(|line| line.split_once(' ')).find(|(key, _)| *key == name);
    found.unwrap_or_else(|| panic!("{name} has no golden bytes")).1
}

#[test]
fn records_have_golden_bytes() {
    check("node", &node(2), golden("record/node"));
    check("slot", &slot(7), golden("record/slot"));
    check("cluster", &cluster(), golden("record/cluster"));
    check("disabled_trunks", &disabled_trunks(), golden("record/disabled_trunks"));
    check("config", &config_version(), golden("record/config"));
    check("cdr", &cdr(4711, 3), golden("record/cdr"));
    check("call", &call(call_id(7, 0xfeed), Phase::Finished), golden("record/call"));
    check("token", &super::samples::access::token(), golden("record/token"));
    check("audit_entry", &super::samples::access::audit_entry(), golden("record/audit_entry"));
    check("audit_log", &super::samples::access::audit_log(), golden("record/audit_log"));
    check("alarms", &super::samples::alarm::table(), golden("record/alarms"));
    check("alarm_event", &super::samples::alarm::event(), golden("record/alarm_event"));
    check("user", &user(), golden("record/user"));
    check("cdr_keeping", &cdr_keeping(), golden("record/cdr_keeping"));
    check("registrar", &RegistrarTotals { users: 3, bindings: 4 }, golden("record/registrar"));
}

/// Each format of a record, as it was first written.
#[test]
fn records_of_every_format_have_golden_bytes() {
    let check = |record: &LocationRecord, golden: &str| {
        let bytes = locations::encode(record).unwrap();
        assert_eq!(hex(&bytes), golden);
        assert_eq!(&locations::decode(b"key", &bytes).unwrap(), record);
    };
    check(&location(), golden("record/location"));
    let former = FormerContact { key: "k".to_owned(), contact: "sip:b@h".to_owned() };
    let moved = LocationRecord { former: vec![former], ..location() };
    check(&moved, golden("record/location_3"));
}

/// What each format has added to a call stands behind it, in the table and in the log. Without any of it a call is as in
/// the oldest format.
#[test]
fn additions_to_calls_have_golden_bytes() {
    let plain = call(call_id(7, 0xfeed), Phase::Finished);
    assert_eq!(hex(&calls::encode(&plain).unwrap()), golden("record/call"));
    assert_eq!(calls::decode(b"key", &calls::encode(&plain).unwrap()).unwrap(), plain);
    let seal = Some(token_key().seal(plain.call));
    let otherwise = Some(bytes::Bytes::from_static(b"302"));
    let added = [
        (
            Format::SEALED_CALLS,
            CallAdditions { seal, otherwise: None, terms: None, attempts: None },
            "2b581d47e4636f65f8d50eea31dd7898",
        ),
        (
            Format::CONTACTS_LEFT,
            CallAdditions { seal, otherwise: otherwise.clone(), terms: None, attempts: None },
            "012b581d47e4636f65f8d50eea31dd7898010333303200",
        ),
        (
            Format::CONTACTS_LEFT,
            CallAdditions { seal: None, otherwise, terms: None, attempts: None },
            "00010333303200",
        ),
        (
            Format::CALL_TERMS,
            CallAdditions { terms: Some(terms().into()), ..CallAdditions::default() },
            "00000107010172017000010174013c0001fb9301016201016102010a000301",
        ),
        (
            Format::FIGURES,
            CallAdditions { attempts: Some(attempts()), ..CallAdditions::default() },
            "00000001010161020103010401c8",
        ),
    ];
    for (format, additions, behind) in added {
        let golden = |name| format!("{:02x}{}{behind}", format.0, &golden(name)[2..]);
        let mut record = plain.clone();
        record.admission.additions = additions.clone();
        let bytes = calls::encode(&record).unwrap();
        assert_eq!(hex(&bytes), golden("record/call"));
        assert_eq!(calls::decode(b"key", &bytes).unwrap(), record);
        assert_eq!(decode_prefix::<CallId>(&bytes).unwrap(), record.call);
        let admit = commands().swap_remove(0).1.with_additions(additions);
        let bytes = encode_command(&admit).unwrap();
        assert_eq!(hex(&bytes), golden("command/admit"));
        assert_eq!(decode_command(&bytes).unwrap(), admit);
    }
}

fn attempts() -> holdline_model::TrunkAttempts {
    let (trunk, rang_ms, over_ms, status) = ("a".into(), Some(3), Some(4), Some(200));
    [holdline_model::TrunkAttempt { target: 1, trunk, sent_ms: 2, rang_ms, over_ms, status }].into()
}

#[test]
fn attempts_stand_behind_a_later_command_and_behind_the_cdr() {
    use holdline_codec::{decode_cdr, encode_cdr};
    let plain = commands().swap_remove(1).1;
    let additions = CallAdditions { attempts: Some(attempts()), ..CallAdditions::default() };
    let command = plain.clone().with_additions(additions);
    assert_ne!(command, plain);
    assert_eq!(decode_command(&encode_command(&command).unwrap()).unwrap(), command);
    let mut record = cdr(1, 0);
    let plain = hex(&encode_cdr(&record).unwrap());
    record.setup = Some(holdline_model::CallSetup { pop: "p".into(), attempts: attempts() });
    let bytes = encode_cdr(&record).unwrap();
    assert_eq!(hex(&bytes), format!("07{}00017001010161020103010401c8", &plain[2..]));
    assert_eq!(decode_cdr(&bytes).unwrap(), record);
}

fn terms() -> holdline_model::CallTerms {
    use holdline_model::{AliveCheck, CallTerms, Cause, RouteDecision, TrunkTerms, Trust};
    let seconds = std::time::Duration::from_secs;
    let alive = Some(AliveCheck { interval: seconds(10), failures: 3.try_into().unwrap() });
    CallTerms {
        decision: RouteDecision {
            version: 7,
            route: Some("r".into()),
            pop: "p".into(),
            received_from: None,
            received_to: Some("t".into()),
        },
        max_duration: Some(seconds(60)),
        refusal: Some(Cause { status: 403, text: "b".into() }),
        trunks: vec![TrunkTerms {
            name: "a".into(),
            trust: Trust::Inside,
            alive,
            follows_redirects: true,
        }],
    }
}

#[test]
fn what_decided_a_call_stands_behind_its_cdr() {
    use holdline_codec::{decode_cdr, encode, encode_cdr};
    let mut record = cdr(1, 0);
    let plain = encode(&record).unwrap();
    assert_eq!(encode_cdr(&record).unwrap(), plain);
    record.decision = Some(terms().decision);
    let bytes = encode_cdr(&record).unwrap();
    assert_eq!(hex(&bytes), format!("06{}07010172017000010174", &hex(&plain)[2..]));
    assert_eq!(decode_cdr(&bytes).unwrap(), record);
}

#[test]
fn limits_have_golden_bytes() {
    let pinned = include_str!("golden.txt").lines().filter(|line| line.starts_with("limit/"));
    let changes = limit_changes();
    assert_eq!(changes.len(), pinned.count());
    for (name, change) in &changes {
        check(name, change, golden(&format!("limit/{name}")));
    }
}

#[test]
fn commands_have_golden_bytes() {
    let pinned = include_str!("golden.txt").lines().filter(|line| line.starts_with("command/"));
    let commands = commands();
    assert_eq!(commands.len(), pinned.count());
    for (name, command) in &commands {
        check(name, command, golden(&format!("command/{name}")));
        assert_eq!(encode_command(command).unwrap(), encode(command).unwrap());
    }
}

/// A fieldless enum's values are numbered in the order in which they were first released.
fn check_ordinals<T: Serialize + DeserializeOwned + PartialEq + Debug>(values: &[T]) {
    for (value, ordinal) in values.iter().zip(0_u8..) {
        assert_eq!(encode(value).unwrap(), [FORMAT_VERSION, ordinal], "{value:?}");
    }
    let unknown = [FORMAT_VERSION, u8::try_from(values.len()).unwrap()];
    assert!(matches!(decode::<T>(&unknown), Err(CodecError::Malformed(_))));
}

#[test]
fn ordinals_are_pinned() {
    check_ordinals(&[Phase::Inviting, Phase::Answered, Phase::Confirmed, Phase::Finished]);
    check_ordinals(&Transport::ALL);
    check_ordinals(&[CancelCause::Caller, CancelCause::NoAnswer, CancelCause::Admin]);
    check_ordinals(&[Side::Caller, Side::Callee]);
    check_ordinals(&[SessionTimer::Pass, SessionTimer::Off, SessionTimer::Insert]);
    check_ordinals(&[
        HangupBy::Caller,
        HangupBy::Callee,
        HangupBy::Admin,
        HangupBy::Timer,
        HangupBy::Switch,
    ]);
    check_ordinals(&[
        Disposition::Answered,
        Disposition::NoAnswer,
        Disposition::Busy,
        Disposition::Failed,
        Disposition::Canceled,
    ]);
    check_ordinals(&[
        TransferReason::Formed,
        TransferReason::Failure,
        TransferReason::Drain,
        TransferReason::HandBack,
        TransferReason::Restart,
    ]);
    check_ordinals(&[NodeRole::Full, NodeRole::Witness]);
    check_ordinals(&[MemberStanding::Expected, MemberStanding::Admitted, MemberStanding::Removed]);
}

#[test]
fn replies_have_golden_bytes() {
    check("done", &Reply::Done, "0200");
    check("ended", &Reply::Ended(CdrId { index: 5, position: 6 }), "02010506");
    check("count", &Reply::Count(7), "020207");
    check("at", &Reply::At(7), "020407");
    let passage = Passage { marks: vec!["X-A: b".into()], hold_ms: 3, first: 1, late_ms: 9 };
    check("admitted", &Reply::Admitted(passage), "02050106582d413a2062030109");
    let (class, shortage) = ("a".into(), Shortage::Ceiling);
    let refusal = LimitRejection { class, shortage, status: 429, retry_after_ms: 8 };
    check("refused", &Reply::Refused(refusal), "0206016101fbad0108");
    let (granted, version) = (Tokens(4), 7);
    let grant = TokenGrant { granted, valid_ms: 5, retry_after_ms: 6, version };
    check("leased", &Reply::Leased(grant), "020704050607");
    check("node", &Reply::Node(NodeId(4)), "020804");
    let call = call_id(7, 1);
    let (slot, named, current) = (SlotId(7), Epoch(1), Epoch(2));
    let stale = Rejection::StaleEpoch { slot, named, current, owner: NodeId(3) };
    let CdrKeeping { floor, .. } = cdr_keeping();
    let cursor = CdrId { index: 5, position: 6 };
    let gap = Rejection::StepGap { call, committed: Step(1), named: Step(3) };
    for (rejection, golden) in [
        (stale, "02030007010203"),
        (Rejection::UnknownSlot { slot }, "02030107"),
        (Rejection::UnknownCall { call }, "0203020701"),
        (gap, "02030307010103"),
        (Rejection::WrongPhase { call, phase: Phase::Answered }, "020304070101"),
        (Rejection::OutOfBounds { what: "x".to_owned() }, "0203050178"),
        (Rejection::UnknownNode { node: NodeId(3) }, "02030603"),
        (Rejection::AlreadyFormed, "020307"),
        (Rejection::NotFormed, "020308"),
        (Rejection::UnknownUser, "020309"),
        (Rejection::UserExists, "02030a"),
        (Rejection::OldCSeq { committed: 5, named: 4 }, "02030b0504"),
        (Rejection::TooManyBindings { limit: 3 }, "02030c03"),
        (Rejection::RegistrarFull { what: "x".to_owned(), limit: 3 }, "02030d017803"),
        (
            Rejection::Limits(Box::new(LimitFault::UnknownClass { class: "a".into() })),
            "02030f140161",
        ),
        (Rejection::StaleIncarnation { node: NodeId(3) }, "02031003"),
        (Rejection::NodeUsed { node: NodeId(3), highest: NodeId(4) }, "0203110304"),
        (Rejection::AddressTaken { rpc: addr(7), node: NodeId(3) }, "02031200c00002010703"),
        (Rejection::NodeRemoved { node: NodeId(3) }, "02031303"),
        (Rejection::StillOwner { node: NodeId(3), slots: 5 }, "0203140305"),
        (Rejection::CdrRetention { expected: 4, current: 5 }, "0203150405"),
        (Rejection::CdrHeld { sink: "a".into(), cursor }, "02031601610506"),
        (
            Rejection::CursorGoesBack { sink: "a".into(), committed: cursor, named: floor },
            "020317016105060102",
        ),
        (Rejection::CdrsPurged { floor }, "0203180102"),
        (Rejection::ConfigVersion { named: 4, current: 5 }, "0203190405"),
    ] {
        check("rejected", &Reply::Rejected(rejection), golden);
    }
}

#[test]
fn other_versions_and_trailing_bytes_are_refused() {
    assert!(matches!(decode::<u64>(&[]), Err(CodecError::Empty)));
    let other = decode::<u64>(&[1, 5]);
    assert!(matches!(other, Err(CodecError::UnknownVersion { found: 1, known: 2 })));
    assert!(matches!(decode::<u64>(&[2, 5, 0, 0]), Err(CodecError::Trailing { bytes: 2 })));
    assert_eq!(decode_prefix::<u64>(&[2, 5, 0, 0]).unwrap(), 5);
}

#[test]
fn a_command_beyond_the_limit_is_refused_on_both_sides() {
    let (_, command) = commands().swap_remove(0);
    let Command::Call(mut call) = command else { panic!("the first command is of a call") };
    let CallChange::Admit(admit) = &mut call.change else { panic!("it is an admission") };
    admit.from = "x".repeat(holdline_codec::MAX_COMMAND_BYTES);
    let command = Command::Call(call);
    assert!(matches!(encode_command(&command), Err(CodecError::TooLarge { .. })));
    let bytes = encode(&command).unwrap();
    assert!(matches!(decode_command(&bytes), Err(CodecError::TooLarge { .. })));
}
