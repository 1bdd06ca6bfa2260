//! Seeded fuzzing of every function that reads a peer's SDP, with mutations of real descriptions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../calls/call.rs"]
mod call;

use call::{ASTERISK, B, BARESIP, CHROMIUM, FAX, call, reinvite, session};
use holdline_fuzz::{Case, FuzzRng, mutate, seeds};
use holdline_model::Transport;
use holdline_model::media::MediaPolicy;
use holdline_sdp::{check_offer, inspect, receives_events};

fn assert_hides_peers(sent: &str) {
    // A peer's own `a=mid` is repeated to it, whatever it contains.
    for line in sent.lines().filter(|line| !line.starts_with("a=mid:")) {
        for hidden in ["192.168.1.7", "198.51.100.9", "2001:db8::9", "inline:c2VjcmV0"] {
            assert!(!line.contains(hidden), "{hidden} in {sent}");
        }
    }
}

#[test]
fn mutated_descriptions_cause_no_panic_and_reveal_no_address() {
    let samples = [CHROMIUM, BARESIP, ASTERISK, FAX];
    let corpus = samples.map(|sample| sample.replace('\n', "\r\n").into_bytes());
    for seed in seeds(1_000) {
        let mut rng = FuzzRng::new(seed);
        let valid = rng.pick(&samples);
        let mut sdp = corpus[rng.below(corpus.len())].clone();
        mutate(&mut rng, &mut sdp, &corpus);
        let _case = Case { seed, bytes: &sdp };
        let transport = if rng.once_in(2) { Transport::Wss } else { Transport::Udp };
        let mut call = call(valid, transport, Default::default());
        let exchanges = [
            reinvite(&mut call, 2, &sdp, valid),
            reinvite(&mut call, 3, valid, &sdp),
            reinvite(&mut call, 4, FAX, &sdp),
        ];
        for sent in exchanges.iter().flatten().filter(|sent| !sent.is_empty()) {
            assert!(inspect(sent.as_bytes()).is_ok(), "{sent}");
            assert_hides_peers(sent);
        }
        _ = check_offer(&sdp, &MediaPolicy::default());
        session(&call);
        _ = receives_events(&call, B);
    }
}
