//! Tests of error responses to malformed requests.

use bytes::Bytes;

use super::super::{Builder, Message, ParseError};
use super::samples::{SIPP_INVITE, SIPP_OK};

fn error(text: &str) -> ParseError {
    Message::parse(Bytes::copy_from_slice(text.as_bytes())).unwrap_err()
}

fn respond(text: &str) -> Option<String> {
    let builder = Builder::error_response(&error(text))?;
    let bytes = builder.with_source("198.51.100.1:7".parse().unwrap()).to_tag("hl0s").finish();
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[test]
fn the_reason_phrase_describes_the_error() {
    let text = SIPP_INVITE.replace("Call-ID: 1-4711@127.0.0.1\r\n", "");
    assert_eq!(
        respond(&text).unwrap(),
        "SIP/2.0 400 Missing Call-ID header\r\n\
         Via: SIP/2.0/UDP 127.0.0.1:5061;branch=z9hG4bK-4711-1-0;received=198.51.100.1\r\n\
         From: sipp <sip:sipp@127.0.0.1:5061>;tag=4711SIPpTag001\r\n\
         CSeq: 1 INVITE\r\n\
         To: service <sip:service@127.0.0.11:5060>;tag=hl0s\r\n\
         Content-Length: 0\r\n\r\n"
    );
}

#[test]
fn a_malformed_header_invalidates_a_response_only_if_it_is_essential() {
    let with = |more: &str| {
        let text = SIPP_OK.replacen("\r\n", &format!("\r\n{more}\r\n"), 1);
        Message::parse(Bytes::from(text))
    };
    for odd in [
        "Max-Forwards: 300",
        "Max-Forwards: x",
        "P-Broken Name: 1",
        "no colon\r\n folded on",
        "Contact: \"no partner <sip:x@h>",
        "Route: nonsense",
        "Expires: 1\r\nExpires: 2",
    ] {
        let message = with(odd).unwrap_or_else(|error| panic!("{odd}: {error}"));
        assert_eq!(message.status(), Some(200));
        assert!(message.headers().all(|header| !header.raw_name.contains(' ')));
    }
    for needed in ["Call-ID: other", "CSeq: 2 INVITE", "Via: nonsense", "Record-Route: nonsense"] {
        assert!(with(needed).is_err(), "{needed}");
    }
}

#[test]
fn the_status_code_depends_on_the_error() {
    for (text, start) in [
        (
            SIPP_INVITE.replace("SIP/2.0\r\nVia", "SIP/3.0\r\nVia"),
            "SIP/2.0 505 Version Not Supported\r\n",
        ),
        (
            SIPP_INVITE
                .replace("sip:service@127.0.0.11:5060 S", &format!("sip:{} S", "a".repeat(5000))),
            "SIP/2.0 414 Start line too long\r\n",
        ),
        (
            SIPP_INVITE.replace("Subject: ", &format!("Subject: {}", "a".repeat(9000))),
            "SIP/2.0 513 Header field too long\r\n",
        ),
        (
            SIPP_INVITE.replace("Length:   129", "Length: 130"),
            "SIP/2.0 400 Content-Length: larger than the datagram\r\n",
        ),
        (
            SIPP_INVITE.replace("To: service", "To: \"service"),
            "SIP/2.0 400 To: unbalanced double quote\r\n",
        ),
        (
            SIPP_INVITE.replace("Contact: ", "Contact: a, b <sip:x>, "),
            "SIP/2.0 400 Contact: the URI has no scheme, or nothing after it\r\n",
        ),
        (
            SIPP_INVITE.replace("CSeq: 1 INVITE", "CSeq: 1 ACK"),
            "SIP/2.0 400 CSeq: method does not match the request\r\n",
        ),
    ] {
        let response = respond(&text).unwrap();
        assert!(response.starts_with(start), "{response}");
        assert!(response.contains("\r\nCall-ID: 1-4711@127.0.0.1\r\n"), "{response}");
    }
}

#[test]
fn a_malformed_to_gets_no_tag() {
    let response = respond(&SIPP_INVITE.replace("To: service", "To: \"service")).unwrap();
    assert!(response.contains("\r\nTo: \"service <sip:service@127.0.0.11:5060>\r\n"), "{response}");
}

#[test]
fn acks_responses_and_non_sip_data_get_no_response() {
    let no_cseq = |text: &str| text.replace("CSeq: ", "X: ");
    assert!(respond(&no_cseq(SIPP_INVITE)).is_some());
    assert_eq!(respond(&no_cseq(&SIPP_INVITE.replace("INVITE", "ACK"))), None);
    assert_eq!(respond(&no_cseq(SIPP_OK)), None);
    assert_eq!(respond("\r\n\r\n"), None);
    assert_eq!(respond(""), None);
    assert_eq!(respond(&"INVITE ".repeat(9000)), None);
}

#[test]
fn an_error_response_never_copies_a_line_ending() {
    let text = SIPP_INVITE.replace("CSeq: 1 INVITE", "CSeq: 1 INVITE\rX: y\r\n folded");
    let response = respond(&text).unwrap();
    assert!(response.contains("\r\nCSeq: 1 INVITE X: y folded\r\n"), "{response}");
}
