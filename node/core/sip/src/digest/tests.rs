//! Tests with the examples of RFC 7616 and with inputs that must be rejected.

use std::net::IpAddr;
use std::num::NonZeroUsize;

use holdline_types::{Epoch, Millis, SlotId};
use proptest::prelude::*;

use super::*;
use crate::message::Message;

/// RFC 7616 section 3.9.1, for both algorithms.
fn rfc7616(algorithm: &str, response: &str) -> String {
    format!(
        "Digest username=\"Mufasa\",\r\n realm=\"http-auth@example.org\", uri=\"/dir/index.html\", \
         algorithm={algorithm}, nonce=\"7ypf/xlj9XXwfDPEoM4URrv/xwf94BcCAzFZH4GiTo0v\", nc=00000001, \
         cnonce=\"f2/wE4q74E6zIJEtWaHKaf5wv/H5QzzpXusqGemxURZJ\", qop=auth, response=\"{response}\", \
         opaque=\"FQhe/qaU925kfnzjCev0ciny7QMkPqMAFRtzCUYo5tdS\""
    )
    .replace("\r\n", "")
}

const MD5: &str = "8ca523f5e9506fed4657c9700eebdbec";
const SHA256: &str = "753927fa0e85d155564e2e272a28d1802ca10daf4496794697cf8db5856cb6c1";

#[test]
fn verifies_the_examples_of_rfc_7616() {
    let ha1 = ha1("Mufasa", "http-auth@example.org", "Circle of Life");
    for (algorithm, response) in [("MD5", MD5), ("SHA-256", SHA256)] {
        let value = rfc7616(algorithm, response);
        let credentials = Credentials::parse(value.as_bytes()).expect("well-formed");
        assert!(credentials.verify(&ha1, "GET", "/dir/index.html"), "{algorithm}");
        assert!(!credentials.verify(&ha1, "POST", "/dir/index.html"), "another method");
        assert!(!credentials.verify(&ha1, "GET", "/dir/other.html"), "another URI");
        let other = super::ha1("Mufasa", "http-auth@example.org", "Circle of life");
        assert!(!credentials.verify(&other, "GET", "/dir/index.html"), "another password");
    }
    let without = rfc7616("MD5", MD5).replace("algorithm=MD5, ", "");
    let credentials =
        Credentials::parse(without.as_bytes()).expect("the algorithm defaults to MD5");
    assert!(credentials.verify(&ha1, "GET", "/dir/index.html"));
    let upper = rfc7616("MD5", &MD5.to_uppercase());
    assert!(Credentials::parse(upper.as_bytes()).expect("well-formed").verify(
        &ha1,
        "GET",
        "/dir/index.html"
    ));
}

#[test]
fn computes_the_examples_of_rfc_7616() {
    let ha1 = ha1("Mufasa", "http-auth@example.org", "Circle of Life");
    let challenge = |algorithm: &str| {
        format!(
            "Digest realm=\"http-auth@example.org\", qop=\"auth, auth-int\", algorithm={algorithm}, \
             nonce=\"7ypf/xlj9XXwfDPEoM4URrv/xwf94BcCAzFZH4GiTo0v\", \
             opaque=\"FQhe/qaU925kfnzjCev0ciny7QMkPqMAFRtzCUYo5tdS\""
        )
    };
    let credentials = ClientCredentials {
        username: "Mufasa",
        ha1: &ha1,
        method: "GET",
        uri: "/dir/index.html",
        nc: 1,
        cnonce: "f2/wE4q74E6zIJEtWaHKaf5wv/H5QzzpXusqGemxURZJ",
    };
    let md5 = challenge("MD5");
    let sha256 = challenge("SHA-256");
    let best = Challenge::best([md5.as_bytes(), sha256.as_bytes()].into_iter()).expect("known");
    assert_eq!(best.algorithm, Algorithm::Sha256, "regardless of their order");
    assert!(credentials.to(&best).contains(SHA256));
    let only = Challenge::best([md5.as_bytes()].into_iter()).expect("known");
    let value = credentials.to(&only);
    assert!(value.contains(MD5) && value.contains("opaque=\"FQhe/"));
    let read = Credentials::parse(value.as_bytes()).expect("our own credentials parse");
    assert!(read.verify(&ha1, "GET", "/dir/index.html"));
}

