//! Unusual or noncompliant behavior of other SIP stacks that must not break a call.

use holdline_model::Disposition;
use holdline_sip::message::Message;

use super::driver::*;

/// Runs a complete call through target 0, editing the caller's requests and the callee's responses
/// with the given functions.
fn call(
    edit_request: impl Fn(String) -> String,
    edit_response: impl Fn(String) -> String,
) -> Result<(), String> {
    let mut world = World::new();
    let step = |world: &mut World, wanted: &str| {
        let sent = world.sent();
        let found = sent.iter().find(|sent| sent.summary() == wanted).map(|sent| sent.message());
        found.ok_or_else(|| {
            format!(
                "{:?} does not contain {wanted}",
                sent.iter().map(Sent::summary).collect::<Vec<_>>()
            )
        })
    };
    let parsed = |text: String| {
        Message::parse(text.clone().into()).map(|_| text).map_err(|error| error.to_string())
    };
    world.receive(caller(), parsed(edit_request(invite("1")))?);
    let out = step(&mut world, "INVITE > target0")?;
    for (status, sdp) in [(183, SDP), (200, SDP)] {
        let text = String::from_utf8(response(&out, status, sdp).to_vec()).unwrap();
        world.receive(target(0), parsed(edit_response(text))?);
    }
    let ok = step(&mut world, "200 INVITE > caller")?;
    world.receive(caller(), parsed(edit_request(request_from_caller("ACK", 1, &ok, "")))?);
    world.receive(caller(), parsed(edit_request(request_from_caller("BYE", 2, &ok, "")))?);
    let bye = step(&mut world, "BYE > target0")?;
    let text = String::from_utf8(response(&bye, 200, "").to_vec()).unwrap();
    world.receive(target(0), parsed(edit_response(text))?);
    world.pass(3_000);
    match (world.summaries().as_slice(), world.cdr().disposition) {
        ([], Disposition::Answered) => Ok(()),
        (left, disposition) => Err(format!("{left:?}, {disposition:?}")),
    }
}

