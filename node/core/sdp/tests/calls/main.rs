//! Descriptions and sessions of calls between realistic peers.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod call;
mod planned_move;
mod transcoding;

use std::assert_matches;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use call::{
    A, ASTERISK, B, BARESIP, C, CHROMIUM, FAX, call, media, message, negotiate, pass_answer,
    pass_offer, reinvite, sent, session,
};
use holdline_model::media::{
    Direction, DtmfMode, Endpoint, MediaPolicy, Payload, Security, SrtpKeying, SrtpMode, SrtpSuite,
    StreamKind,
};
use holdline_model::negotiation::{Carrier, DialogId, RequestId};
use holdline_model::{
    Accepted, CallChange, CallRecord, CalleeAnswer, CdrId, Cidr, Controller, CseqShift, Dialog,
    LegId, LegState, Millis, Relocation, Sdp, Side, Target, Transport,
};
use holdline_sdp::{
    Content, Offered, SdpError, check_offer, inspect, may_reoffer, receives_events, unusable,
};
use proptest::prelude::*;

const KEY: &str = "AES_CM_128_HMAC_SHA1_80 inline:c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";

fn any_policy() -> MediaPolicy {
    MediaPolicy::default()
}

fn srtp(srtp: SrtpMode) -> MediaPolicy {
    MediaPolicy { srtp, ..any_policy() }
}

fn codecs(names: &[&str]) -> MediaPolicy {
    MediaPolicy { codecs: names.iter().map(|name| (*name).to_owned()).collect(), ..any_policy() }
}

fn plain_call(offer: &str) -> CallRecord {
    call(offer, Transport::Udp, [any_policy(), any_policy()])
}

fn audio(rest: &str) -> String {
    format!("v=0\no=x 1 1 IN IP4 10.0.0.3\nc=IN IP4 10.0.0.3\nm=audio 4000 {rest}\n")
}

fn change(call: &mut CallRecord, change: &CallChange) {
    call.change(change, Millis(9), CdrId { index: 0, position: 0 });
}

/// Records the answer in a target's provisional response.
fn early(call: &mut CallRecord, attempt: u16, tag: &str, sdp: &str) {
    let fork = Some(call.fork(attempt, tag));
    let callee = DialogId { leg: LegId::Outbound(attempt), fork };
    negotiate(call, callee, |dialog| dialog.accept(Carrier::Invite, sdp.as_bytes()));
    let content = Content::agreed(media(call), callee).unwrap();
    let offer = Sdp::in_message(&call.invite);
    negotiate(call, DialogId { leg: A, fork }, |dialog| {
        dialog.answer(Carrier::Provisional, &offer, &content);
    });
}

fn answered(mut call: CallRecord, sdp: &str) -> CallRecord {
    let dialog = |flow| Dialog {
        call_id: String::new(),
        local: String::new(),
        remote: String::new(),
        local_cseq: 1,
        own_cseq: 0,
        shift: CseqShift::default(),
        remote_cseq: 0,
        remote_target: String::new(),
        route_set: Vec::new(),
        flow,
        lacks_refer: false,
    };
    let callee =
        Accepted { attempt: 0, response: message(sdp), dialog: dialog(call.targets[0].flow) };
    let caller = dialog(call.admission.flow);
    let answer = CalleeAnswer { callee, caller, end_by: None, session_by: None };
    change(&mut call, &CallChange::Answer(answer.into()));
    let offer = Sdp::in_message(&call.invite);
    pass_answer(&mut call, [Carrier::Invite, Carrier::Success], offer, sdp);
    call
}

fn endpoint(call: &CallRecord, leg: LegId, stream: u8) -> Endpoint {
    session(call)
        .endpoints
        .into_iter()
        .find(|endpoint| (endpoint.leg, endpoint.stream) == (leg, stream))
        .unwrap()
}

fn lines<'a>(sdp: &'a str, prefix: &str) -> Vec<&'a str> {
    sdp.lines().filter_map(|line| line.strip_prefix(prefix)).collect()
}

/// Returns the SDP of the INVITE to the first target.
fn invite(call: &CallRecord) -> String {
    sent(call, B, Carrier::Invite)
}

/// Returns the SDP of the 200 to the caller.
fn ok(call: &CallRecord) -> String {
    sent(call, A, Carrier::Success)
}

fn after_origin(sdp: &str) -> &str {
    sdp.split_once(" IN IP4 0.0.0.0\n").unwrap().1
}

fn version(sdp: &str) -> u64 {
    lines(sdp, "o=")[0].split(' ').nth(2).unwrap().parse().unwrap()
}

fn numbers(payloads: &[Payload]) -> Vec<u8> {
    payloads.iter().map(|payload| payload.number).collect()
}

#[test]
fn a_trunk_is_offered_plain_rtp_for_a_browser() {
    let call = call(CHROMIUM, Transport::Udp, [any_policy(), codecs(&["PCMA", "G722"])]);
    let expected = "s=-\nc=IN IP4 203.0.113.1\nt=0 0\n\
        m=audio 31000 RTP/AVP 8 9 13 126\na=rtpmap:8 PCMA/8000\na=rtpmap:9 G722/8000\n\
        a=rtpmap:13 CN/8000\na=rtpmap:126 telephone-event/8000\na=sendrecv\n\
        m=video 31002 RTP/AVP 96 97\na=rtpmap:96 VP8/90000\na=rtcp-fb:96 nack pli\n\
        a=rtpmap:97 rtx/90000\na=fmtp:97 apt=96\na=sendrecv\n\
        m=application 0 UDP/DTLS/SCTP webrtc-datachannel\n";
    assert_eq!(after_origin(&invite(&call)), expected);
}

