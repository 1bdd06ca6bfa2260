//! Tests of messages that two SIP elements could interpret differently. Each must be rejected or
//! parsed exactly as the grammar specifies.

use super::super::{HeaderName, ParseErrorKind as Kind};
use super::{parsed, rejected};

/// Returns a valid OPTIONS request with `extra` inserted before the last header field, and with
/// `body`.
fn with(extra: &str, body: &str) -> String {
    format!(
        "OPTIONS sip:a@b SIP/2.0\r\nVia: SIP/2.0/UDP a;branch=z9hG4bKx\r\nFrom: <sip:a@a>;tag=1\r\n\
         To: <sip:b@b>\r\nCall-ID: c1\r\nCSeq: 1 OPTIONS\r\n{extra}Accept: */*\r\n\r\n{body}"
    )
}

#[test]
fn rejects_duplicates_of_single_valued_headers() {
    for extra in [
        "Content-Length: 4\r\nContent-Length: 0\r\n",
        "Content-Length: 4\r\nContent-Length: 4\r\n",
        "Content-Length: 4\r\nl: 4\r\n",
        "Content-Length : 4\r\nCONTENT-LENGTH:\r\n 4\r\n",
        "Call-ID: c2\r\n",
        "i: c1\r\n",
        "From: <sip:x@x>;tag=2\r\n",
        "t: <sip:x@x>\r\n",
        "CSeq: 2 OPTIONS\r\n",
        "Max-Forwards: 70\r\nMax-Forwards: 70\r\n",
        "Content-Type: application/sdp\r\nc: text/plain\r\n",
        "Expires: 1\r\nExpires: 2\r\n",
        "RSeq: 1\r\nRSeq: 2\r\n",
        "RAck: 1 1 INVITE\r\nRAck: 1 1 INVITE\r\n",
    ] {
        assert_eq!(rejected(with(extra, "body")), Kind::RepeatedHeader, "{extra}");
    }
}

#[test]
fn content_length_determines_the_body() {
    assert_eq!(parsed(with("Content-Length: 2\r\n", "body")).body(), b"bo");
    assert_eq!(parsed(with("Content-Length : 0\r\n", "body")).body(), b"");
    assert_eq!(parsed(with("L:\r\n 4\r\n", "body")).body(), b"body");
    assert_eq!(parsed(with("", "body")).body(), b"body");
    assert_eq!(parsed(with("", "a\0b\r\n")).body(), b"a\0b\r\n");
    assert_eq!(rejected(with("Content-Length: 5\r\n", "body")), Kind::BodyTruncated);
    for value in ["4, 4", "4 4", "1\r\n 0", "-4", "+4", "0x4", "4;a", "", "4294967296", "\u{664}"] {
        let extra = format!("Content-Length: {value}\r\n");
        assert_eq!(rejected(with(&extra, "body")), Kind::BadContentLength, "{value}");
    }
}

#[test]
fn line_endings_must_be_consistent() {
    let valid = with("Content-Length: 4\r\n", "body");
    let lf_head = valid.replace("\r\n", "\n");
    assert_eq!(parsed(&lf_head).body(), b"body");
    assert_eq!(parsed(&lf_head).call_id(), "c1");
    // An element that recognizes only CRLF would treat the second line as part of the first value.
    assert_eq!(rejected(with("Subject: x\nContent-Length: 0\r\n", "body")), Kind::MixedLineEnds);
    assert_eq!(rejected(with("Subject: x\rContent-Length: 0\r\n", "body")), Kind::BareCr);
    assert_eq!(rejected(with("Subject: x\r\r\n", "body")), Kind::BareCr);
    assert_eq!(rejected(with("\n", "body")), Kind::MixedLineEnds);
    assert_eq!(rejected(with(" \r\n", "body")), Kind::BadFold);
    assert_eq!(rejected(with("\t\r\nContent-Length: 0\r\n", "body")), Kind::BadFold);
}

#[test]
fn a_fold_does_not_hide_a_header() {
    let message = parsed(with("Subject: x\r\n Content-Length: 0\r\n", "body"));
    assert_eq!(message.header(HeaderName::Subject), Some(&b"x   Content-Length: 0"[..]));
    assert_eq!((message.content_length(), message.body()), (None, &b"body"[..]));
}

#[test]
fn header_names_must_be_tokens() {
    for extra in
        ["Content Length: 4\r\n", ": 4\r\n", "Content-Length\r\n", "\"l: 4\r\n", "X\u{e9}: 4\r\n"]
    {
        assert_eq!(rejected(with(extra, "body")), Kind::BadHeaderName, "{extra:?}");
    }
}

