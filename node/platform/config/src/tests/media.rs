use std::time::Duration;

use holdline_model::USERS;
use holdline_model::media::{DtmfMode, Latching, MediaMode, MediaPolicy, SrtpKeying, SrtpMode};

use super::load_cluster;

const TRUNK: &str = "[[trunk]]\nname = 'pbx'\naddress = '10.0.0.1'\n";
const DOMAIN: &str = "[[domain]]\nname = 'A.example'\n";

#[test]
fn trunks_and_domains_take_the_same_media_keys() {
    let keys = "media = 'relay'\nsrtp = 'required'\nsrtp_keying = 'dtls'\ndtmf = 'info'\n\
                late_offer = false\ntranscode = false\n\
                codecs = ['opus', 'PCMA']\nmedia_networks = ['10.1.0.0/16']\nmedia_latching = 'off'\n";
    let (config, warnings) = load_cluster(&format!("{TRUNK}{keys}{DOMAIN}{keys}")).unwrap();
    assert_eq!(warnings, [""; 0]);
    let routing = config.routing().unwrap();
    let mut expected = MediaPolicy {
        mode: MediaMode::Relay,
        srtp: SrtpMode::Required,
        keying: SrtpKeying::Dtls,
        dtmf: DtmfMode::Info,
        latching: Latching::Off,
        needs_offer: true,
        never_transcodes: true,
        codecs: vec!["OPUS".into(), "PCMA".into()],
        networks: vec!["10.1.0.0/16".parse().unwrap()],
    };
    assert_eq!(*routing.media_policy(USERS, Some("a.example")), expected);
    expected.networks.push("10.0.0.1".parse().unwrap());
    assert_eq!(*routing.media_policy("pbx", None), expected);
}

#[test]
fn a_trunk_that_sends_no_calls_gets_the_default_policy() {
    let (config, _) = load_cluster(&format!("{TRUNK}sources = []")).unwrap();
    assert_eq!(*config.routing().unwrap().media_policy("pbx", None), MediaPolicy::default());
}

#[test]
fn codec_names_are_normalized_and_unknown_ones_cause_a_warning() {
    let codecs = "codecs = ['alaw', 'G.711u', 'g.722', 'amr-wb', 'opsu', 'lyra-v2']";
    let (config, warnings) = load_cluster(&format!("{DOMAIN}{codecs}")).unwrap();
    let expected = ["PCMA", "PCMU", "G722", "AMR-WB", "OPSU", "LYRA-V2"];
    assert_eq!(config.domains[0].media.codecs, expected);
    let expected = [
        "codec \"OPSU\" is not a known audio codec; did you mean \"OPUS\"?",
        "codec \"LYRA-V2\" is not a known audio codec; check its name in the peer's SDP",
    ];
    assert_eq!(warnings, expected);
}

#[test]
fn invalid_and_contradictory_media_keys_are_rejected() {
    for (keys, expected) in [
        ("media = 'proxy'", "media: \"proxy\" is not one of auto, relay, direct"),
        ("codecs = []", "codecs: the list has 0 entries"),
        ("codecs = ['PCMA/8000']", "codecs: \"PCMA/8000\" is not a codec name"),
        ("codecs = ['G.711']", "codecs: \"G.711\" stands for two codecs; list PCMA"),
        ("codecs = ['PCMA', 'alaw']", "codecs: \"PCMA\" appears more than once"),
        ("codecs = ['telephone-event']", "codecs: \"telephone-event\" is always allowed"),
        ("media = 'direct'\nsrtp = 'required'", "srtp: srtp = \"required\" needs the relay"),
        ("media = 'direct'\ndtmf = 'info'", "dtmf: dtmf = \"info\" needs the relay"),
        ("media = 'direct'\ncodecs = ['PCMA']", "codecs: a list of codecs needs the relay"),
        ("srtp = 'off'\nsrtp_keying = 'dtls'", "srtp_keying: no keys are exchanged"),
    ] {
        for (table, name) in [(TRUNK, "trunk"), (DOMAIN, "domain")] {
            let error = load_cluster(&format!("{table}{keys}")).expect_err(keys);
            assert!(error.contains(&format!("{name}.{expected}")), "{keys}: {error}");
        }
    }
}

#[test]
fn the_media_timeout_is_a_minute_and_zero_disables_it() {
    let timeout = |keys| load_cluster(&format!("[sip]\n{keys}")).unwrap().0.calls.media_timeout;
    assert_eq!(timeout(""), Some(Duration::from_secs(60)));
    assert_eq!(timeout("media_timeout_s = 5"), Some(Duration::from_secs(5)));
    assert_eq!(timeout("media_timeout_s = 0"), None);
}