#[test]
fn the_answer_to_a_browser_mirrors_its_offer() {
    let call = answered(plain_call(CHROMIUM), ASTERISK);
    let browser = endpoint(&call, A, 0);
    let ice = browser.ice.unwrap();
    let expected = format!(
        "s=-\nc=IN IP4 203.0.113.1\nb=AS:84\nt=0 0\na=ice-lite\n\
        m=audio 30000 UDP/TLS/RTP/SAVPF 8 126\na=mid:0\na=rtpmap:8 PCMA/8000\n\
        a=rtpmap:126 telephone-event/8000\na=ptime:20\na=maxptime:150\na=sendrecv\na=rtcp-mux\n\
        a=fingerprint:sha-256 AB:01\na=setup:passive\na=ice-ufrag:{}\na=ice-pwd:{}\n\
        a=candidate:1 1 UDP 2130706431 203.0.113.1 30000 typ host\na=end-of-candidates\n\
        m=video 0 UDP/TLS/RTP/SAVPF 96\na=mid:1\n\
        m=application 0 UDP/DTLS/SCTP webrtc-datachannel\na=mid:2\n",
        ice.ufrag, ice.password.0
    );
    assert_eq!(after_origin(&ok(&call)), expected);
    assert_matches!(browser.security, Security::Dtls { is_client: false, .. });
    assert_eq!((browser.remote, browser.rtcp_mux, browser.forward_to), (None, true, Some(B)));
    assert_eq!(numbers(&browser.receives), [8, 126]);
    let trunk = endpoint(&call, B, 0);
    assert_eq!(trunk.remote, "198.51.100.9:10000".parse().ok());
    assert_eq!(trunk.remote_rtcp, "198.51.100.9:10005".parse().ok());
    assert_eq!(numbers(&trunk.receives), [8, 96]);
    assert!([126, 96].iter().all(|events| numbers(&trunk.sends).contains(events)));
    assert!(session(&call).timeout.is_some());
}

#[test]
fn sdes_uses_the_first_supported_key_and_a_key_of_our_own_for_each_leg() {
    let answer = audio(&format!("RTP/SAVP 0\na=crypto:1 {KEY}"));
    let call = answered(call(BARESIP, Transport::Tls, Default::default()), &answer);
    let [Security::Sdes(a), Security::Sdes(b)] = [A, B].map(|leg| endpoint(&call, leg, 0).security)
    else {
        panic!("not SDES")
    };
    assert_eq!((a.suite, b.suite), (SrtpSuite::AeadAes256Gcm, SrtpSuite::AesCm128HmacSha1_80));
    assert_eq!(b.remote[0].key.0, b"secret".repeat(5));
    assert_ne!(a.local, b.local);
    let [a, b] = [a, b].map(|keys| BASE64_STANDARD.encode(keys.local.0));
    assert_eq!(lines(&ok(&call), "a=crypto:"), [format!("1 AEAD_AES_256_GCM inline:{a}")]);
    let to_b = invite(&call);
    let offered = lines(&to_b, "a=crypto:");
    assert_eq!(offered[0], format!("1 AES_CM_128_HMAC_SHA1_80 inline:{b}"));
    assert!(offered.len() == 5 && offered[1].starts_with("2 AEAD_AES_256_GCM inline:"));
    assert!(!offered[1].contains(&b[..8]) && !to_b.contains(&a[..8]), "a key is used twice");
    assert!(offered[2].starts_with("3 AES_CM_128_HMAC_SHA1_32 inline:"));
    assert!(!format!("{:?}", call.media).contains("c2VjcmV0"), "a key can be logged");
}

#[test]
fn a_target_is_offered_what_its_policy_and_its_transport_suggest() {
    let dtls = MediaPolicy { keying: SrtpKeying::Dtls, ..srtp(SrtpMode::Required) };
    for (source, transport, policy, profile) in [
        (ASTERISK, Transport::Udp, any_policy(), "RTP/AVP"),
        (BARESIP, Transport::Udp, any_policy(), "RTP/AVP"),
        (BARESIP, Transport::Tcp, any_policy(), "RTP/AVP"),
        (BARESIP, Transport::Tls, any_policy(), "RTP/SAVP"),
        (ASTERISK, Transport::Tls, any_policy(), "RTP/AVP"),
        (BARESIP, Transport::Tls, srtp(SrtpMode::Off), "RTP/AVP"),
        (ASTERISK, Transport::Udp, srtp(SrtpMode::Required), "RTP/SAVP"),
        (ASTERISK, Transport::Tls, dtls, "UDP/TLS/RTP/SAVP"),
        (ASTERISK, Transport::Wss, srtp(SrtpMode::Off), "UDP/TLS/RTP/SAVPF"),
    ] {
        let has_choice = transport == Transport::Tls && policy.srtp == SrtpMode::Optional;
        let call = call(source, transport, [any_policy(), policy]);
        let offer = invite(&call);
        assert_eq!(lines(&offer, "m=audio 31000 ")[0].split(' ').next(), Some(profile));
        assert_eq!(offer.contains("inline:"), profile == "RTP/SAVP");
        assert_eq!(offer.contains("a=setup:actpass"), profile.starts_with("UDP"));
        assert_eq!(may_reoffer(&call, B, false), has_choice, "{offer}");
        let waiting = endpoint(&call, B, 0);
        assert_eq!((waiting.security, waiting.sources), (Security::Blocked, Vec::new()));
        let is_browser = transport == Transport::Wss;
        assert_eq!((waiting.ice.is_some(), offer.contains("a=ice-lite")), (is_browser, is_browser));
    }
}

