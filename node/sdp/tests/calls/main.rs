//! Descriptions and sessions of calls between realistic peers.

#![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod call;
mod planned_move;

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use call::{A, ASTERISK, B, BARESIP, C, CHROMIUM, FAX, call, keys, message, rewrite, session};
use holdline_model::media::{
    CallMedia, DtmfMode, Endpoint, MediaPolicy, Security, SrtpKeying, SrtpMode, SrtpSuite,
    StreamKind,
};
use holdline_model::{
    Accepted, CallChange, CallRecord, CalleeAnswer, CdrId, Controller, CseqShift, Dialog, Early,
    Exchange, LegId, LegState, Millis, Reinviting, Relocation, Side, Transport,
};
use holdline_sdp::{Offered, Role, SdpError, check_offer, inspect, peer_sdp, receives_events};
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

fn answering(offer: &str) -> Role<'_> {
    Role::Answer { offer: offer.as_bytes() }
}

fn change(call: &mut CallRecord, change: &CallChange) {
    call.change(change, Millis(9), CdrId { index: 0, position: 0 });
}

fn media(call: &mut CallRecord) -> &mut CallMedia {
    Arc::make_mut(call.media.as_mut().unwrap())
}

fn early(call: &mut CallRecord, attempt: u16, sdp: &str) {
    let response = message(sdp);
    let ringing = Bytes::new();
    change(call, &CallChange::Early(Early { attempt, status: 183, response, rseq: None, ringing }));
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

#[test]
fn a_trunk_is_offered_plain_rtp_for_a_browser() {
    let call = call(CHROMIUM, Transport::Udp, [any_policy(), codecs(&["PCMA", "G722"])]);
    let expected = "v=0\no=- 4611731400430051336 2 IN IP4 0.0.0.0\ns=-\nc=IN IP4 203.0.113.1\nt=0 0\n\
        m=audio 31000 RTP/AVP 8 9 13 126\na=rtpmap:8 PCMA/8000\na=rtpmap:9 G722/8000\n\
        a=rtpmap:13 CN/8000\na=rtpmap:126 telephone-event/8000\na=sendrecv\n\
        m=video 31002 RTP/AVP 96\na=rtpmap:96 VP8/90000\na=sendrecv\n\
        m=application 0 UDP/DTLS/SCTP webrtc-datachannel\n";
    assert_eq!(rewrite(&call, B, CHROMIUM, Role::Offer), expected);
}

#[test]
fn the_answer_to_a_browser_mirrors_its_offer() {
    let call = answered(plain_call(CHROMIUM), ASTERISK);
    let browser = endpoint(&call, A, 0);
    let ice = browser.ice.unwrap();
    let expected = format!(
        "v=0\no=- 77 5 IN IP4 0.0.0.0\ns=-\nc=IN IP4 203.0.113.1\nb=AS:84\nt=0 0\na=ice-lite\n\
        m=audio 30000 UDP/TLS/RTP/SAVPF 8 126\na=mid:0\na=rtpmap:8 PCMA/8000\n\
        a=rtpmap:126 telephone-event/8000\na=ptime:20\na=maxptime:150\na=sendrecv\na=rtcp-mux\n\
        a=fingerprint:sha-256 AB:01\na=setup:passive\na=ice-ufrag:{}\na=ice-pwd:{}\n\
        a=candidate:1 1 UDP 2130706431 203.0.113.1 30000 typ host\na=end-of-candidates\n\
        m=video 0 UDP/TLS/RTP/SAVPF 96 97 116 117\na=mid:1\n\
        m=application 0 UDP/DTLS/SCTP webrtc-datachannel\na=mid:2\n",
        ice.ufrag, ice.password.0
    );
    assert_eq!(rewrite(&call, A, ASTERISK, answering(CHROMIUM)), expected);
    assert!(matches!(browser.security, Security::Dtls { is_client: false, .. }));
    assert_eq!((browser.remote, browser.rtcp_mux, browser.forward_to), (None, true, Some(B)));
    assert_eq!(browser.receives, [(8, 8_000), (126, 8_000)]);
    let trunk = endpoint(&call, B, 0);
    assert_eq!(trunk.remote, "198.51.100.9:10000".parse().ok());
    assert_eq!(trunk.remote_rtcp, "198.51.100.9:10005".parse().ok());
    assert_eq!(trunk.receives_events, Some((96, 8_000)));
    assert!(trunk.sends_events.contains(&126) && trunk.sends_events.contains(&96));
    assert!(session(&call).timeout.is_some());
}

#[test]
fn sdes_uses_the_first_supported_key_and_a_key_of_our_own_for_each_leg() {
    let answer = audio(&format!("RTP/SAVP 0\na=crypto:1 {KEY}"));
    let call = answered(plain_call(BARESIP), &answer);
    let [Security::Sdes(a), Security::Sdes(b)] = [A, B].map(|leg| endpoint(&call, leg, 0).security)
    else {
        panic!("not SDES")
    };
    assert_eq!((a.suite, b.suite), (SrtpSuite::AeadAes256Gcm, SrtpSuite::AesCm128HmacSha1_80));
    assert_eq!(b.remote[0].key.0, b"secret".repeat(5));
    assert_ne!(a.local, b.local);
    let [a, b] = [a, b].map(|keys| BASE64_STANDARD.encode(keys.local.0));
    let to_a = rewrite(&call, A, &answer, answering(BARESIP));
    assert_eq!(lines(&to_a, "a=crypto:"), [format!("1 AEAD_AES_256_GCM inline:{a}")]);
    let to_b = rewrite(&call, B, BARESIP, Role::Offer);
    let offered = lines(&to_b, "a=crypto:");
    assert_eq!(offered[0], format!("1 AES_CM_128_HMAC_SHA1_80 inline:{b}"));
    assert!(offered.len() == 2 && offered[1].starts_with("2 AEAD_AES_256_GCM inline:"));
    assert!(!offered[1].contains(&b[..8]) && !to_b.contains(&a[..8]), "a key is used twice");
}

#[test]
fn the_policy_selects_the_first_offer() {
    let dtls = MediaPolicy { keying: SrtpKeying::Dtls, ..srtp(SrtpMode::Required) };
    for (source, transport, policy, profile) in [
        (ASTERISK, Transport::Udp, any_policy(), "RTP/AVP"),
        (BARESIP, Transport::Udp, any_policy(), "RTP/SAVP"),
        (BARESIP, Transport::Udp, srtp(SrtpMode::Off), "RTP/AVP"),
        (ASTERISK, Transport::Udp, srtp(SrtpMode::Required), "RTP/SAVP"),
        (ASTERISK, Transport::Tls, dtls, "UDP/TLS/RTP/SAVP"),
        (ASTERISK, Transport::Wss, srtp(SrtpMode::Off), "UDP/TLS/RTP/SAVPF"),
    ] {
        let call = call(source, transport, [any_policy(), policy]);
        let offer = rewrite(&call, B, source, Role::Offer);
        assert_eq!(lines(&offer, "m=audio 31000 ")[0].split(' ').next(), Some(profile));
        assert_eq!(offer.contains("a=setup:actpass"), profile.starts_with("UDP"));
        let waiting = endpoint(&call, B, 0);
        assert_eq!((waiting.security, waiting.sources), (Security::Blocked, Vec::new()));
        let is_browser = transport == Transport::Wss;
        assert_eq!((waiting.ice.is_some(), offer.contains("a=ice-lite")), (is_browser, is_browser));
    }
}

#[test]
fn an_answer_that_does_not_match_is_blocked() {
    let secure = format!("RTP/SAVP 8\na=crypto:1 {KEY}");
    let best_effort = format!("RTP/AVP 8\na=crypto:1 {KEY}");
    for (offer, policy, answer, expected) in [
        (ASTERISK, srtp(SrtpMode::Required), "RTP/AVP 8", Security::Blocked),
        (BARESIP, any_policy(), "RTP/AVP 8", Security::Blocked),
        (BARESIP, any_policy(), &secure.replace("_80", "_32"), Security::Blocked),
        (ASTERISK, any_policy(), &secure, Security::Blocked),
        (ASTERISK, any_policy(), &best_effort, Security::Plain),
    ] {
        let call = answered(call(offer, Transport::Udp, [any_policy(), policy]), &audio(answer));
        assert_eq!(endpoint(&call, B, 0).security, expected, "{answer}");
    }
}

#[test]
fn retransmissions_are_identical_after_the_record_has_advanced() {
    let browser = CHROMIUM.replace("actpass", "active").replace("a=rtcp-mux\n", "");
    let mut call = call(ASTERISK, Transport::Wss, [any_policy(), any_policy()]);
    let invite = rewrite(&call, B, ASTERISK, Role::Offer);
    early(&mut call, 0, &browser);
    assert_eq!(rewrite(&call, B, ASTERISK, Role::Offer), invite);
    let mut call = answered(call, &browser);
    let ok = rewrite(&call, A, &browser, answering(ASTERISK));
    change(&mut call, &CallChange::AckSeen(Bytes::new()));
    assert_eq!(rewrite(&call, A, &browser, answering(ASTERISK)), ok);

    let hold = ASTERISK.replace("sendrecv", "sendonly");
    let reinvite = rewrite(&call, B, &hold, Role::Offer);
    let before = session(&call);
    let exchange = Exchange { from: A, cseq: 2, to: B, sent_cseq: 2 };
    let pending = Reinviting { exchange, flow: call.admission.flow, request: message(&hold) };
    change(&mut call, &CallChange::Reinviting(pending.into()));
    assert_eq!(rewrite(&call, B, &hold, Role::Offer), reinvite);
    assert_eq!(lines(&reinvite, "a=mid:"), ["0", "1", "2"]);
    assert_eq!((peer_sdp(&call, A), session(&call)), (hold.into(), before));
}

#[test]
fn a_late_offer_is_answered_in_the_ack() {
    let mut call = answered(plain_call(""), BARESIP);
    let offer = rewrite(&call, A, BARESIP, Role::Offer);
    assert_eq!((endpoint(&call, A, 0).security, session(&call).timeout), (Security::Blocked, None));
    change(
        &mut call,
        &CallChange::AckSeen(message(audio(&format!("RTP/SAVP 8\na=crypto:1 {KEY}")))),
    );
    assert_eq!(rewrite(&call, A, BARESIP, Role::Offer), offer);
    for (leg, law) in [(A, 8), (B, 0)] {
        let endpoint = endpoint(&call, leg, 0);
        assert!(matches!(endpoint.security, Security::Sdes(_)));
        assert_eq!(endpoint.receives[0].0, law);
    }
}

#[test]
fn the_laws_of_g711_are_converted_only_if_they_differ() {
    for (offer, policies, answer, offered, answered_with, receives) in [
        ("0", [any_policy(), any_policy()], "8", "0 8 101", "0", [0, 8]),
        ("0 8", [any_policy(), any_policy()], "8", "0 8 101", "8", [8, 8]),
        ("0 8", [codecs(&["PCMU"]), codecs(&["PCMA"])], "8", "8 101", "0", [0, 8]),
        ("18 0", [any_policy(), codecs(&["PCMU", "G729"])], "18 9", "0 18 101", "18", [18, 18]),
    ] {
        let [offer, answer] = [offer, answer].map(|formats| audio(&format!("RTP/AVP {formats}")));
        let call = answered(call(&offer, Transport::Udp, policies), &answer);
        assert_eq!(
            lines(&rewrite(&call, B, &offer, Role::Offer), "m=audio 31000 RTP/AVP "),
            [offered]
        );
        let to_a = rewrite(&call, A, &answer, answering(&offer));
        assert_eq!(lines(&to_a, "m=audio 30000 RTP/AVP "), [answered_with]);
        assert_eq!(
            [A, B].map(|leg| endpoint(&call, leg, 0).receives),
            receives.map(|number| [(number, 8_000)])
        );
    }
}

#[test]
fn a_static_payload_type_cannot_be_renamed() {
    for name in ["x@y/8000", "PCMU/8001", "telephone-event/8000", "CN/8000"] {
        let offer = audio(&format!("RTP/AVP 0\na=rtpmap:0 {name}"));
        let call = answered(plain_call(&offer), &audio("RTP/AVP 0"));
        assert!(rewrite(&call, B, &offer, Role::Offer).contains("a=rtpmap:0 PCMU/8000\n"));
        assert!(endpoint(&call, B, 0).sends.contains(&(0, 8_000)), "{name}");
        assert_eq!(endpoint(&call, A, 0).receives, [(0, 8_000)], "{name}");
    }
    let disguised = audio("RTP/AVP 18\na=rtpmap:18 PCMA/8000");
    assert_eq!(check_offer(disguised.as_bytes(), &codecs(&["PCMA"])), Err(SdpError::NoCodec));
}

#[test]
fn a_leg_with_info_is_never_sent_events() {
    let info = MediaPolicy { dtmf: DtmfMode::Info, ..any_policy() };
    let answer = audio("RTP/AVP 8");
    let call = answered(call(ASTERISK, Transport::Udp, [any_policy(), info]), &answer);
    assert!(!rewrite(&call, B, ASTERISK, Role::Offer).contains("telephone-event"));
    assert!(rewrite(&call, A, &answer, answering(ASTERISK)).contains("RTP/AVP 8 96\n"));
    assert_eq!([A, B].map(|leg| receives_events(&call, leg)), [true, false]);
}

#[test]
fn fax_is_relayed_without_being_parsed() {
    let mut call = answered(plain_call(FAX), FAX);
    media(&mut call).legs[1].advertised = "2001:db8::1".parse().unwrap();
    let expected = "v=0\no=- 3 4 IN IP4 0.0.0.0\ns=-\nc=IN IP6 2001:db8::1\nt=0 0\nm=audio 0 RTP/AVP 8\n\
        m=image 31002 udptl t38\na=T38FaxVersion:0\na=T38MaxBitRate:14400\n\
        a=T38FaxUdpEC:t38UDPRedundancy\n";
    assert_eq!(rewrite(&call, B, FAX, Role::Offer), expected);
    let fax = endpoint(&call, B, 1);
    assert_eq!(
        (fax.kind, fax.security, fax.forward_to),
        (StreamKind::Opaque, Security::Plain, Some(A))
    );
}

#[test]
fn hold_is_a_direction_and_suspends_the_timeout() {
    let hold = ASTERISK.replace("c=IN IP4 198.51.100.9", "c=IN IP4 0.0.0.0");
    let call = answered(plain_call(&hold), ASTERISK);
    assert!(rewrite(&call, B, &hold, Role::Offer).ends_with("a=sendonly\n"));
    assert!(rewrite(&call, A, ASTERISK, answering(&hold)).ends_with("a=recvonly\n"));
    assert_eq!((session(&call).timeout, endpoint(&call, A, 0).remote), (None, None));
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
    let mut call = call(ASTERISK, Transport::Wss, [any_policy(), any_policy()]);
    let before = endpoint(&call, B, 0).ice;
    media(&mut call).moves = 2;
    media(&mut call).began_direct = true;
    assert_eq!(endpoint(&call, B, 0).ice, before, "the call is back at its first anchor");
    media(&mut call).anchor = "10.0.0.2:5060".parse().unwrap();
    let offer = rewrite(&call, B, ASTERISK, Role::Offer);
    assert_eq!(lines(&offer, "o="), ["asterisk 77 7 IN IP4 pbx.example.net"]);
    assert_ne!(endpoint(&call, B, 0).ice, before);
}

#[test]
fn packets_go_only_to_permitted_addresses() {
    let policy = MediaPolicy { networks: vec!["10.9.0.0/16".parse().unwrap()], ..any_policy() };
    let is_used = |host: &str, port: u16| {
        let offer = format!("v=0\nc=IN IP4 {host}\nm=audio {port} RTP/AVP 0\n");
        let call = call(offer, Transport::Udp, [policy.clone(), any_policy()]);
        endpoint(&call, A, 0).remote.is_some()
    };
    for host in ["10.0.0.2", "10.9.1.1", "8.8.8.8", "::ffff:8.8.8.8"] {
        assert!(is_used(host, 4000) && !is_used(host, 53), "{host}");
    }
    let hosts = "10.0.0.3 127.0.0.1 169.254.169.254 100.64.0.1 224.0.0.1 0.1.2.3 255.255.255.255 \
        ::ffff:10.0.0.3 2001:db8::9 example.net";
    hosts.split(' ').for_each(|host| assert!(!is_used(host, 4000), "{host}"));
}

#[test]
fn the_caller_hears_one_ringing_target_and_no_joining_one() {
    let forwards = |call: &CallRecord| [A, B, C].map(|leg| endpoint(call, leg, 0).forward_to);
    let mut call = plain_call(ASTERISK);
    assert_eq!(forwards(&call), [None; 3]);
    early(&mut call, 1, ASTERISK);
    assert_eq!((forwards(&call), session(&call).timeout), ([Some(C), None, Some(A)], None));
    early(&mut call, 0, ASTERISK);
    assert_eq!(forwards(&call), [Some(B), Some(A), None]);
    let mut call = answered(call, ASTERISK);
    assert!(session(&call).endpoints.iter().all(|endpoint| endpoint.leg != C));
    change(&mut call, &CallChange::AckSeen(Bytes::new()));
    call.controller = Controller::Join(Side::Callee);
    call.legs[2].state = LegState::Joining;
    assert_eq!((forwards(&call), session(&call).timeout), ([Some(B), Some(A), None], None));
}

#[test]
fn what_cannot_be_relayed_is_rejected() {
    let mut call = plain_call(ASTERISK);
    let broken = ASTERISK.replace("10000", "x");
    for (to, sdp, role) in [
        (LegId::Outbound(9), ASTERISK, Role::Offer),
        (LegId::Outbound(9), ASTERISK, answering(ASTERISK)),
        (B, &broken, Role::Offer),
        (A, &broken, answering(ASTERISK)),
    ] {
        let sdp = rewrite(&call, to, sdp, role);
        assert!(sdp.ends_with("t=0 0\nm=audio 0 RTP/AVP 8 96\n") && !sdp.contains("198."), "{sdp}");
    }
    call.media = None;
    assert_eq!(holdline_sdp::rewrite(&call, &keys(), B, b"v=0", Role::Offer), None);
}

#[test]
fn sloppy_descriptions_are_accepted() {
    let sloppy = "v=0 \r\ns=\ns=x\nb=AS:fast\nnoise\nc=IN  IP4 10.1.1.1 \no=John Doe 1 99999999999999999999 IN IP4 h\n\
        \nm=audio  4000 rtp/avp 0 \r\n\0";
    let summary = inspect(sloppy.as_bytes()).unwrap();
    assert_eq!((summary.streams, summary.address), (1, "10.1.1.1".parse().ok()));
    let offer = rewrite(&plain_call(sloppy), B, sloppy, Role::Offer);
    assert_eq!(lines(&offer, "o="), ["- 1 99999999999999999999 IN IP4 0.0.0.0"]);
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
        for (to, role) in [(B, Role::Offer), (A, answering(sample))] {
            // The recipient's own SDP may be repeated to it, so it must not be the mutated one.
            let sent = rewrite(&plain_call(sample), to, &sdp, role);
            for hidden in [secret, "192.168.1.7", "198.51.100.9", "2001:db8::9"] {
                prop_assert!(!sent.contains(hidden), "{hidden} in {sent}");
            }
        }
    }
}