#[test]
fn rejects_ambiguous_vias() {
    for extra in [
        "Via: SIP/2.0/UDP a;branch=1;branch=2\r\n",
        "Via: SIP/2.0/UDP a;branch=\"1\r\n",
        "Via: SIP/2.0/UDP a,\r\n",
        "Via:\r\n",
        "v: SIP/2.0/UDP a, SIP/3.0/UDP b\r\n",
    ] {
        assert_eq!(rejected(with(extra, "")), Kind::BadVia, "{extra}");
    }
}

#[test]
fn rejects_malformed_list_elements() {
    for extra in [
        "Route: <sip:a;lr\r\n",
        "Route: <sip:a;lr>,\r\n",
        "Record-Route: \"<sip:a;lr>\r\n",
        "Record-Route: \"J\u{f6}rg\" <sip:a;lr>, <sip:b;lr> <sip:c;lr>\r\n",
    ] {
        assert_eq!(rejected(with(extra, "")), Kind::BadRoute, "{extra}");
    }
    let latin_1 = with("Route: \"\u{1}\" <sip:a;lr>\r\n", "").into_bytes();
    let latin_1: Vec<u8> = latin_1.iter().map(|b| if *b == 1 { 0xf6 } else { *b }).collect();
    assert_eq!(rejected(latin_1), Kind::BadRoute);
    assert_eq!(rejected(with("Contact: <sip:a>, sip:b?x=y\r\n", "")), Kind::BadContact);
}

#[test]
fn rejects_a_message_without_a_mandatory_header() {
    let valid = with("", "");
    for name in ["Via", "From", "To", "Call-ID", "CSeq"] {
        let text = valid.replace(&format!("\r\n{name}: "), "\r\nX: ");
        assert_eq!(rejected(text), Kind::MissingHeader, "{name}");
    }
}

#[test]
fn rejects_invalid_cseq_max_forwards_and_call_id_values() {
    let valid = with("", "");
    for cseq in ["4294967296 OPTIONS", "-1 OPTIONS", "1", "OPTIONS", "1 OPTIONS x", ""] {
        let text = valid.replace("CSeq: 1 OPTIONS", &format!("CSeq: {cseq}"));
        assert_eq!(rejected(text), Kind::BadCSeq, "{cseq}");
    }
    assert_eq!(rejected(valid.replace("CSeq: 1 OPTIONS", "CSeq: 1 INVITE")), Kind::MethodMismatch);
    assert_eq!(rejected(valid.replace("CSeq: 1 OPTIONS", "CSeq: 1 options")), Kind::MethodMismatch);
    for hops in ["256", "-1", "", "4294967296", "7 0"] {
        assert_eq!(
            rejected(with(&format!("Max-Forwards: {hops}\r\n"), "")),
            Kind::BadMaxForwards,
            "{hops}"
        );
    }
    for call_id in ["", "a b", "a,b", "a\u{e9}"] {
        let text = valid.replace("Call-ID: c1", &format!("Call-ID: {call_id}"));
        assert_eq!(rejected(text), Kind::BadCallId, "{call_id}");
    }
}

#[test]
fn distinguishes_empty_keepalive_and_non_sip_datagrams() {
    assert_eq!(rejected(""), Kind::Empty);
    for keepalive in ["\r\n\r\n", "\r\n", "\n", "\r\n\r\n\r\n\r\n"] {
        assert_eq!(rejected(keepalive), Kind::KeepAlive);
    }
    for noise in ["\0\0\0\0", "jaK", "x\r\n\r\n", "GET / HTTP/1.1\r\n\r\n", " ", "\u{fffd}"] {
        assert_eq!(rejected(noise), Kind::NotSip, "{noise:?}");
    }
    assert_eq!(rejected("noise ".repeat(11_000)), Kind::TooLarge);
    assert_eq!(rejected("noise ".repeat(10_000)), Kind::NotSip);
    assert_eq!(parsed(format!("\r\n\n\r\n{}", with("", "x"))).body(), b"x");
}

#[test]
fn lists_are_bounded() {
    use super::super::limits::MAX_LIST_VALUES;
    let vias = |count: usize| ["SIP/2.0/UDP a"].repeat(count).join(",");
    let most = format!("v: {}\r\n", vias(MAX_LIST_VALUES - 1));
    assert_eq!(parsed(with(&most, "")).vias().len(), MAX_LIST_VALUES);
    let more = format!("v: {}\r\n", vias(MAX_LIST_VALUES));
    assert_eq!(rejected(with(&more, "")), Kind::TooManyValues);
}