#[test]
fn each_leg_keeps_its_own_protection_in_later_offers() {
    let plain = audio("RTP/AVP 0");
    let mut call = answered(plain_call(BARESIP), &plain);
    let hold = BARESIP.replace("sendrecv", "sendonly");
    let [offer, answer] = reinvite(&mut call, 2, hold, &plain);
    assert!(offer.contains("RTP/AVP ") && !offer.contains("crypto"), "{offer}");
    assert_eq!(lines(&answer, "a=crypto:").len(), 1);
    let offer = pass_offer(&mut call, [B, A], Carrier::Offer(3), &plain);
    assert!(offer.contains("RTP/SAVP "), "{offer}");
    assert_eq!(lines(&offer, "a=crypto:"), lines(&answer, "a=crypto:"));
}

#[test]
fn a_refresh_that_repeats_an_ignored_key_and_candidates_changes_nothing() {
    let theirs = audio(&format!(
        "RTP/AVP 8\na=crypto:1 {KEY}\na=ice-ufrag:abcd\na=ice-pwd:0123456789012345678901\n\
         a=candidate:1 1 UDP 1 10.0.0.3 4000 typ host"
    ));
    let mut call = answered(plain_call(ASTERISK), &theirs);
    let content = Content::agreed(media(&mut call), A.into()).unwrap();
    for (cseq, port, is_new) in [(2, "4000", false), (3, "5000", true)] {
        let offer = theirs.replace("4000", port);
        let carrier = Carrier::Response(RequestId::invite(cseq, offer.as_bytes()));
        negotiate(&mut call, B, |dialog| dialog.answer(carrier, offer.as_bytes(), &content));
        let callee = endpoint(&call, B, 0);
        assert_eq!([callee.security != Security::Plain, callee.ice.is_some()], [is_new; 2]);
    }
}

#[test]
fn an_answer_that_does_not_match_is_unusable() {
    let secure = format!("RTP/SAVP 8\na=crypto:1 {KEY}");
    let best_effort = format!("RTP/AVP 8\na=crypto:1 {KEY}");
    let key = BASE64_STANDARD.encode([7; 46]);
    let unoffered = format!("RTP/SAVP 8\na=crypto:1 AES_256_CM_HMAC_SHA1_32 inline:{key}");
    for (offer, policy, answer, expected) in [
        (ASTERISK, srtp(SrtpMode::Required), "RTP/AVP 8", Some(SdpError::Unencrypted)),
        (BARESIP, any_policy(), &unoffered, Some(SdpError::NoCryptoSuite)),
        (ASTERISK, any_policy(), &secure, Some(SdpError::NoCryptoSuite)),
        (ASTERISK, any_policy(), "RTP/AVP 18", Some(SdpError::NoCodec)),
        (ASTERISK, any_policy(), "RTP/AVP 96", Some(SdpError::NoCodec)),
        (BARESIP, any_policy(), "RTP/AVP 8", None),
        (ASTERISK, any_policy(), &best_effort, None),
    ] {
        let call = answered(call(offer, Transport::Tls, [any_policy(), policy]), &audio(answer));
        assert_eq!(unusable(&call), expected.map(|error| (Side::Callee, error)), "{answer}");
        let security = if expected.is_some() { Security::Blocked } else { Security::Plain };
        assert_eq!(endpoint(&call, B, 0).security, security, "{answer}");
    }
}

#[test]
fn a_plain_answer_to_dtls_is_accepted_unless_srtp_is_required() {
    let plain = audio("RTP/AVP 8");
    let on_websocket =
        |mode| answered(call(ASTERISK, Transport::Ws, [any_policy(), srtp(mode)]), &plain);
    let required = on_websocket(SrtpMode::Required);
    assert_eq!(unusable(&required), Some((Side::Callee, SdpError::Unencrypted)));
    for mode in [SrtpMode::Optional, SrtpMode::Off] {
        let mut call = on_websocket(mode);
        assert_eq!(unusable(&call), None);
        let callee = endpoint(&call, B, 0);
        assert!(callee.ice.is_none() && !callee.rtcp_mux);
        assert_eq!(callee.security, Security::Plain);
        assert_eq!(callee.remote, "10.0.0.3:4000".parse().ok());
        let [offer, _] = reinvite(&mut call, 2, ASTERISK, &plain);
        assert!(offer.contains(" RTP/AVP ") && !offer.contains("fingerprint"), "{offer}");
    }
}

#[test]
fn the_version_increases_exactly_when_our_description_changes() {
    let mut call = answered(plain_call(ASTERISK), ASTERISK);
    let first = [invite(&call), ok(&call)];
    // A peer's own version and port say nothing about what the other is sent.
    let moved = ASTERISK.replace("77 5", "77 9").replace("10000", "10010");
    assert_eq!(reinvite(&mut call, 2, &moved, &moved), first);
    assert_eq!(endpoint(&call, B, 0).remote, "198.51.100.9:10010".parse().ok());

    let hold = ASTERISK.replace("sendrecv", "sendonly");
    let versions = |sent: [String; 2]| sent.map(|sdp| version(&sdp));
    let first = versions(first);
    assert_eq!(versions(reinvite(&mut call, 3, &hold, ASTERISK)), first.map(|first| first + 1));
    assert_eq!(versions(reinvite(&mut call, 4, &hold, ASTERISK)), first.map(|first| first + 1));
    assert_eq!(versions(reinvite(&mut call, 5, ASTERISK, ASTERISK)), first.map(|first| first + 2));
}