#[test]
fn a_challenge_names_its_algorithm_and_staleness() {
    let [first, second] =
        Algorithm::PREFERRED.map(|algorithm| challenge("example.com", "abc", algorithm, true));
    let head = "Digest realm=\"example.com\", nonce=\"abc\", algorithm=";
    assert_eq!(first, format!("{head}SHA-256, qop=\"auth\", stale=true"));
    assert_eq!(second, format!("{head}MD5, qop=\"auth\", stale=true"));
    let read = Challenge::best([second.as_bytes(), first.as_bytes()].into_iter()).expect("ours");
    assert_eq!((read.algorithm, read.stale), (Algorithm::Sha256, true));
    assert!(!challenge("example.com", "abc", Algorithm::Md5, false).contains("stale"));
}

#[test]
fn unsupported_challenges_are_skipped() {
    for value in [
        "Digest realm=\"r\", nonce=\"n\", algorithm=SHA-512-256",
        "Digest realm=\"r\", nonce=\"n\", qop=\"auth-int\"",
        "Digest realm=\"r\"",
        "Basic realm=\"r\"",
        "Digest realm=\"r, nonce=\"n\"",
    ] {
        assert_eq!(Challenge::best([value.as_bytes()].into_iter()), None, "{value}");
    }
    let old = Challenge::best([&b"Digest realm=\"r\", nonce=\"n\""[..]].into_iter());
    assert!(!old.expect("RFC 2069").has_qop);
}

#[test]
fn rejects_malformed_credentials_and_options_that_were_not_offered() {
    let good = rfc7616("MD5", MD5);
    for (from, to, error) in [
        ("algorithm=MD5", "algorithm=MD5-sess", CredentialsError::Algorithm),
        ("algorithm=MD5", "algorithm=SHA-512-256", CredentialsError::Algorithm),
        ("qop=auth,", "qop=auth-int,", CredentialsError::Qop),
        ("nc=00000001", "nc=00000000", CredentialsError::Malformed),
        ("nc=00000001", "nc=1", CredentialsError::Malformed),
        ("nc=00000001", "nc=+0000001", CredentialsError::Malformed),
        ("uri=\"/dir/index.html\", ", "", CredentialsError::Malformed),
        ("qop=auth,", "qop=auth, uri=\"/\",", CredentialsError::Malformed),
        ("Digest", "Basic", CredentialsError::Malformed),
        ("opaque=\"FQhe/", "opaque=\"FQhe/\"", CredentialsError::Malformed),
    ] {
        let bad = good.replace(from, to);
        assert_ne!(bad, good);
        assert_eq!(Credentials::parse(bad.as_bytes()), Err(error), "{to}");
    }
}

fn nonce(issued: u64, salt: u64) -> Nonce {
    let issued_to = [192, 0, 2, 7].into();
    Nonce { issued: Millis(issued), slot: SlotId(7), epoch: Epoch(3), salt, issued_to }
}

#[test]
fn any_node_can_verify_a_nonce_and_it_cannot_be_forged() {
    let ours = NonceKey::new([1; 32]);
    let others = NonceKey::new([2; 32]);
    let text = ours.sign(&nonce(1_700_000_000_000, 9), "example.com");
    let node_b = NonceKey::new([1; 32]);
    assert_eq!(node_b.read(&text, "example.com"), Some(nonce(1_700_000_000_000, 9)));
    assert_eq!(node_b.read(&text, "example.org"), None, "another realm");
    assert_eq!(others.read(&text, "example.com"), None, "another cluster");
    for at in 0..text.len() {
        let mut bad = text.clone().into_bytes();
        bad[at] = if bad[at] == b'0' { b'1' } else { b'0' };
        let bad = String::from_utf8(bad).expect("digits");
        assert_eq!(ours.read(&bad, "example.com"), None, "changed at {at}");
    }
    for bad in ["", "00", &text[1..], &format!("{text}00")] {
        assert_eq!(ours.read(bad, "example.com"), None, "{bad}");
    }
}

