//! Calls whose legs have no codec in common.

use holdline_model::media::Codec;
use holdline_sdp::{audio_plan, is_mismatched};

use super::*;

const OPUS: &str = "RTP/AVP 96 97\na=rtpmap:96 opus/48000/2\na=fmtp:96 stereo=1\n\
    a=rtpmap:97 telephone-event/48000";
const PCMA: &str = "RTP/AVP 8 101\na=rtpmap:101 telephone-event/8000";

fn transcoded() -> CallRecord {
    answered(call(audio(OPUS), Transport::Udp, [any_policy(), codecs(&["PCMA"])]), &audio(PCMA))
}

fn planned(call: &CallRecord) -> Vec<(Codec, Option<LegId>)> {
    let legs = audio_plan(call).into_iter().flat_map(|plan| plan.legs);
    legs.map(|leg| (leg.format.codec, leg.transcodes_to)).collect()
}

#[test]
fn each_leg_gets_a_codec_of_its_own_with_events_at_its_clock_rate() {
    let mut call = transcoded();
    assert_eq!(lines(&invite(&call), "a=rtpmap:"), ["8 PCMA/8000", "101 telephone-event/8000"]);
    assert_eq!(lines(&ok(&call), "a=rtpmap:"), ["96 opus/48000/2", "97 telephone-event/48000"]);
    assert!(!ok(&call).contains("stereo"));
    assert_eq!(planned(&call), [(Codec::Opus, Some(B)), (Codec::Pcma, Some(A))]);
    assert_eq!([A, B].map(|leg| endpoint(&call, leg, 0).is_tapped), [true; 2]);
    assert!(!is_mismatched(media(&mut call), A, B) && !is_mismatched(media(&mut call), B, A));
}

#[test]
fn a_first_offer_gets_other_codecs_only_if_the_policy_leaves_none_and_both_sides_allow_it() {
    let never = |policy| MediaPolicy { never_transcodes: true, ..policy };
    for (offer, policies, expected) in [
        ("9", [any_policy(), any_policy()], "31000 RTP/AVP 9"),
        ("9 18", [any_policy(), codecs(&["PCMA", "G729"])], "31000 RTP/AVP 18"),
        ("9", [any_policy(), codecs(&["G729", "OPUS", "PCMU"])], "31000 RTP/AVP 111 0"),
        ("18", [any_policy(), codecs(&["PCMA"])], "0 RTP/AVP 18"),
        ("9", [any_policy(), codecs(&["G729"])], "0 RTP/AVP 9"),
        ("9", [never(any_policy()), codecs(&["PCMA"])], "0 RTP/AVP 9"),
        ("9", [any_policy(), never(codecs(&["PCMA"]))], "0 RTP/AVP 9"),
    ] {
        let call = call(audio(&format!("RTP/AVP {offer}")), Transport::Udp, policies);
        assert_eq!(lines(&invite(&call), "m=audio "), [expected], "{offer}");
    }
}

#[test]
fn a_call_with_a_common_codec_has_no_plan() {
    let call = answered(plain_call(&audio("RTP/AVP 9 0")), &audio("RTP/AVP 8"));
    assert_eq!(audio_plan(&call), None);
    assert!(session(&call).endpoints.iter().all(|one| !one.is_tapped && !one.reports_digits));
}

#[test]
fn a_refresh_changes_nothing_although_the_settings_have_and_a_common_codec_ends_the_transcoding() {
    let mut call = transcoded();
    let before = [invite(&call), ok(&call)];
    for leg in &mut media(&mut call).legs {
        leg.policy = MediaPolicy { never_transcodes: true, ..any_policy() }.into();
    }
    assert_eq!(reinvite(&mut call, 2, audio(OPUS), audio(PCMA)), before);
    assert_eq!(planned(&call).len(), 2);
    reinvite(&mut call, 3, audio(PCMA), audio(PCMA));
    assert_eq!(audio_plan(&call), None);
}

#[test]
fn our_own_offer_lets_a_party_keep_its_codec_if_it_lacks_that_of_the_new_party() {
    for (offer, of_new_party, expected) in [("0", "9", "9 0"), ("0 9", "9", "9")] {
        let offer = audio(&format!("RTP/AVP {offer}"));
        let mut call = answered(plain_call(&offer), &audio("RTP/AVP 0"));
        let new = audio(&format!("RTP/AVP {of_new_party}"));
        pass_offer(&mut call, [C, A], Carrier::Offer(1), new);
        assert_eq!(lines(&sent(&call, A, Carrier::Offer(1)), "m=audio 30000 RTP/AVP "), [expected]);
    }
}

#[test]
fn the_switch_describes_its_own_wideband_codecs() {
    let mut call = plain_call("");
    let own = Content::audio(&["OPUS", "G722"]);
    negotiate(&mut call, B, |dialog| dialog.offer(Carrier::Invite, &own));
    assert_eq!(
        lines(&invite(&call), "a=rtpmap:"),
        [
            "111 opus/48000/2",
            "9 G722/8000",
            "101 telephone-event/8000",
            "102 telephone-event/48000"
        ]
    );
}