#[test]
fn a_refresh_of_the_callee_offers_the_caller_no_further_law() {
    let mut call = answered(plain_call(ASTERISK), ASTERISK);
    let before = ok(&call);
    assert_eq!(pass_offer(&mut call, [B, A], Carrier::Offer(2), ASTERISK), before);
    let changed = pass_offer(&mut call, [B, A], Carrier::Offer(3), audio("RTP/AVP 0"));
    assert_eq!(lines(&changed, "m=audio "), ["30000 RTP/AVP 0 8"]);
}

#[test]
fn an_offer_changes_nothing_until_it_is_answered() {
    let browser = CHROMIUM.replace("actpass", "active");
    let ringing = call(ASTERISK, Transport::Wss, Default::default());
    let first = invite(&ringing);
    let mut call = answered(ringing, &browser);
    assert_eq!(invite(&call), first, "a retransmission must not differ");
    let before = session(&call);
    let offer = pass_offer(&mut call, [A, B], Carrier::Offer(2), audio("RTP/AVP 9\na=sendonly"));
    assert_eq!(lines(&offer, "m=audio 31000 UDP/TLS/RTP/SAVPF "), ["9 8 0"]);
    assert_eq!((version(&offer), session(&call)), (version(&first) + 1, before));
}

#[test]
fn the_switch_offers_and_answers_without_another_party() {
    let own = Content::audio(&["PCMA", "PCMU"]);
    let mut call = plain_call(BARESIP);
    negotiate(&mut call, A, |dialog| dialog.answer(Carrier::Provisional, BARESIP.as_bytes(), &own));
    assert_eq!(lines(&sent(&call, A, Carrier::Provisional), "m=audio "), ["30000 RTP/SAVP 0 101"]);
    let caller = endpoint(&call, A, 0);
    assert!(matches!(caller.security, Security::Sdes(_)) && caller.forward_to.is_none());

    let mut call = plain_call("");
    assert!(invite(&call).is_empty());
    negotiate(&mut call, B, |dialog| dialog.offer(Carrier::Invite, &own));
    assert_eq!(lines(&invite(&call), "m=audio "), ["31000 RTP/AVP 8 0 101"]);
}

#[test]
fn a_new_party_is_offered_all_that_the_remaining_one_supports() {
    let held = audio("RTP/AVP 9 18\na=sendonly");
    let mut call = answered(plain_call(&held), &audio("RTP/AVP 18"));
    for (stays, expected) in [(A, "18 9"), (B, "18 8 0")] {
        let content = Content::supported(media(&mut call), stays).unwrap();
        negotiate(&mut call, C, |dialog| dialog.offer(Carrier::Invite, &content));
        let offer = sent(&call, C, Carrier::Invite);
        assert_eq!(lines(&offer, "m=audio 32000 RTP/AVP "), [expected]);
        assert!(offer.ends_with("a=sendrecv\n"), "{offer}");
    }
}

#[test]
fn a_payload_type_keeps_its_meaning_on_each_leg() {
    let mut call = answered(plain_call(ASTERISK), ASTERISK);
    let opus = |audio_type: u8, events: u8| {
        audio(&format!(
            "RTP/AVP {audio_type} {events}\na=rtpmap:{audio_type} opus/48000/2\n\
             a=rtpmap:{events} telephone-event/8000"
        ))
    };
    let [offer, answer] = reinvite(&mut call, 2, opus(96, 101), opus(97, 96));
    assert_eq!(lines(&offer, "a=rtpmap:"), ["97 opus/48000/2", "96 telephone-event/8000"]);
    assert_eq!(lines(&answer, "a=rtpmap:"), ["96 opus/48000/2", "101 telephone-event/8000"]);
    let [caller, callee] = [A, B].map(|leg| endpoint(&call, leg, 0).receives);
    assert_eq!([numbers(&caller), numbers(&callee)], [[96, 101], [97, 96]]);
    assert!(caller.iter().zip(&callee).all(|(one, other)| one.is_same(*other)));
}

#[test]
fn a_peer_may_still_send_with_the_numbers_of_our_offer_after_its_own_refresh() {
    let theirs = audio("RTP/AVP 8 97\na=rtpmap:97 telephone-event/8000");
    let mut call = answered(plain_call(ASTERISK), &theirs);
    let content = Content::agreed(media(&mut call), A.into()).unwrap();
    let carrier = Carrier::Response(RequestId::invite(2, theirs.as_bytes()));
    negotiate(&mut call, B, |dialog| dialog.answer(carrier, theirs.as_bytes(), &content));
    assert_eq!(numbers(&endpoint(&call, B, 0).sends), [8, 97, 96]);
}

#[test]
fn events_are_answered_at_the_rate_of_the_codec() {
    let answer =
        audio("RTP/AVP 111 126\na=rtpmap:111 opus/48000/2\na=rtpmap:126 telephone-event/8000");
    let call = answered(plain_call(CHROMIUM), &answer);
    assert_eq!(lines(&ok(&call), "m=audio 30000 UDP/TLS/RTP/SAVPF "), ["111 110"]);
}