/// Asserts that a call succeeds with each `(original, replacement)` edit.
fn all_work(odd: &[(&str, &str)], of_caller: bool) {
    let mut failed = Vec::new();
    for (plain, other) in odd {
        let write = |text: String| text.replacen(plain, other, 1);
        let outcome = if of_caller { call(write, |text| text) } else { call(|text| text, write) };
        failed.extend(outcome.err().map(|why| format!("{other:?}: {why}")));
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn requests_with_unusual_syntax_are_accepted() {
    all_work(
        &[
            ("Max-Forwards: 70", "Max-Forwards: 255"),
            ("CSeq: ", "CSeq:   00"),
            ("Via: SIP/2.0/UDP", "v: SIP / 2.0 / UDP"),
            ("Via: ", "VIA:"),
            ("Contact: <sip:alice@192.0.2.10:5060>", "m: sip:alice@192.0.2.10:5060;expires=60"),
            (
                "Contact: <sip:alice@192.0.2.10:5060>",
                "Contact: \"Alice, A.\"<sip:alice@192.0.2.10:5060;ob>;+sip.ice",
            ),
            ("Contact: ", "Contact : "),
            ("Contact: ", "Contact:\r\n "),
            ("From: \"Alice\"", "From: Alice of Accounts"),
            ("From: \"Alice\"", "From: \"Al\\\"ice; <b>\""),
            ("From: \"Alice\"", "f:"),
            ("To: <sip:+1555@192.0.2.1>", "t: sip:+1555@192.0.2.1"),
            ("To: <sip:+1555@192.0.2.1>", "To: \"+1 555\" <tel:+1555>"),
            ("sip:+1555@192.0.2.1 SIP", "sip:%2B1555@192.0.2.1;user=phone SIP"),
            ("sip:+1555@192.0.2.1 SIP", "sip:+1555;npdi;phone-context=%2B1@192.0.2.1 SIP"),
            ("sip:+1555@192.0.2.1 SIP", "tel:+1-555 SIP"),
            ("Content-Type: application/sdp", "c: Application/SDP; charset=\"UTF-8\""),
            ("Content-Length: ", "l:  "),
            ("Supported: 100rel, timer, histinfo", "k:"),
            ("Supported: ", "Supported: ,eventlist,, "),
            ("X-Custom: ", "Expires: 99999999999\r\nX-Custom: "),
            ("X-Custom: ", "Date: yesterday\r\nX-Custom: "),
            ("X-Custom: ", "Timestamp: now\r\nX-Custom: "),
            ("X-Custom: ", "Session-Expires: 1800 ; Refresher = UAC\r\nX-Custom: "),
            ("X-Custom: ", "Allow: INVITE,,ACK ,\r\nX-Custom: "),
            ("X-Custom: ", "Privacy:\r\nX-Custom: "),
            ("X-Custom: ", "Route: <sip:192.0.2.1;lr>\r\nX-Custom: "),
            ("X-Custom: ", "User-Agent:\r\nX-Custom: "),
        ],
        true,
    );
}

#[test]
fn responses_with_unusual_syntax_are_accepted() {
    all_work(
        &[
            ("SIP/2.0 200 OK", "SIP/2.0 200 "),
            ("SIP/2.0 200 OK", "SIP/2.0 200"),
            ("SIP/2.0 200 OK", "SIP/2.0 200 Très bien"),
            ("SIP/2.0 200 OK", "sip/2.0 200 OK"),
            (";tag=callee", ";Tag=callee"),
            (";tag=callee", " ; tag=callee;x=\"a;b\""),
            ("Contact: <sip:bob@198.51.100.1:5060>\r\n", ""),
            ("Contact: <sip:bob@198.51.100.1:5060>", "Contact: sip:bob@198.51.100.1:5060"),
            (
                "Contact: <sip:bob@198.51.100.1:5060>",
                "Contact: <sip:198.51.100.1:5060;transport=UDP>;q=1.000",
            ),
            ("Content-Length: ", "Content-Length:0"),
            ("X-Callee: ", "Warning: none\r\nX-Callee: "),
            ("X-Callee: ", "Retry-After: soon\r\nX-Callee: "),
            ("X-Callee: ", "Allow:\r\nX-Callee: "),
            ("X-Callee: ", "Session-Expires: never\r\nX-Callee: "),
            (
                "X-Callee: ",
                "Record-Route: <sip:198.51.100.1;lr=on;ftag=x>,<sip:10.0.0.1;lr>\r\nX-Callee: ",
            ),
            ("X-Callee: ", "P-Asserted-Identity: \"Bob\" <sip:bob@h>, <tel:+1555>\r\nX-Callee: "),
        ],
        false,
    );
}

/// Overlap dialing (RFC 3578): further digits arrive in a new INVITE with the same Call-ID and From
/// tag.
#[test]
fn an_overlap_invite_starts_a_new_call_whether_or_not_the_first_was_rejected() {
    for is_rejected in [true, false] {
        let mut world = World::new();
        let few = world.inviting();
        if is_rejected {
            world.receive(target(0), response(&few, 484, ""));
            world.expect_sent("484 INVITE > caller");
        }
        let more = invite("1").replace("+1555", "+15556").replace("CSeq: 1", "CSeq: 2");
        world.receive(caller(), more.replace("z9hG4bKcaller1", "z9hG4bKcaller2"));
        let out = world.expect_sent("INVITE > target0").message();
        assert!(out.request_uri().unwrap().contains("+15556"));
        assert_ne!(out.call_id(), few.call_id());
    }
}

/// SDP in a multipart body, next to a location or ISUP part, is still an offer, so the callee gets
/// its ACK immediately.
#[test]
fn sdp_in_a_multipart_body_counts_as_an_offer() {
    let body = format!(
        "--b\r\nContent-Type: application/pidf+xml\r\n\r\n<presence/>\r\n\
         --b\r\nContent-Type: Application/SDP\r\n\r\n{SDP}\r\n--b--\r\n"
    );
    let text = invite_to("1", "+1555", &body);
    let mut world = World::new();
    world.receive(caller(), text.replace("application/sdp", "multipart/mixed;boundary=b"));
    let out = world.expect_sent("INVITE > target0").message();
    assert_eq!(out.body(), body.as_bytes());
    assert_eq!(values(&out, "Content-Type"), ["multipart/mixed;boundary=b"]);
    world.receive(target(0), response(&out, 200, SDP));
    assert_eq!(world.summaries(), ["200 INVITE > caller", "ACK > target0"]);
}

/// Some gateways accept a CANCEL and then send an arbitrary final response to the INVITE, or none.
#[test]
fn the_caller_gets_one_487_for_any_failure_response_after_cancel() {
    for status in [487, 486, 408, 481, 500, 603] {
        let mut world = World::new();
        let out = world.ringing();
        world.receive(caller(), cancel("1"));
        let sent_cancel = world.expect_sent("CANCEL > target0").message();
        world.receive(target(0), response(&sent_cancel, 200, ""));
        world.receive(target(0), response(&out, status, ""));
        assert_eq!(world.summaries(), ["ACK > target0", "487 INVITE > caller"], "{status}");
        assert_eq!(world.cdr().disposition, Disposition::Canceled);
    }
}

/// RFC 6228: one fork behind a trunk ends while another continues.
#[test]
fn a_199_ends_only_its_own_early_dialog() {
    let mut world = World::new();
    let out = world.inviting();
    world.receive(target(0), response_tagged(&out, 183, SDP, "one"));
    world.receive(target(0), response_tagged(&out, 199, "", "one"));
    world.receive(target(0), response_tagged(&out, 180, "", "two"));
    let tags: Vec<_> =
        world.sent().iter().map(|sent| sent.message().to().tag.map(str::to_owned)).collect();
    assert_eq!(tags[0], tags[1]);
    assert_ne!(tags[1], tags[2]);
    world.receive(target(0), response_tagged(&out, 200, SDP, "two"));
    let ok = world.expect_sent("200 INVITE > caller").message();
    assert_eq!(ok.to().tag.map(str::to_owned), tags[2]);
}