#[test]
fn a_nonce_contains_the_encrypted_peer_address() {
    let key = NonceKey::new([1; 32]);
    for address in ["192.0.2.7", "2001:db8::7"] {
        let issued_to: IpAddr = address.parse().expect("an address");
        let text = key.sign(&Nonce { issued_to, ..nonce(1, 9) }, "example.com");
        assert_eq!(key.read(&text, "example.com").map(|nonce| nonce.issued_to), Some(issued_to));
        assert!(!text.contains("c0000207") && !text.contains("20010db8"), "{text}");
        let value = |nonce: &str| {
            format!(
                "REGISTER sip:h SIP/2.0\r\nVia: SIP/2.0/UDP h;branch=z9hG4bKx\r\nFrom: <sip:a@h>;tag=f\r\n\
                 To: <sip:a@h>\r\nCall-ID: x\r\nCSeq: 1 REGISTER\r\nAuthorization: Digest username=\"a\", \
                 realm=\"example.com\", nonce=\"{nonce}\", uri=\"sip:h\", response=\"0\", cnonce=\"c\", \
                 qop=auth, nc=00000001\r\nContent-Length: 0\r\n\r\n"
            )
        };
        let message = |nonce: &str| Message::parse(value(nonce).into()).expect("well-formed");
        let other = [192, 0, 2, 8].into();
        assert!(key.verifies_source(Millis(2), issued_to, &message(&text)));
        assert!(!key.verifies_source(Millis(2), other, &message(&text)));
        assert!(
            !key.verifies_source(Millis(1 << 40), issued_to, &message(&text)),
            "the nonce is too old"
        );
        assert!(!key.verifies_source(Millis(2), issued_to, &message(&text.replace('0', "1"))));
    }
}

#[test]
fn the_dummy_ha1_depends_on_the_user_and_the_key() {
    let key = NonceKey::new([1; 32]);
    assert_eq!(key.dummy_ha1("a", "r"), key.dummy_ha1("a", "r"));
    assert_ne!(key.dummy_ha1("a", "r"), key.dummy_ha1("b", "r"));
    assert_ne!(key.dummy_ha1("a", "r"), NonceKey::new([2; 32]).dummy_ha1("a", "r"));
}

const LIFE_MS: u64 = 1_000;

fn replays(limit: usize) -> NonceReplays {
    NonceReplays::new(LIFE_MS, NonZeroUsize::new(limit).expect("positive"))
}

#[test]
fn a_count_is_accepted_once_and_its_retransmission_is_recognized() {
    let mut replays = replays(8);
    let n = nonce(0, 1);
    let at = Millis(10);
    assert_eq!(replays.record(at, &n, 1, 100), NonceUse::First);
    assert_eq!(replays.record(at, &n, 1, 100), NonceUse::Retransmission);
    assert_eq!(replays.record(at, &n, 1, 101), NonceUse::Replayed);
    assert_eq!(replays.record(at, &n, 3, 102), NonceUse::First);
    assert_eq!(replays.record(at, &n, 2, 103), NonceUse::First, "out of order");
    assert_eq!(replays.record(at, &n, 2, 104), NonceUse::Replayed);
    assert_eq!(replays.record(at, &n, 200, 105), NonceUse::First);
    assert_eq!(replays.record(at, &n, 136, 106), NonceUse::Replayed, "below the window");
    assert_eq!(replays.record(at, &n, 137, 107), NonceUse::First);
}

#[test]
fn extending_the_lifetime_does_not_revive_an_expired_nonce() {
    let mut replays = replays(8);
    let later = Millis(3 * LIFE_MS);
    assert_eq!(replays.record(Millis(1), &nonce(0, 1), 1, 100), NonceUse::First);
    assert_eq!(replays.record(later, &nonce(later.0, 2), 1, 101), NonceUse::First);
    replays.set_bounds(later, 9 * LIFE_MS, NonZeroUsize::MAX);
    assert_eq!(replays.record(later, &nonce(0, 1), 1, 102), NonceUse::Stale);
}

#[test]
fn a_nonce_expires_after_its_lifetime() {
    let mut replays = replays(8);
    let n = nonce(0, 1);
    assert_eq!(replays.record(Millis(LIFE_MS - 1), &n, 1, 100), NonceUse::First);
    assert_eq!(replays.record(Millis(LIFE_MS), &n, 2, 101), NonceUse::Stale);
    assert_eq!(
        replays.record(Millis(LIFE_MS), &n, 1, 100),
        NonceUse::Retransmission,
        "a retransmission of a request that was accepted before expiry"
    );
    assert_eq!(
        replays.record(Millis(0), &nonce(LIFE_MS, 2), 1, 102),
        NonceUse::Stale,
        "issued in the future"
    );
}