#[test]
fn real_time_text_keeps_its_redundancy_under_other_numbers() {
    let with_text = |red: u8, text: u8| {
        audio(&format!(
            "RTP/AVP 8\nm=text 4002 RTP/AVP {red} {text}\na=rtpmap:{red} red/1000\n\
             a=fmtp:{red} {text}/{text}/{text}\na=rtpmap:{text} t140/1000\na=fmtp:{text} cps=30"
        ))
    };
    let call = answered(plain_call(&with_text(100, 98)), &with_text(111, 112));
    for sdp in [invite(&call), ok(&call)] {
        assert_eq!(lines(&sdp, "a=fmtp:"), ["100 98/98/98", "98 cps=30"]);
    }
    let receives = [A, B].map(|leg| numbers(&endpoint(&call, leg, 1).receives));
    assert_eq!(receives, [[100, 98], [111, 112]]);
}

#[test]
fn video_keeps_its_feedback_and_an_unknown_stream_is_rejected_in_place() {
    let video = "RTP/AVPF 96 97\nb=TIAS:512000\na=rtpmap:96 H264/90000\n\
        a=fmtp:96 profile-level-id=42e01f;packetization-mode=1\na=rtcp-fb:96 nack pli\n\
        a=imageattr:96 recv [x=640,y=480]\na=rtpmap:97 rtx/90000\na=fmtp:97 apt=96\n\
        a=rtcp-fb:* ccm fir\na=content:main\na=sendrecv\n";
    let sdp = audio(&format!(
        "RTP/AVP 8\nm=video 4002 {video}a=rtcp-fb:96 transport-cc\n\
         m=application 5000 TCP/BFCP *\na=floorctrl:c-s"
    ));
    let call = answered(plain_call(&sdp), &sdp);
    for (sent, port) in [(invite(&call), 31_002), (ok(&call), 30_002)] {
        let expected = format!("m=video {port} {video}m=application 0 TCP/BFCP *\n");
        assert!(sent.ends_with(&expected), "{sent}");
    }
}

#[test]
fn the_preconditions_of_access_networks_pass_between_the_parties_that_have_them() {
    let passed = "a=curr:qos local none\na=des:qos mandatory local sendrecv\na=sendrecv\n";
    let sdp = audio(&format!("RTP/AVP 8\n{passed}a=conf:qos e2e recv\na=curr:sec local none"));
    let mut call = answered(plain_call(&sdp), &sdp);
    assert!(invite(&call).ends_with(passed) && ok(&call).ends_with(passed), "{}", ok(&call));
    let content = Content::supported(media(&mut call), A).unwrap();
    negotiate(&mut call, C, |dialog| dialog.offer(Carrier::Invite, &content));
    assert!(sent(&call, C, Carrier::Invite).ends_with("/8000\na=sendrecv\n"));
}

#[test]
fn ice_is_not_used_if_the_address_is_no_candidate() {
    for (candidate, is_used) in [("10.0.0.3", true), ("192.168.1.7", false)] {
        let offer = audio(&format!(
            "RTP/AVP 8\na=ice-ufrag:abcd\na=ice-pwd:0123456789012345678901\n\
             a=candidate:1 1 UDP 1 {candidate} 4000 typ host"
        ));
        let call = answered(plain_call(&offer), ASTERISK);
        assert_eq!(endpoint(&call, A, 0).ice.is_some(), is_used);
        assert_eq!(ok(&call).contains("a=candidate:"), is_used);
        assert_eq!(ok(&call).contains("a=ice-mismatch\n"), !is_used);
    }
}

#[test]
fn the_laws_of_g711_are_converted_only_if_they_differ() {
    for (offer, policies, answer, offered, receives) in [
        ("0", [any_policy(), any_policy()], "8", "0 8", [0, 8]),
        ("0 8", [any_policy(), any_policy()], "8", "0 8", [8, 8]),
        ("0 8", [codecs(&["PCMU"]), codecs(&["PCMA"])], "8", "8", [0, 8]),
        ("18 0", [any_policy(), codecs(&["PCMU", "G729"])], "18 9", "0 18", [18, 18]),
    ] {
        let [offer, answer] = [offer, answer].map(|formats| audio(&format!("RTP/AVP {formats}")));
        let call = answered(call(&offer, Transport::Udp, policies), &answer);
        assert_eq!(lines(&invite(&call), "m=audio 31000 RTP/AVP "), [offered]);
        assert_eq!(lines(&ok(&call), "m=audio 30000 RTP/AVP "), [receives[0].to_string()]);
        for (leg, number) in [A, B].into_iter().zip(receives) {
            assert_eq!(numbers(&endpoint(&call, leg, 0).receives), [number]);
        }
    }
}

#[test]
fn a_static_payload_type_goes_by_its_number() {
    for name in ["G.729/8000", "G729a/8000", "x@y/8000", "G729/8001", "telephone-event/8000"] {
        let renamed = audio(&format!("RTP/AVP 18\na=rtpmap:18 {name}"));
        let unnamed = audio("RTP/AVP 18");
        for [offer, answer] in [[&renamed, &unnamed], [&unnamed, &renamed]] {
            let call = answered(plain_call(offer), answer);
            for sdp in [invite(&call), ok(&call)] {
                assert_eq!(lines(&sdp, "a=rtpmap:"), ["18 G729/8000"], "{name}");
            }
        }
    }
    let disguised = audio("RTP/AVP 18\na=rtpmap:18 PCMA/8000");
    assert_eq!(check_offer(disguised.as_bytes(), &codecs(&["PCMA"])), Err(SdpError::NoCodec));
}

