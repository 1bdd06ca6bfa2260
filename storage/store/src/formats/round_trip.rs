//! Every record, command and reply decodes to the value that was encoded. No test pins the bytes:
//! format 1 may change until the first tagged release.

use std::fmt::Debug;

use holdline_codec::{
    CodecError, FORMAT_VERSION, decode, decode_command, decode_prefix, encode, encode_command,
};
use holdline_model::limit::*;
use holdline_model::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::formats::samples::{self, *};

fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    assert_eq!(&decode::<T>(&encode(value).unwrap()).unwrap(), value);
}

#[test]
fn records_round_trip() {
    check(&node(2));
    check(&slot(7));
    check(&cluster());
    check(&disabled_trunks());
    check(&config_version());
    check(&Cdr { decision: Some(terms().decision), ..cdr(4711, 3) });
    check(&call(call_id(7, 0xfeed), Phase::Finished));
    check(&samples::access::token());
    check(&samples::access::audit_entry());
    check(&samples::access::audit_log());
    check(&samples::alarm::table());
    check(&samples::alarm::event());
    check(&user());
    check(&proposal::Horizon(7));
    check(&proposal::RememberedReply(Reply::At(7)));
    check(&cdr_retention());
    check(&RegistrarTotals { users: 3, bindings: 4 });
    let former = FormerContact { key: "k".to_owned(), contact: "sip:b@h".to_owned() };
    check(&LocationRecord { former: vec![former], ..location() });
}

#[test]
fn limit_records_round_trip() {
    limit_changes().iter().for_each(|(_, change)| check(change));
}

#[test]
fn commands_round_trip() {
    for (name, command) in commands() {
        let bytes = encode_command(&command).unwrap();
        assert_eq!(decode_command(&bytes).unwrap(), command, "{name}");
    }
}

#[test]
fn replies_round_trip() {
    check(&Reply::Done);
    check(&Reply::Ended(CdrId { index: 5, position: 6 }));
    check(&Reply::Count(7));
    check(&Reply::At(7));
    let permit = LimitPermit { marks: vec!["X-A: b".into()], hold_ms: 3, first: 1, late_ms: 9 };
    check(&Reply::Admitted(permit));
    let (class, shortage) = ("a".into(), LimitReason::Ceiling);
    let rejection = LimitRejection { class, shortage, status: 429, retry_after_ms: 8 };
    check(&Reply::Limited(rejection));
    let (granted, version) = (Tokens(4), 7);
    let grant = TokenGrant { granted, valid_ms: 5, retry_after_ms: 6, version };
    check(&Reply::Leased(grant));
    check(&Reply::Node(NodeId(4)));
    let call = call_id(7, 1);
    let (slot, proposed, current) = (SlotId(7), Epoch(1), Epoch(2));
    let stale = Rejection::StaleEpoch { slot, proposed, current, owner: NodeId(3) };
    let CdrRetention { floor, .. } = cdr_retention();
    let cursor = CdrId { index: 5, position: 6 };
    let gap = Rejection::StepGap { call, committed: Step(1), proposed: Step(3) };
    for rejection in [
        stale,
        Rejection::UnknownSlot { slot },
        Rejection::UnknownCall { call },
        gap,
        Rejection::WrongPhase { call, phase: Phase::Answered },
        Rejection::OutOfBounds { what: "x".to_owned() },
        Rejection::UnknownNode { node: NodeId(3) },
        Rejection::AlreadyFormed,
        Rejection::NotFormed,
        Rejection::UnknownUser,
        Rejection::UserExists,
        Rejection::OldCSeq { committed: 5, proposed: 4 },
        Rejection::TooManyBindings { limit: 3 },
        Rejection::RegistrarFull { what: "x".to_owned(), limit: 3 },
        Rejection::Limits(Box::new(LimitConfigError::UnknownClass { class: "a".into() })),
        Rejection::StaleIncarnation { node: NodeId(3) },
        Rejection::NodeUsed { node: NodeId(3), highest: NodeId(4) },
        Rejection::AddressTaken { rpc: addr(7), node: NodeId(3) },
        Rejection::NodeRemoved { node: NodeId(3) },
        Rejection::StillOwner { node: NodeId(3), slots: 5 },
        Rejection::CdrRetention { expected: 4, current: 5 },
        Rejection::CdrHeld { sink: "a".into(), cursor },
        Rejection::CursorGoesBack { sink: "a".into(), committed: cursor, proposed: floor },
        Rejection::CdrsPurged { floor },
        Rejection::ConfigVersion { proposed: 4, current: 5 },
    ] {
        check(&Reply::Rejected(rejection));
    }
}

#[test]
fn unknown_versions_and_trailing_bytes_are_rejected() {
    assert!(matches!(decode::<u64>(&[]), Err(CodecError::Empty)));
    let newer = decode::<u64>(&[2, 5]);
    assert!(matches!(newer, Err(CodecError::UnknownVersion { found: 2, known: 1 })));
    let trailing = [FORMAT_VERSION, 5, 0, 0];
    assert!(matches!(decode::<u64>(&trailing), Err(CodecError::Trailing { bytes: 2 })));
    assert_eq!(decode_prefix::<u64>(&trailing).unwrap(), 5);
}

#[test]
fn an_unknown_enum_variant_is_rejected() {
    assert!(matches!(decode::<Side>(&[FORMAT_VERSION, 2]), Err(CodecError::Malformed(_))));
}

#[test]
fn an_oversized_command_is_neither_encoded_nor_decoded() {
    let (_, command) = commands().swap_remove(0);
    let Command::Call(mut call) = command else {
        panic!("the first sample must be a call command")
    };
    let CallChange::Admit(admit) = &mut call.change else {
        panic!("the first sample must be an admission")
    };
    admit.from = "x".repeat(holdline_codec::MAX_COMMAND_BYTES);
    let command = Command::Call(call);
    assert!(matches!(encode_command(&command), Err(CodecError::TooLarge { .. })));
    let bytes = encode(&command).unwrap();
    assert!(matches!(decode_command(&bytes), Err(CodecError::TooLarge { .. })));
}