#[test]
fn a_full_table_evicts_the_oldest_nonce_and_treats_it_as_stale() {
    let mut replays = replays(2);
    let at = Millis(10);
    for issued in 1..=3 {
        assert_eq!(replays.record(at, &nonce(issued, issued), 1, 1), NonceUse::First);
    }
    assert_eq!(replays.len(), 2);
    assert_eq!(replays.record(at, &nonce(1, 1), 1, 1), NonceUse::Stale);
    assert_eq!(
        replays.record(at, &nonce(1, 99), 1, 1),
        NonceUse::Stale,
        "as old as the evicted nonce"
    );
    assert_eq!(replays.record(at, &nonce(2, 2), 1, 2), NonceUse::Replayed);
}

proptest! {
    /// Uses arbitrary counts in arbitrary order at arbitrary times.
    #[test]
    fn no_count_is_accepted_twice(
        uses in prop::collection::vec((0u64..6, 1u32..200, 0u128..400, 0u64..40), 1..400)
    ) {
        let mut replays = replays(3);
        let mut accepted = std::collections::HashSet::new();
        let mut now = 0;
        for (salt, nc, request, later) in uses {
            now += later;
            let n = nonce(salt * 100, salt);
            if replays.record(Millis(now), &n, nc, request) == NonceUse::First {
                prop_assert!(accepted.insert((salt, nc)), "{salt} {nc} twice");
            }
            prop_assert!(replays.len() <= 3);
        }
    }

    #[test]
    fn arbitrary_input_does_not_panic(value: Vec<u8>) {
        let mut text = b"Digest ".to_vec();
        text.extend(value);
        let _ = Credentials::parse(&text);
        let _ = Challenge::best([&text[..]].into_iter());
    }
}

/// Returns whether credentials computed for `digest_uri` verify for a request to `request_uri`.
fn is_accepted(method: &str, digest_uri: &str, request_uri: &str) -> bool {
    let challenge =
        Challenge::best(std::iter::once(&b"Digest realm=\"r\", nonce=\"n\", qop=\"auth\""[..]));
    let ha1 = ha1("u", "r", "p");
    let credentials =
        ClientCredentials { username: "u", ha1: &ha1, method, uri: digest_uri, nc: 1, cnonce: "c" };
    let value = credentials.to(&challenge.expect("a challenge"));
    Credentials::parse(value.as_bytes()).expect("well-formed").verify(&ha1, method, request_uri)
}

#[test]
fn equivalent_digest_uris_match_and_different_ones_do_not() {
    for (digest_uri, request_uri) in [
        ("sip:ph.example", "sip:ph.example:5060"),
        ("sip:ph.example", "sip:ph.example;transport=udp"),
        ("sip:PH.example:5060", "sip:ph.example"),
        ("sips:+49%2030@ph.example", "sip:%2B49%2030@ph.example:5061;user=phone"),
        ("tel:+49", "tel:+49"),
    ] {
        assert!(
            is_accepted("INVITE", digest_uri, request_uri)
                && is_accepted("INVITE", request_uri, digest_uri),
            "{digest_uri}"
        );
    }
    for (digest_uri, request_uri) in [
        ("sip:1@ph.example:5070", "sip:1@ph.example:5060"),
        ("sip:1@ph.example", "sip:1@other.example"),
        ("sip:1@ph.example", "sip:2@ph.example"),
        ("tel:+49", "tel:+1900"),
    ] {
        assert!(
            !is_accepted("INVITE", digest_uri, request_uri)
                && !is_accepted("INVITE", request_uri, digest_uri),
            "{digest_uri}"
        );
    }
    assert!(is_accepted("INVITE", "sip:192.0.2.1:5060", "sip:2@ph.example"), "as SIPp sends it");
    assert!(!is_accepted("INVITE", "sip:2@ph.example", "sip:ph.example"));
    assert!(is_accepted("REGISTER", "sip:1001@ph.example", "sip:ph.example"));
    assert!(!is_accepted("REGISTER", "sip:1001@other.example", "sip:ph.example"));
}