#[test]
fn events_are_not_claimed_for_a_party_that_sends_tones() {
    let tones = audio("RTP/AVP 8");
    let call = answered(plain_call(&tones), ASTERISK);
    assert!(!invite(&call).contains("telephone-event"));
    assert_eq!([A, B].map(|leg| receives_events(&call, leg)), [false; 2]);
    let call = answered(plain_call(ASTERISK), &tones);
    assert!(!ok(&call).contains("telephone-event"));
    assert_eq!([A, B].map(|leg| receives_events(&call, leg)), [false; 2]);
}

#[test]
fn a_leg_with_info_is_never_sent_events() {
    let info = MediaPolicy { dtmf: DtmfMode::Info, ..any_policy() };
    let call = answered(call(ASTERISK, Transport::Udp, [any_policy(), info]), &audio("RTP/AVP 8"));
    assert!(!invite(&call).contains("telephone-event"));
    assert!(ok(&call).contains("RTP/AVP 8 96\n"));
    assert_eq!([A, B].map(|leg| receives_events(&call, leg)), [true, false]);
}

#[test]
fn fax_is_relayed_without_being_parsed() {
    let mut call = answered(plain_call(ASTERISK), ASTERISK);
    media(&mut call).legs[1].advertised = "2001:db8::1".parse().unwrap();
    let expected = "s=-\nc=IN IP6 2001:db8::1\nt=0 0\nm=audio 0 RTP/AVP 8\n\
        m=image 31002 udptl t38\na=T38FaxVersion:0\na=T38MaxBitRate:14400\n\
        a=T38FaxUdpEC:t38UDPRedundancy\n";
    let [offer, _] = reinvite(&mut call, 2, FAX, FAX);
    assert_eq!(after_origin(&offer), expected);
    let fax = endpoint(&call, B, 1);
    assert_eq!(
        (fax.kind, fax.security, fax.forward_to),
        (StreamKind::Opaque, Security::Plain, Some(A))
    );
}

#[test]
fn a_call_survives_an_answer_that_declines_fax_but_not_one_that_declines_our_own_offer() {
    let mut call = answered(plain_call(ASTERISK), ASTERISK);
    let [_, answer] = reinvite(&mut call, 2, FAX, FAX.replace("image 10002", "image 0"));
    assert!(answer.ends_with("m=image 0 udptl t38\n"), "{answer}");
    assert_eq!(unusable(&call), None);

    pass_offer(&mut call, [A, B], Carrier::Offer(3), ASTERISK);
    let declined = ASTERISK.replace("audio 10000", "audio 0");
    negotiate(&mut call, B, |dialog| dialog.accept(Carrier::Offer(3), declined.as_bytes()));
    assert_eq!(unusable(&call), Some((Side::Callee, SdpError::NoStream)));
}

#[test]
fn hold_is_a_direction_and_suspends_the_timeout() {
    let hold = ASTERISK.replace("c=IN IP4 198.51.100.9", "c=IN IP4 0.0.0.0");
    let call = answered(plain_call(&hold), ASTERISK);
    assert!(invite(&call).ends_with("a=sendonly\n") && ok(&call).ends_with("a=recvonly\n"));
    assert_eq!((session(&call).timeout, endpoint(&call, A, 0).remote), (None, None));
    let directions = [A, B].map(|leg| endpoint(&call, leg, 0).direction);
    assert_eq!(directions.map(Direction::as_str), ["sendonly", "recvonly"]);
}

#[test]
fn the_silence_of_an_unreachable_end_times_out_sooner() {
    let mut call = answered(plain_call(ASTERISK), ASTERISK);
    let limit = |call: &CallRecord| {
        let session = session(call);
        (session.timeout.map(|timeout| timeout.as_secs()), session.watched)
    };
    assert_eq!(limit(&call), (Some(60), vec![]));
    call.legs.iter_mut().for_each(|leg| leg.relocation = Relocation::Pending);
    assert_eq!(limit(&call), (Some(60), vec![]), "a move may be a planned one");
    media(&mut call).watched = vec![B];
    assert_eq!(limit(&call), (Some(30), vec![B]));
    media(&mut call).watched = Vec::new();
    media(&mut call).outdated = vec![A];
    assert_eq!(limit(&call), (None, vec![A]));
}

#[test]
fn a_move_changes_the_version_and_the_ice_credentials() {
    let mut call = call(ASTERISK, Transport::Wss, Default::default());
    let before = invite(&call);
    media(&mut call).anchor = "10.0.0.2:5060".parse().unwrap();
    let offer = pass_offer(&mut call, [A, B], Carrier::Offer(2), ASTERISK);
    assert_eq!(version(&offer), version(&before) + 1);
    let ice = endpoint(&call, B, 0).ice.unwrap();
    assert!(offer.contains(&ice.password.0) && !before.contains(&ice.password.0));
    assert_eq!(invite(&call), before, "a retransmission must not differ");
}

#[test]
fn a_call_that_began_direct_continues_its_origin_and_payload_types() {
    let mut call = answered(plain_call(ASTERISK), &audio("RTP/AVP 8"));
    media(&mut call).negotiations.clear();
    negotiate(&mut call, B, |dialog| dialog.adopt());
    let offer = pass_offer(&mut call, [A, B], Carrier::Offer(2), BARESIP);
    assert_eq!(lines(&offer, "o="), ["asterisk 77 6 IN IP4 pbx.example.net"]);
    assert_eq!(lines(&offer, "m=audio "), ["31000 RTP/AVP 0 8 96"]);
}

