//! Every record, command and reply decodes to the value that was encoded. The bytes are pinned
//! by `tables/tests/golden.rs`.

use std::assert_matches;
use std::fmt::Debug;

use holdline_codec::{
    CodecError, FORMAT_VERSION, decode, decode_command, decode_prefix, encode, encode_command,
};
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
    check(&samples::access::call_key());
    check(&samples::access::auth_token());
    check(&samples::access::audit_entry());
    check(&samples::access::audit_log());
    check(&samples::access::audit_position());
    check(&samples::alarm::table());
    check(&samples::alarm::event());
    check(&samples::alarm::event().alarm);
    check(&samples::delivery::records());
    check(&samples::media::state());
    check(&samples::recording::manifest());
    check(&samples::stream::events());
    check(&samples::stream::records());
    check(&samples::tenant::records());
    check(&user());
    check(&proposal::Horizon(7));
    check(&proposal::RememberedReply(Reply::At(7)));
    check(&cdr_retention());
    check(&RegistrarTotals { users: 3, bindings: 4 });
    let former = FormerContact { key: "k".to_owned(), contact: "sip:b@h".to_owned() };
    check(&LocationRecord { former: vec![former], ..location() });
}

#[test]
fn header_fields_that_consecutive_targets_share_are_stored_once() {
    let identity = format!("Identity: {}", "x".repeat(500));
    let with = |fields: &[&str]| Target {
        fields: fields.iter().map(|field| (*field).to_owned()).collect(),
        ..target()
    };
    let signed = with(&[&identity]);
    let plain = with(&[]);
    let other = with(&["X-A: b"]);
    let record = |targets| CallRecord { targets, ..call(call_id(7, 0xfeed), Phase::Inviting) };
    check(&record([&signed, &signed, &plain, &plain, &other, &signed].map(Target::clone).into()));

    let [encoded, unsigned] =
        [signed, plain].map(|element| encode(&record(vec![element; 8])).unwrap());
    assert!(encoded.len() - unsigned.len() < 2 * identity.len());
    let mut targets = decode::<CallRecord>(&encoded).unwrap().targets;
    assert_eq!(targets[0].fields.as_ptr(), targets[7].fields.as_ptr(), "they share memory too");
    targets[0].fields.clear();
    assert_eq!(*targets[7].fields, [identity]);
}

#[test]
fn limit_records_round_trip() {
    limit_changes().iter().for_each(|(_, change)| check(change));
}

#[test]
fn commands_round_trip() {
    for (name, command) in commands() {
        let bytes = encode_command(&command).unwrap();
        assert_eq!(decode_command::<Command>(&bytes).unwrap(), command, "{name}");
    }
}

#[test]
fn replies_round_trip() {
    replies().iter().for_each(check);
}

#[test]
fn unknown_versions_and_trailing_bytes_are_rejected() {
    assert_matches!(decode::<u64>(&[]), Err(CodecError::Empty));
    let newer = decode::<u64>(&[2, 5]);
    assert_matches!(newer, Err(CodecError::UnknownVersion { found: 2, known: 1 }));
    let trailing = [FORMAT_VERSION, 5, 0, 0];
    assert_matches!(decode::<u64>(&trailing), Err(CodecError::Trailing { bytes: 2 }));
    assert_eq!(decode_prefix::<u64>(&trailing).unwrap(), 5);
}

#[test]
fn an_unknown_enum_variant_is_rejected() {
    assert_matches!(decode::<Side>(&[FORMAT_VERSION, 2]), Err(CodecError::Malformed(_)));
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
    assert_matches!(encode_command(&command), Err(CodecError::TooLarge { .. }));
    let bytes = encode(&command).unwrap();
    assert_matches!(decode_command::<Command>(&bytes), Err(CodecError::TooLarge { .. }));
}