#[test]
fn packets_go_only_to_permitted_addresses() {
    let policy = MediaPolicy { networks: vec!["10.9.0.0/16".parse().unwrap()], ..any_policy() };
    let is_used = |host: &str, port: u16| {
        let offer = format!("v=0\nc=IN IP4 {host}\nm=audio {port} RTP/AVP 0\n");
        let call = call(offer, Transport::Udp, [policy.clone(), any_policy()]);
        endpoint(&answered(call, &audio("RTP/AVP 0")), A, 0).remote.is_some()
    };
    for host in ["10.0.0.2", "10.9.1.1", "8.8.8.8", "::ffff:8.8.8.8"] {
        assert!(is_used(host, 4000) && !is_used(host, 53), "{host}");
    }
    let hosts = "10.0.0.3 127.0.0.1 169.254.169.254 100.64.0.1 224.0.0.1 0.1.2.3 255.255.255.255 \
        ::ffff:10.0.0.3 2001:db8::9 example.net";
    hosts.split(' ').for_each(|host| assert!(!is_used(host, 4000), "{host}"));
}

#[test]
fn a_trunk_may_send_from_all_its_networks_and_a_user_only_from_its_own_hosts() {
    let policy = MediaPolicy { networks: vec!["10.9.0.0/16".parse().unwrap()], ..any_policy() };
    let offer = "v=0\nc=IN IP4 10.9.1.1\nm=audio 4000 RTP/AVP 0\n";
    let call = call(offer, Transport::Udp, [policy.clone(), any_policy()]);
    let mut call = answered(call, &audio("RTP/AVP 0"));
    assert_eq!(endpoint(&call, A, 0).networks, policy.networks);
    call.admission.trunk = Target::USERS.into();
    assert_eq!(endpoint(&call, A, 0).networks, [Cidr::host([10, 9, 1, 1].into())]);
}

#[test]
fn the_caller_hears_one_ringing_target_and_no_joining_one() {
    let forwards = |call: &CallRecord| [A, B, C].map(|leg| endpoint(call, leg, 0).forward_to);
    let mut call = plain_call(ASTERISK);
    assert_eq!(forwards(&call), [None; 3]);
    early(&mut call, 1, "c", ASTERISK);
    assert_eq!((forwards(&call), session(&call).timeout), ([Some(C), None, Some(A)], None));
    early(&mut call, 0, "b", ASTERISK);
    assert_eq!(forwards(&call), [Some(B), Some(A), None]);
    let mut call = answered(call, ASTERISK);
    assert!(session(&call).endpoints.iter().all(|endpoint| endpoint.leg != C));
    change(&mut call, &CallChange::AckSeen(Bytes::new()));
    call.controller = Controller::Join(Side::Callee);
    call.legs[2].state = LegState::Joining;
    assert_eq!((forwards(&call), session(&call).timeout), ([Some(B), Some(A), None], None));
}

#[test]
fn each_early_dialog_of_a_target_has_its_own_agreement() {
    let mut call = plain_call(ASTERISK);
    early(&mut call, 0, "first", ASTERISK);
    early(&mut call, 0, "second", &audio("RTP/AVP 0"));
    let formats = |tag| {
        let dialog = DialogId { leg: B, fork: Some(call.fork(0, tag)) };
        let state = call.media.as_deref().unwrap().negotiation(dialog).unwrap();
        state.streams()[0].description.formats.len()
    };
    assert_eq!(["first", "second"].map(formats), [2, 1]);
    assert_eq!(endpoint(&call, B, 0).remote, "10.0.0.3:4000".parse().ok());
}

#[test]
fn an_answer_may_omit_or_add_media_descriptions() {
    let only_image = FAX.replace("m=audio 0 RTP/AVP 8\n", "");
    for (offer, answer, expected) in
        [(FAX, only_image.as_str(), "30002 udptl t38"), (&only_image, FAX, "30000 udptl t38")]
    {
        let call = answered(plain_call(offer), answer);
        assert_eq!(lines(&ok(&call), "m=image "), [expected]);
    }
}

#[test]
fn a_format_that_only_one_side_names_goes_by_its_number() {
    let named = audio("RTP/AVP 2\na=rtpmap:2 G726-32/8000");
    let unnamed = audio("RTP/AVP 2");
    for [offer, answer] in [[&named, &unnamed], [&unnamed, &named]] {
        let call = answered(plain_call(offer), answer);
        let [caller, callee] = [A, B].map(|leg| endpoint(&call, leg, 0).receives);
        assert_eq!((numbers(&caller), &caller), (vec![2], &callee));
    }
}

#[test]
fn a_malformed_answer_rejects_all_streams() {
    let call = answered(plain_call(ASTERISK), &ASTERISK.replace("10000", "x"));
    assert!(ok(&call).ends_with("t=0 0\nm=audio 0 RTP/AVP 8\n"));
    assert_eq!(unusable(&call), Some((Side::Callee, SdpError::Malformed)));
}

#[test]
fn sloppy_descriptions_are_accepted() {
    let sloppy = "v=0 \r\ns=\ns=x\nb=AS:fast\nnoise\nc=IN  IP4 10.1.1.1 \no=John Doe 1 99999999999999999999 IN IP4 h\n\
        \nm=audio  4000 rtp/avp 0 \r\n\0";
    let summary = inspect(sloppy.as_bytes()).unwrap();
    assert_eq!((summary.streams, summary.address), (1, "10.1.1.1".parse().ok()));
    assert_eq!(lines(&invite(&plain_call(sloppy)), "m=audio "), ["31000 RTP/AVP 0 8"]);
    let security = [CHROMIUM, BARESIP, FAX].map(|sdp| inspect(sdp.as_bytes()).unwrap().security);
    assert_eq!(security, [Offered::Dtls, Offered::Sdes, Offered::Plain]);
}

#[test]
fn offers_are_checked_against_the_policy() {
    let best_effort = audio(&format!("RTP/AVP 0\na=crypto:1 {KEY}"));
    for (sdp, policy, expected) in [
        ("hello", any_policy(), Err(SdpError::Malformed)),
        (ASTERISK, srtp(SrtpMode::Required), Err(SdpError::Unencrypted)),
        (FAX, srtp(SrtpMode::Required), Err(SdpError::Unencrypted)),
        (BARESIP, srtp(SrtpMode::Off), Err(SdpError::Encrypted)),
        (&BARESIP.replace("AES_", "DES_"), any_policy(), Err(SdpError::NoCryptoSuite)),
        (CHROMIUM, codecs(&["G729"]), Err(SdpError::NoCodec)),
        (CHROMIUM, codecs(&["OPUS"]), Ok(())),
        (FAX, codecs(&["G729"]), Ok(())),
        (&best_effort, srtp(SrtpMode::Required), Ok(())),
        (&best_effort, srtp(SrtpMode::Off), Ok(())),
    ] {
        assert_eq!(check_offer(sdp.as_bytes(), &policy), expected, "{sdp}");
    }
}

#[test]
fn audio_that_the_other_party_restores_after_fax_is_protected_as_before() {
    let plain = audio("RTP/AVP 0");
    for fax in [FAX.to_owned(), FAX.replace("m=audio 0 RTP/AVP 8\n", "")] {
        let mut call = answered(plain_call(BARESIP), &plain);
        let before = ok(&call);
        change(&mut call, &CallChange::AckSeen(Bytes::new()));
        for cseq in [2, 3] {
            reinvite(&mut call, cseq, &fax, &fax);
        }
        let offer = pass_offer(&mut call, [B, A], Carrier::Offer(4), &plain);
        assert!(offer.contains("m=audio 30000 RTP/SAVP "), "{offer}");
        assert_eq!(lines(&offer, "a=crypto:"), lines(&before, "a=crypto:"));
    }
}

#[test]
fn of_alternatives_with_and_without_srtp_only_one_is_relayed() {
    let offer = audio(&format!("RTP/SAVP 0\na=crypto:1 {KEY}\nm=audio 4000 RTP/AVP 0"));
    let one = audio("RTP/AVP 0");
    let two = audio("RTP/AVP 0\nm=audio 4002 RTP/AVP 0");
    for answer in [&one, &two] {
        let mut call = answered(plain_call(&offer), answer);
        let first = [invite(&call), ok(&call)];
        assert_eq!(lines(&first[0], "m=audio "), ["31000 RTP/AVP 0 8"]);
        assert_eq!(lines(&first[1], "m=audio "), ["30000 RTP/SAVP 0", "0 RTP/AVP 0"]);
        assert_eq!(reinvite(&mut call, 2, &offer, answer), first);
    }

    let policies = [srtp(SrtpMode::Off), any_policy()];
    let plain = answered(call(&offer, Transport::Udp, policies), &one);
    assert_eq!(lines(&ok(&plain), "m=audio "), ["0 RTP/SAVP 0", "30002 RTP/AVP 0"]);

    let both = answered(plain_call(&two), &two);
    assert_eq!(lines(&ok(&both), "m=audio "), ["30000 RTP/AVP 0", "30002 RTP/AVP 0"]);
}

#[test]
fn extended_reports_are_not_negotiated_because_the_relay_drops_them() {
    let xr = "a=rtcp-xr:voip-metrics";
    let sdp = audio(&format!("RTP/AVP 8\n{xr}")).replace("m=", &format!("{xr}\nm="));
    let call = answered(plain_call(&sdp), &sdp);
    for sent in [invite(&call), ok(&call)] {
        assert!(sent.contains("RTP/AVP 8") && !sent.contains("rtcp-xr"), "{sent}");
    }
}

proptest! {
    #[test]
    fn no_address_or_key_of_the_source_is_passed_on(
        sample in prop::sample::select(vec![CHROMIUM, BARESIP, ASTERISK, FAX]),
        secret in prop::sample::select(vec!["172.16.5.4", "fd00::5:4", "inline:c2VjcmV0"]),
        places in prop::collection::vec(any::<prop::sample::Index>(), 0..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut sdp = sample.to_owned();
        sdp.remove(cut.index(sdp.len()));
        for place in places {
            sdp.insert_str(place.index(sdp.len()), &format!(" {secret} "));
        }
        let call = answered(plain_call(&sdp), &sdp);
        session(&call);
        // The recipient's own SDP may be repeated to it, so it must not be the mutated one.
        for sent in [invite(&plain_call(&sdp)), ok(&answered(plain_call(sample), &sdp))] {
            for hidden in [secret, "192.168.1.7", "198.51.100.9", "2001:db8::9"] {
                prop_assert!(!sent.contains(hidden), "{hidden} in {sent}");
            }
        }
    }
}
